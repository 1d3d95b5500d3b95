/** Finds the title and the links of an HTML page. Obeys `noindex` and `nofollow`, in the page and in X-Robots-Tag. */
import { Parser } from 'htmlparser2';
import { PRODUCT } from './fetch.ts';
import { LINK_CHARS } from './url.ts';

/** The limit of a sitemap. More links on one page are noise or a trap. */
export const MAX_LINKS = 50_000;
const TITLE_CHARS = 300;
/** Other malformed pages have quadratic costs too. So the parser gets a page in slices, for a limited time. */
const SLICE_CHARS = 16_384;
export const MAX_PARSE_MS = 10_000;
/** The parser's time grows with the square of the nesting. A page of open `<b>` could block the crawler for minutes. */
const MAX_NESTING = 5_000;
/** The parser searches all open elements at each end tag. So a page with many end tags gets a lower limit. */
const MAX_NESTING_TIMES_END_TAGS = 500_000_000;

/** These attributes hold a URL in each element that has them. `href` does not: in `<base>`, it is no link. */
const URL_ATTRIBUTES = ['src', 'lowsrc', 'poster', 'background', 'xlink:href'];
const LINK_ELEMENTS = ['a', 'area', 'link', 'embed', 'img', 'image', 'use', 'script'];
const OTHER_LINKS = new Map([
  ['object', ['data']],
  ['applet', ['code']],
]);
/** By themselves, `preconnect` and `dns-prefetch` name a host, not a page. */
const NOT_FOLLOWED = /\bnofollow\b|^\s*(?:(?:preconnect|dns-prefetch)\s*)+$/i;
/** A candidate is a URL, which can contain commas, and an optional descriptor such as `2x`. */
const SRCSET_CANDIDATE = /([^\s,](?:\S*[^\s,])?)[^,]*/g;
/** An escape in CSS is a code point, such as `\2f `, or a single character. Before a line end, it joins two lines. */
const CSS_ESCAPE = String.raw`\\(?:[\da-f]{1,6}\s?|\r\n|[\s\S])`;
const cssTextUntil = (ends: string): string => String.raw`([^${ends}\\]*(?:${CSS_ESCAPE}[^${ends}\\]*)*)`;
const CSS_STRING = `(?:"${cssTextUntil('"\n')}"?|'${cssTextUntil("'\n")}'?)`;
/** The first three groups hold URLs. Comments, other strings and escapes match so that their text is skipped. */
const CSS_TOKEN = new RegExp(
  [
    String.raw`(?:url\(|@import)\s*${CSS_STRING}`,
    String.raw`url\(\s*${cssTextUntil(String.raw`\s"'()`)}`,
    String.raw`/\*[\s\S]*?(?:\*/|$)`,
    CSS_STRING,
    CSS_ESCAPE,
  ].join('|'),
  'gi',
);

