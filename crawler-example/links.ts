/** Finds the links of a response: in HTML or SVG, in a style sheet, or in a sitemap (sitemaps.org). */
import { constants, gunzipSync } from 'node:zlib';
import { decodeXML } from 'entities';
import { decode, encodeQuery, escapeBytes } from './encoding.ts';
import type { Answer } from './fetch.ts';
import { Hrefs, linksIn, type Parsed } from './hrefs.ts';
import { cssLinks, MAX_PARSE_MS, parseHtml, refreshLinks } from './html.ts';
import { normaliseUrl } from './url.ts';

const MAX_SITEMAP_BYTES = 50 * 1024 * 1024;
/** Parsing HTML or CSS can take many times its size in memory. Googlebot reads about as much. */
const MAX_PARSED_BYTES = 16 * 1024 * 1024;
/** All links of a page together. A long base makes each short link a long task. */
const MAX_LINK_BYTES = 16 * 1024 * 1024;
const SNIFFED_BYTES = 1024;
/** Comments, such as a licence, can come before the root element. */
const PROLOG_BYTES = 16 * 1024;
/** The groups are the prefix of the sitemap's namespace, and the name of its root element. */
const SITEMAP_ROOT = /<((?:\w+:)?)(urlset|sitemapindex)[\s/>]/;
const MARKUP = /^(\xef\xbb\xbf)?\s*</;
const TAG = /<[a-z!]/i;
const HTML_TAG = /<(?:html|body|a\s)/i;
const CSS_RULE = /@import\s|\{\s*[\w-]+\s*:/;
const HTML_TYPE = /^(text\/html|application\/xhtml\+xml|image\/svg\+xml)/i;
const KNOWN_TYPE = /^\s*\w[^;]*\/(?!unknown)/;
const DEFAULT_TYPE = /^(text\/plain|application\/octet-stream)/i;
const XHTML = 'http://www.w3.org/1999/xhtml';
const FEED_ROOT = /<(rss|feed)[\s>]/;
const XML_STYLE_SHEET = /^(?:\xef\xbb\xbf)?\s*(?:<\?xml\s[^<>]*>\s*)?<\?xml-stylesheet\s[^<>]*?href=["']([^"']*)/;
const LOADED = /\brel="?[a-z ]{0,64}(?:stylesheet|preload|prefetch)\b/i;
const CUT = 'the sitemap ends too early';

export interface PageLinks {
  readonly title: string | null;
  /** Normalised URLs, each once. */
  readonly links: readonly string[];
  readonly isSitemap: boolean;
  /** Whether the links are further sitemaps. */
  readonly isIndex: boolean;
  /** Why links may be missing. Null: the whole document was read. */
  readonly error: string | null;
}

/**
 * @param isNamedSitemap whether robots.txt or an index names the URL as a sitemap
 * @throws if a compressed sitemap is damaged or too large
 */
export function readLinks(
  url: string,
  { headers, body }: Pick<Answer, 'headers' | 'body'>,
  isNamedSitemap = false,
): PageLinks {
  const unzipped = unzipStart(body);
  const start = (unzipped ?? body).toString('latin1', 0, PROLOG_BYTES);
  const type = typeOf(url, { headers, body }, start);
  // Servers send sitemaps with all kinds of names and content types, so the root element decides.
  const sniffed = start
    .replace(/<!--[\s\S]*?(?:-->|$)|<(?:html|!doctype html|head|body|script|textarea)[\s>][\s\S]*/gi, '')
    .replace(/\s+/g, ' ')
    .slice(0, isNamedSitemap ? PROLOG_BYTES : SNIFFED_BYTES);
  const mayBeSitemap = isNamedSitemap || MARKUP.test(start) || /xml|html/i.test(type);
  const readSitemap = mayBeSitemap ? sitemapReader(sniffed, isNamedSitemap) : null;
  const isSitemap = readSitemap !== null;
  const expectsEntries = isNamedSitemap && start.trim() !== '';
  let parsed: Parsed = { hrefs: [] };
  if (isSitemap) parsed = unzipped ? readZipped(body, readSitemap) : readSitemap(decode(body, '').text);
  else if (/^text\/css/i.test(type)) parsed = readText(body, type, (css) => new Hrefs(cssLinks(css)).parsed());
  else if (HTML_TYPE.test(type) && (!expectsEntries || TAG.test(start))) {
    parsed = readText(body, type, (html) => parseHtml(html, [headers['x-robots-tag'] ?? []].flat()));
  } else if (expectsEntries) parsed = { hrefs: [], error: 'not a sitemap in UTF-8' };

  const styleSheet = isSitemap ? undefined : XML_STYLE_SHEET.exec(start)?.[1];
  const hrefs = [...headerLinks(url, headers), ...(styleSheet ? [decodeXML(styleSheet)] : []), ...parsed.hrefs];
  const { links, error } = normalise(hrefs, normaliseUrl(parsed.base ?? url, url) ?? url);
  return {
    title: parsed.title ?? null,
    links,
    isSitemap,
    isIndex: isSitemap && SITEMAP_ROOT.exec(sniffed)?.[2] === 'sitemapindex',
    error: parsed.error ?? error,
  };
}

/** The target of a Refresh header, and the resources in a Link header (RFC 8288) that a browser loads. */
function headerLinks(url: string, { refresh, link }: Answer['headers']): string[] {
  const resources = [...escapeBytes(String(link)).matchAll(/<([^<>]*)>([^<]*)/g)]
    .filter(([, , parameters]) => LOADED.test(parameters!))
    .flatMap(([, href]) => normaliseUrl(href!, url) ?? []);
  return [...refreshLinks(escapeBytes(String(refresh))), ...resources];
}

/** The declared type, unless the name or the beginning of the document shows a type with links. */
function typeOf(url: string, { headers, body }: Pick<Answer, 'headers' | 'body'>, start: string): string {
  const declared =
    String(headers['content-type'])
      .split(/,\s*(?=[\w*]+\/)/)
      .findLast((value) => KNOWN_TYPE.test(value)) ?? '';
  const isMarkup = MARKUP.test(start);
  // wget takes each response without a type as HTML. Text, such as a warning of PHP, can come before the first tag.
  if (declared === '' && (isMarkup || HTML_TAG.test(start))) return 'text/html';
  const parameters = /;.*/.exec(declared)?.[0] ?? '';
  if (/^\w+\/xml/i.test(declared) && start.includes(XHTML)) return `text/html${parameters}`;
  const { pathname } = new URL(url);
  // PHP sends each script's output as HTML, and a server cannot tell the type of a file without an extension.
  const isGuessed = /^(text\/html|$)/i.test(declared) || (DEFAULT_TYPE.test(declared) && !/\.[^/]*$/.test(pathname));
  const looksLikeCss = isGuessed && CSS_RULE.test(start) && !TAG.test(start) && !body.includes('</');
  return looksLikeCss || (!isMarkup && pathname.endsWith('.css')) ? `text/css${parameters}` : declared;
}

/** Normalises links, up to the limits of one page. */
function normalise(hrefs: readonly string[], base: string): Pick<PageLinks, 'links' | 'error'> {
  const links = new Set<string>();
  const end = (error: string | null) => ({ links: [...links], error });
  const deadline = performance.now() + MAX_PARSE_MS;
  let characters = 0;
  for (const href of hrefs) {
    const link = normaliseUrl(href, base);
    if (link !== null && !links.has(link)) {
      characters += link.length;
      links.add(link);
    }
    if (characters > MAX_LINK_BYTES) return end(`more than ${MAX_LINK_BYTES} bytes of links`);
    if (performance.now() > deadline) return end(`its links took more than ${MAX_PARSE_MS} ms`);
  }
  return end(null);
}

function readZipped(body: Buffer, readSitemap: (text: string) => Parsed): Parsed {
  const read = (finishFlush: number): Parsed =>
    readSitemap(decode(gunzipSync(body, { maxOutputLength: MAX_SITEMAP_BYTES, finishFlush }), '').text);
  try {
    return read(constants.Z_FINISH);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'Z_BUF_ERROR') throw error;
    return { ...read(constants.Z_SYNC_FLUSH), error: CUT };
  }
}

function readText(body: Buffer, type: string, parse: (text: string) => Parsed): Parsed {
  const { text, encoding } = decode(body.subarray(0, MAX_PARSED_BYTES), type);
  const parsed = parse(text);
  return {
    ...parsed,
    hrefs: parsed.hrefs.map((href) => encodeQuery(href, encoding)),
    error:
      body.length > MAX_PARSED_BYTES
        ? `only its first ${MAX_PARSED_BYTES} bytes were searched for links`
        : parsed.error,
  };
}

/** The beginning of a gzip file's content. Null: the body is no such file. */
function unzipStart(body: Buffer): Buffer | null {
  if (body[0] !== 0x1f || body[1] !== 0x8b) return null;
  try {
    return gunzipSync(body.subarray(0, 4 * SNIFFED_BYTES), { finishFlush: constants.Z_SYNC_FLUSH });
  } catch {
    return null;
  }
}

/** Chooses among the formats of a sitemap: XML, RSS or Atom, and a URL on each line. Null: the text begins as none of them. */
function sitemapReader(start: string, isNamed: boolean): ((text: string) => Parsed) | null {
  const [, prefix, root] = SITEMAP_ROOT.exec(start) ?? [];
  // Another prefix marks an extension, such as `image:loc`.
  if (prefix !== undefined)
    return (xml) => new Hrefs(textsOf(`(?:${prefix})?loc`, xml)).parsed(errorOfEnd(prefix + root, xml));
  if (!isNamed) return null;
  const feed = FEED_ROOT.exec(start)?.[1];
  if (feed !== undefined) {
    return (xml) => {
      const { hrefs, error } = parseHtml(xml, []);
      const all = new Hrefs(textsOf('link', xml));
      all.add(hrefs);
      return all.parsed(error ?? errorOfEnd(feed, xml));
    };
  }
  if (!/^(\xef\xbb\xbf)?\s*https?:/i.test(start)) return null;
  return (text) => new Hrefs(linksIn(text.matchAll(/https?:.*/gi), ([url]) => url)).parsed();
}

const errorOfEnd = (root: string, xml: string): string | undefined =>
  xml.includes(`</${root}`) || new RegExp(`<${root}[^<>]*/>`).test(xml) ? undefined : CUT;

/** A comment, or a CDATA section with its text as a group. Each ends with the document at the latest. */
const COMMENT_OR_CDATA = String.raw`<!--[\s\S]*?(?:-->|$)|<!\[CDATA\[([\s\S]*?)(?:\]\]>|$)`;
const TEXT_PART = new RegExp(`${COMMENT_OR_CDATA}|([^<]+)`, 'g');

function textsOf(element: string, xml: string): Iterable<string> {
  const content = `(?:[^<]+|${COMMENT_OR_CDATA}){0,16}`;
  const token = new RegExp(String.raw`<${element}(?:\s[^<>]*)?>(${content})|${COMMENT_OR_CDATA}`, 'g');
  return linksIn(xml.matchAll(token), ([, text]) =>
    text?.replace(TEXT_PART, (_, literal, escaped = '') => literal ?? decodeXML(escaped)).trim(),
  );
}
