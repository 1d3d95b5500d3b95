/**
 * Collects the site's pages in `.cache/pages`: the documentation, and all that it links to.
 *
 * The documentation is written to be read in the repository, so it also links to source files and folders. Each of those gets a
 * page, so that no link of the site is broken.
 */
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { basename, dirname, extname, join, relative } from 'node:path/posix';
import { LOGO } from '../src/core/logo.ts';

const ROOT = dirname(import.meta.dirname);
const TARGET = join(ROOT, 'site/.cache/pages');
const INDEX = 'docs/README.md';
/** The links of this page to entry points lead to TypeDoc's pages. */
const API_INDEX = 'docs/reference/typescript.md';
/** A link within the repository: its path, and its anchor. */
const LINK = /(?<=\]\()(?!https?:)([^)#\s]+)(#[^)\s]*)?(?=\))/g;
const LANGUAGES: Readonly<Record<string, string>> = { cfg: 'text', cql: 'sql', service: 'ini', '': 'text' };

const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');
const isFolder = (path: string): boolean => statSync(join(ROOT, path)).isDirectory();
const isImage = (path: string): boolean => /\.(png|svg)$/.test(path);

/** The path in the site for a path in the repository. @throws if there is no such file or folder */
function pageOf(path: string): string {
  if (isFolder(path)) return join(path, 'files.md');
  if (path.endsWith('.md')) return path.replace(/README\.md$/, 'index.md');
  return isImage(path) ? path : join(dirname(path), `${basename(path).replaceAll('.', '-')}.md`);
}

/** `src/ingest/sqlite/index.ts` becomes `api/ingest.sqlite.md`, and `src/index.ts` becomes `api/index.md`. */
const apiPageOf = (path: string): string => `api/${path.split('/').slice(1, -1).join('.') || 'index'}.md`;

function markdownOf(path: string): string {
  if (path.endsWith('.md')) return read(path);
  if (isFolder(path)) {
    const names = readdirSync(join(ROOT, path)).filter((name) => !name.startsWith('.'));
    const item = (name: string): string =>
      name.endsWith('.md') ? `- [${titleOf(join(path, name))}](${basename(path)}/${name})` : `- \`${name}\``;
    return `# ${path}\n\n${names.map(item).join('\n')}\n`;
  }
  const extension = extname(path).slice(1);
  const fence = '````';
  return `---\nsearch: false\n---\n# ${path}\n\n${fence}${LANGUAGES[extension] ?? extension}\n${read(path)}${fence}\n`;
}

const titleOf = (page: string): string => /^# (.+)/m.exec(read(page))?.[1] ?? basename(page);

function write(path: string, text: string): void {
  mkdirSync(dirname(join(TARGET, path)), { recursive: true });
  writeFileSync(join(TARGET, path), text);
}

function collectPages(): void {
  rmSync(TARGET, { recursive: true, force: true });
  // The loop adds the paths that it finds.
  const paths = new Set([INDEX]);
  for (const path of paths) {
    const page = pageOf(path);
    const relink = (_link: string, to: string, anchor = ''): string => {
      const target = join(dirname(path), to);
      if (path === API_INDEX && target.startsWith('src/')) return relative(dirname(page), apiPageOf(target));
      paths.add(target);
      return `./${relative(dirname(page), pageOf(target))}${anchor}`;
    };
    if (isImage(path)) cpSync(join(ROOT, path), join(TARGET, page));
    else
      write(page, path.endsWith('.md') || isFolder(path) ? markdownOf(path).replace(LINK, relink) : markdownOf(path));
  }
  write('public/mark.svg', LOGO);
}

/** The navigation: a group for each section of the index, with its list of links. */
function sidebar(): readonly object[] {
  const sections = read(INDEX).split('\n## ').slice(1);
  return sections.map((section) => ({
    text: section.split('\n')[0],
    collapsed: false,
    items: [...section.matchAll(/^- \[(.+?)\]\(([^)#]+)(#[^)]*)?\)/gm)].map(([, text, to, anchor = '']) => ({
      text,
      link: `/${pageOf(join(dirname(INDEX), to!)).replace(/(index)?\.md$/, '')}${anchor}`,
    })),
  }));
}

collectPages();
write('sidebar.json', JSON.stringify(sidebar()));
