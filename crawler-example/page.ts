/** Finds the title and the links of an HTML page. Obeys `noindex` and `nofollow`, in the page and in X-Robots-Tag. */
import { Parser } from 'htmlparser2';
import { type Answer, PRODUCT } from './fetch.ts';
import { normaliseUrl } from './url.ts';

/** More links on one page are noise or a trap. */
const MAX_LINKS = 10_000;
const TITLE_CHARS = 300;
/** The parser's time grows with the square of the nesting. A page of open `<b>` could block the crawler for minutes. */
const MAX_NESTING = 5_000;

interface Page {
  readonly title: string | null;
  readonly links: readonly string[];
}

export function readPage(url: string, { headers, body }: Pick<Answer, 'headers' | 'body'>): Page {
  const type = String(headers['content-type']);
  if (!/^(text\/html|application\/xhtml\+xml)/i.test(type)) return { title: null, links: [] };
  const hrefs: string[] = [];
  let directives = String(headers['x-robots-tag'] ?? '');
  let base: string | undefined;
  let title = '';
  let inTitle = false;
  let nesting = 0;
  const parser = new Parser({
    onopentag(tag, { href, rel = '', name = '', content }) {
      if (++nesting > MAX_NESTING) parser.pause();
      inTitle = tag === 'title' && title === '';
      if (tag === 'base') base ??= href;
      if (tag === 'meta' && ['robots', PRODUCT].includes(name.toLowerCase())) directives += `,${content}`;
      if (tag === 'a' && href && !/\bnofollow\b/i.test(rel) && hrefs.length < MAX_LINKS) hrefs.push(href);
    },
    ontext(text) {
      if (inTitle) title += text;
    },
    onclosetag() {
      nesting--;
      inTitle = false;
    },
  });
  parser.end(decode(body, type));

  // `max-image-preview: none` forbids neither. A header that names another crawler counts for this one, too.
  const words = directives.toLowerCase().replace(/preview:\s*none/g, '');
  const from = normaliseUrl(base ?? url, url) ?? url;
  const links = /\b(nofollow|none)\b/.test(words) ? [] : hrefs.flatMap((href) => normaliseUrl(href, from) ?? []);
  return {
    title: /\b(noindex|none)\b/.test(words) ? null : title.replace(/\s+/g, ' ').trim().slice(0, TITLE_CHARS) || null,
    links: [...new Set(links)],
  };
}

/** The header or the first 1,024 bytes name the encoding. The default is UTF-8. */
function decode(body: Buffer, type: string): string {
  try {
    const charset = /charset=["']?([\w-]+)/i.exec(`${type} ${body.toString('latin1', 0, 1024)}`)?.[1];
    return new TextDecoder(charset).decode(body);
  } catch {
    return body.toString();
  }
}
