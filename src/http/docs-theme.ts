/** Gives Swagger UI the colours, type and cards of the dashboard (`dashboard/styles/tokens.css`). */
export const DOCS_THEME = `
html { --page: #f6f8fa; --card: #fff; --line: #e4e8ed; --text: #16202b; --accent: #0b6b7d; --on-accent: #fff; }
html.dark-mode { --page: #0d1218; --card: #151c24; --line: #26303b; --text: #e6ebf0; --accent: #5fcadb; --on-accent: #06242a; }
html body, #swagger-ui .swagger-ui { background: var(--page); }
#swagger-ui {
  & :is(h1, h2, h3, h4, h5, p, a, label, button, th, td, .opblock-summary-description, .opblock-summary-method) {
    font-family: Inter, system-ui, sans-serif;
  }
  & .wrapper { max-width: 1160px; }
  & .topbar { border-bottom: 1px solid var(--line); background: var(--card); }
  & .topbar img { height: 32px; }
  & .topbar a::after { content: "HTTP API"; margin-left: 10px; color: var(--text); font-size: 17px; font-weight: 650; }
  & .topbar .download-url-wrapper, & .info .title .version-stamp { display: none; }
  & .topbar .dark-mode-toggle { margin-left: auto; }
  & .topbar .dark-mode-toggle svg { fill: var(--text); }
  & .info { margin: 32px 0 0; }
  & .info .title { color: var(--text); font-size: 24px; letter-spacing: -0.02em; }
  & .info .title small { background: #596675; }
  & .info a, & .renderedMarkdown code { color: var(--accent); }
  & .renderedMarkdown code { padding: 0 4px; }
  & .scheme-container { margin: 0; padding: 0; background: none; box-shadow: none; }
  & .btn { border-width: 1px; border-radius: 7px; box-shadow: none; }
  & .btn:is(.authorize, .execute) { border-color: var(--accent); background: var(--accent); color: var(--on-accent); }
  & .btn.authorize svg { fill: var(--on-accent); }
  & .json-schema-2020-12-expand-deep-button { background: none; color: var(--text); }
  & .opblock-tag { border: 0; color: var(--text); font-size: 18px; }
  & .opblock { margin-bottom: 8px; border: 1px solid var(--line); border-radius: 10px; background: var(--card); box-shadow: none; }
  & .opblock .opblock-summary { border-color: var(--line); }
  & .opblock-summary-path { font-size: 14px; }
  & .opblock-summary-path a { font-family: ui-monospace, Menlo, Consolas, monospace; }
  & .opblock-summary-method { min-width: 68px; border-radius: 6px; background: #6b3fc9; color: #fff; font-size: 12px; text-shadow: none; }
  & .opblock-get .opblock-summary-method { background: #1d5bbf; }
  & .opblock-post .opblock-summary-method { background: #0f6d47; }
  & .opblock-delete .opblock-summary-method { background: #b4232f; }
}
`;

/** Adds what the page of @fastify/swagger-ui lacks for phones and screen readers. */
export const DOCS_SCRIPT = `
document.head.append(Object.assign(document.createElement('meta'), { name: 'viewport', content: 'width=device-width' }));
const root = document.getElementById('swagger-ui');
root.setAttribute('role', 'main');
new MutationObserver(() => {
  root.querySelector('.topbar img')?.setAttribute('alt', 'Ebbmark');
  root.querySelector('.dark-mode-toggle button')?.setAttribute('aria-label', 'Switch between light and dark');
  for (const heading of root.querySelectorAll('h3.opblock-tag')) heading.setAttribute('aria-level', '2');
  root.querySelector('.models h4')?.setAttribute('aria-level', '2');
  root.querySelector('#servers')?.setAttribute('aria-label', 'Server');
}).observe(root, { childList: true, subtree: true });
`;
