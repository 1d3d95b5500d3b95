/** Finds the title and the links of an HTML page. Obeys `noindex` and `nofollow`, in the page and in X-Robots-Tag. */
import { decodeHTML } from 'entities';
import { PRODUCT } from './fetch.ts';
import { Hrefs, linksIn, type Parsed } from './hrefs.ts';
import { readTags, type Tag } from './tags.ts';

const TITLE_CHARS = 300;
const TITLE_SOURCE_CHARS = 16_384;
export const MAX_PARSE_MS = 10_000;
/** How many levels of HTML inside HTML are searched. Each level reads its text once more. */
const MAX_INNER_LEVELS = 4;

/** These attributes hold a URL in each element that has them. `href` does not: in `<base>`, it is no link. */
const URL_ATTRIBUTES = ['src', 'lowsrc', 'poster', 'background', 'xlink:href'] as const;
/** These hold CSS. All but `style` belong to SVG. */
const CSS_ATTRIBUTES = [
  'style',
  'fill',
  'stroke',
  'mask',
  'filter',
  'clip-path',
  'cursor',
  'marker-start',
  'marker-mid',
  'marker-end',
] as const;
const ATTRIBUTES = [
  ...URL_ATTRIBUTES,
  ...CSS_ATTRIBUTES,
  'href',
  'data',
  'code',
  'srcset',
  'imagesrcset',
  'srcdoc',
  'rel',
  'name',
  'content',
  'http-equiv',
] as const;
type Attribute = (typeof ATTRIBUTES)[number];
const LINK_ELEMENTS = ['a', 'area', 'link', 'embed', 'img', 'image', 'feimage', 'use', 'script'];
const OTHER_LINKS = new Map<string, readonly Attribute[]>([
  ['object', ['data']],
  ['applet', ['code']],
]);
/** By themselves, `preconnect` and `dns-prefetch` name a host, not a page. */
const NOT_FOLLOWED = /\bnofollow\b|^\s*(?:(?:preconnect|dns-prefetch)\s*)+$/i;
/** A candidate is a URL, which can contain commas, and an optional descriptor such as `2x`. */
const SRCSET_CANDIDATE = /([^\s,](?:\S*[^\s,])?)[^,]*/g;
/** An escape in CSS is a code point, such as `\2f `, or a single character. Before a line end, it joins two lines. */
const CSS_ESCAPE = String.raw`\\(?:[\da-f]{1,6}\s?|\r\n|[\s\S])`;
const CSS_ESCAPES = new RegExp(CSS_ESCAPE, 'gi');
const cssTextUntil = (ends: string): string => String.raw`([^${ends}\\]*(?:${CSS_ESCAPE}[^${ends}\\]*)*)`;
const CSS_STRING = `(?:"${cssTextUntil('"\n')}"?|'${cssTextUntil("'\n")}'?)`;
/** The first three groups hold URLs. Comments, other strings and escapes match so that their text is skipped. */
const CSS_TOKEN = new RegExp(
  [
    String.raw`(?:url\(|@import(?:\s*/\*[^*]{0,256}\*/)?)\s*${CSS_STRING}`,
    String.raw`url\(\s*${cssTextUntil(String.raw`\s"'()`)}`,
    String.raw`/\*[\s\S]*?(?:\*/|$)`,
    CSS_STRING,
    CSS_ESCAPE,
  ].join('|'),
  'gi',
);

