/** Ebbmark's logo as SVG: the lines that an ebbing tide leaves. The dashboard and the page of the HTTP API show it. */
export const LOGO =
  '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32" width="32" height="32"><rect width="32" height="32" rx="8" fill="#0b7285"/><g fill="none" stroke="#fff" stroke-width="2.4" stroke-linecap="round"><path d="M7 10q3-2.6 6 0t6 0 6 0"/><path d="M7 16.4q3-2.6 6 0t6 0" opacity=".8"/><path d="M7 22.8q3-2.6 6 0" opacity=".6"/></g><circle cx="23.5" cy="22.4" r="2.2" fill="#ffd166"/></svg>';