/** The start of an `image-set()`, with its inner functions. The bounds limit the cost of a set without an end. */
const IMAGE_SET = /image-set\([^()]{0,4096}(?:\([^()]{0,4096}\)[^()]{0,4096}){0,16}/gi;

/** What a parser has found in a document. */
export interface Parsed {
  /** The links as the document spells them. */
  readonly hrefs: readonly string[];
  /** The base of relative links, if the document names one. */
  readonly base?: string | undefined;
  readonly title?: string | null;
  /** Why the parser has stopped before the end. */
  readonly error?: string | undefined;
}

export function parseHtml(html: string, robotsTags: readonly string[], maxMs = MAX_PARSE_MS): Parsed {
  const hrefs = new Set<string>();
  let directives = robotsTags.flatMap(directivesForThisCrawler).join();
  let base: string | undefined;
  let error: string | undefined;
  let title = '';
  const styles: string[] = [];
  let inside: 'title' | 'style' | null = null;
  let nesting = 0;
  const maxNesting = Math.min(MAX_NESTING, Math.floor(MAX_NESTING_TIMES_END_TAGS / countEndTags(html)));
  const deadline = performance.now() + maxMs;
  const parser = new Parser({
    onopentag(tag, attributes) {
      if (++nesting > maxNesting) {
        error = `elements are nested more than ${maxNesting} deep`;
        parser.pause();
      }
      const { href, name = '', content, srcdoc } = attributes;
      inside = tag === 'style' || (tag === 'title' && title === '') ? tag : null;
      if (tag === 'style') styles.push('');
      if (tag === 'base') base ??= href;
      if (tag === 'meta' && ['robots', PRODUCT].includes(name.toLowerCase())) directives += `,${content}`;
      if (hrefs.size > MAX_LINKS) return;
      const framed = srcdoc === undefined ? null : parseHtml(srcdoc, [], deadline - performance.now());
      error ??= framed?.error;
      for (const link of [...elementLinks(tag, attributes), ...(framed?.hrefs ?? [])]) hrefs.add(link);
    },
    ontext(text) {
      if (inside === 'title' && title.length < SLICE_CHARS) title += text;
      if (inside === 'style') styles[styles.length - 1] += text;
    },
    onclosetag() {
      nesting--;
      inside = null;
    },
  });
  // Browsers accept `--!>` and `</script/>` as ends, and end CDATA at the first `>`. The parser would skip the rest of the page.
  const text = html
    .replaceAll('--!>', '-->')
    .replaceAll('<![CDATA[', '<![')
    .replace(/(<\/[a-z]+)\/>/gi, '$1>');
  for (let at = 0; at < text.length && error === undefined; at += SLICE_CHARS) {
    if (performance.now() < deadline) parser.write(text.slice(at, at + SLICE_CHARS));
    else error = `parsing took more than ${maxMs} ms`;
  }
  if (error === undefined) parser.end();

  // A limit, such as `max-image-preview: none`, forbids neither.
  const words = directives.toLowerCase().replace(/(preview|snippet)\s*:\s*none/g, '');
  return {
    hrefs: /\b(nofollow|none)\b/.test(words) ? [] : [...hrefs, ...styles.flatMap(cssLinks)],
    title: /\b(noindex|none)\b/.test(words) ? null : title.replace(/\s+/g, ' ').trim().slice(0, TITLE_CHARS) || null,
    base,
    error,
  };
}

/** In X-Robots-Tag, a crawler's name applies to the directives after it. Some directives have a colon, too. */
function directivesForThisCrawler(value: string): string[] {
  let crawler = PRODUCT;
  return value.split(',').filter((directive) => {
    crawler = /^\s*(?!max-|unavailable_after)([a-z][\w-]*)\s*:/.exec(directive.toLowerCase())?.[1] ?? crawler;
    return crawler === PRODUCT;
  });
}

function countEndTags(html: string): number {
  let count = 0;
  for (let at = html.indexOf('</'); at >= 0; at = html.indexOf('</', at + 2)) count++;
  return count;
}

function elementLinks(tag: string, attributes: Readonly<Record<string, string>>): string[] {
  const {
    rel = '',
    srcset = attributes.imagesrcset ?? '',
    style = '',
    content = '',
    'http-equiv': header = '',
  } = attributes;
  if (NOT_FOLLOWED.test(rel)) return [];
  const names = [...(LINK_ELEMENTS.includes(tag) ? ['href'] : (OTHER_LINKS.get(tag) ?? [])), ...URL_ATTRIBUTES];
  return [
    ...names.flatMap((name) => attributes[name] || []),
    ...firstLinks(srcset.matchAll(SRCSET_CANDIDATE), (match) => match[1]),
    ...cssLinks(style),
    ...(tag === 'meta' && header.toLowerCase() === 'refresh' ? refreshLinks(content) : []),
  ];
}

/** The targets of `url()`, `image-set()` and `@import`, outside of comments and strings. */
export function cssLinks(css: string): string[] {
  // In `image-set()`, a string is a URL, unless it is the argument of `type()`.
  const plain = css
    .replace(/(?<![\w/-])type\([^()]*\)/gi, '')
    .replace(IMAGE_SET, (set) => set.replace(/(?:url\(\s*)?("[^"]*"|'[^']*')/gi, 'url($1)'));
  return firstLinks(plain.matchAll(CSS_TOKEN), ([, double, single, bare]) => double || single || bare).map(unescapeCss);
}

/** Collects distinct links, up to one more than `MAX_LINKS`. It keeps no match, because a page can have millions. */
export function firstLinks(
  matches: Iterable<RegExpMatchArray>,
  linkOf: (match: RegExpMatchArray) => string | undefined,
): string[] {
  const links = new Set<string>();
  for (const match of matches) {
    const link = match[0].length <= LINK_CHARS && linkOf(match);
    if (link && links.add(link).size > MAX_LINKS) break;
  }
  return [...links];
}

const unescapeCss = (text: string): string =>
  text.replace(new RegExp(CSS_ESCAPE, 'gi'), (escaped) => {
    const code = Number.parseInt(escaped.slice(1), 16);
    return code <= 0x10ffff ? String.fromCodePoint(code) : escaped.slice(1);
  });

/** The target of a Refresh header, such as `5; url=next.html`, if it has one. */
export function refreshLinks(value: string): string[] {
  const [, quote, rest] = /^\s*(?:[\d.]+[\s;,]|[;,])[\s;,]*(?:url\s*=\s*)?(["']?)([\s\S]*)/i.exec(value) ?? [];
  const target = quote ? rest!.split(quote, 1)[0] : rest;
  return target ? [target] : [];
}