/** The start of an `image-set()`, with its inner functions. The bounds limit the cost of a set without an end. */
const IMAGE_SET = /image-set\([^()]{0,4096}(?:\([^()]{0,4096}\)[^()]{0,4096}){0,16}/gi;

const JS_STRING = ['"', "'", '`'].map((quote) => String.raw`${quote}(?:\\.|[^${quote}\\]){0,4096}${quote}`).join('|');
const JS_STRINGS = new RegExp(JS_STRING, 'gs');
const JS_ESCAPES = /\\(?:x([\da-f]{2})|u([\da-f]{4})|[nrt\r\n]|(.))/gis;
/** The strings with which the argument of `document.write` begins, up to its first computed part. */
const WRITTEN = new RegExp(String.raw`\bdocument\.write(?:ln)?\((?:\s*(?:${JS_STRING})\s*[+,)]){1,64}`, 'gs');

export function parseHtml(html: string, robotsTags: readonly string[], maxMs = MAX_PARSE_MS): Parsed {
  const hrefs = new Hrefs();
  let directives = robotsTags.flatMap(directivesForThisCrawler).join();
  let base: string | undefined;
  let title = '';
  const deadline = performance.now() + maxMs;
  let error: string | undefined;
  const read = (part: string, level: number): void => {
    const hasEnded = readTags(part, ATTRIBUTES, deadline, ({ name: tag, attributes, text }) => {
      const { href, name = '', content, srcdoc = '' } = attributes;
      if (level === 0) {
        if (tag === 'title') title ||= decodeHTML(text.slice(0, TITLE_SOURCE_CHARS));
        if (tag === 'base') base ??= href;
        if (tag === 'meta' && ['robots', PRODUCT].includes(name.toLowerCase())) directives += `,${content}`;
      }
      if (Object.keys(attributes).length > 0) hrefs.add(elementLinks(tag, attributes));
      if (tag === 'style') hrefs.add(cssLinks(text));
      // Browsers follow the links in `srcdoc`. wget follows those in text, such as the fallback in `<noframes>`.
      const inner = [srcdoc, ...markupIn(tag, text)].filter((one) => one.includes('<'));
      if (level < MAX_INNER_LEVELS) for (const one of inner) read(one, level + 1);
      // Without an attribute or a style sheet, there is no link.
      else if (inner.some((one) => /=|<style/i.test(one))) error ??= `more than ${level} levels of HTML inside HTML`;
    });
    if (!hasEnded) error = `parsing took more than ${maxMs} ms`;
  };
  // Browsers end CDATA at the first `>`. The tokenizer would skip the rest of the page.
  read(html.replaceAll('<![CDATA[', '<!['), 0);

  // A limit, such as `max-image-preview: none`, forbids neither.
  const words = directives.toLowerCase().replace(/(preview|snippet)\s*[:=]\s*none/g, '');
  return {
    ...hrefs.parsed(error),
    ...(/\b(nofollow|none)\b/.test(words) && { hrefs: [] }),
    title: /\b(noindex|none)\b/.test(words) ? null : title.replace(/\s+/g, ' ').trim().slice(0, TITLE_CHARS) || null,
    base,
  };
}

/** The parts of an element's text that can have tags. */
function markupIn(tag: string, text: string): string[] {
  // In SVG, a `<style>` without an end tag ends with the image.
  if (tag === 'style') return /<\/svg>(?!["')])([\s\S]*)/i.exec(text)?.slice(1) ?? [];
  if (tag !== 'script') return [text];
  return Array.from(
    text.matchAll(WRITTEN),
    ([call]) => call.match(JS_STRINGS)!.map(valueOfString).join('').split('${')[0]!,
  );
}

/** The value of a string of JavaScript. An escaped line end or tab becomes a space. */
const valueOfString = (source: string): string =>
  source
    .slice(1, -1)
    .replace(JS_ESCAPES, (_, byte, unit, character = ' ') =>
      (byte ?? unit) ? String.fromCharCode(Number.parseInt(byte ?? unit, 16)) : character,
    );

/** In X-Robots-Tag, a crawler's name applies to the directives after it. Some directives have a colon, too. */
function directivesForThisCrawler(value: string): string[] {
  let crawler = PRODUCT;
  return value.split(',').filter((directive) => {
    crawler = /^\s*(?!max-|unavailable_after)([a-z][\w-]*)\s*:/.exec(directive.toLowerCase())?.[1] ?? crawler;
    return crawler === PRODUCT;
  });
}

function* elementLinks(tag: string, attributes: Tag<Attribute>['attributes']): Generator<string> {
  const { rel = '', content = '', 'http-equiv': header = '' } = attributes;
  if (NOT_FOLLOWED.test(rel)) return;
  const names = [
    ...(LINK_ELEMENTS.includes(tag) ? (['href'] as const) : (OTHER_LINKS.get(tag) ?? [])),
    ...URL_ATTRIBUTES,
  ];
  yield* names.flatMap((name) => attributes[name] ?? []);
  const srcset = attributes.srcset || attributes.imagesrcset;
  if (srcset) yield* linksIn(srcset.matchAll(SRCSET_CANDIDATE), (match) => match[1]);
  for (const css of CSS_ATTRIBUTES.flatMap((name) => attributes[name] ?? [])) yield* cssLinks(css);
  if (tag === 'meta' && header.toLowerCase() === 'refresh') yield* refreshLinks(content);
}

/** The targets of `url()`, `image-set()` and `@import`, outside of comments and strings. */
export function cssLinks(css: string): Iterable<string> {
  // In `image-set()`, a string is a URL, unless it is the argument of `type()`.
  const plain = css
    .replace(/\btype\(\s*["'][^()]*\)/gi, '')
    .replace(IMAGE_SET, (set) => set.replace(/(?:url\(\s*)?("[^"]*"|'[^']*')/gi, 'url($1)'));
  return linksIn(plain.matchAll(CSS_TOKEN), ([, double, single, bare]) => unescapeCss(double || single || bare || ''));
}

const unescapeCss = (text: string): string =>
  text.replace(CSS_ESCAPES, (escaped) => {
    const code = Number.parseInt(escaped.slice(1), 16);
    return code <= 0x10ffff ? String.fromCodePoint(code) : escaped.slice(1);
  });

/** The target of a Refresh header, such as `5; url=next.html`, if it has one. */
export function refreshLinks(value: string): string[] {
  const [, quote, rest] = /^\s*(?:[\d.]+[\s;,]|[;,])[\s;,]*(?:url\s*=\s*)?(["']?)([\s\S]*)/i.exec(value) ?? [];
  const target = quote ? rest!.split(quote, 1)[0] : rest;
  return target ? [target] : [];
}
