/** Parses response headers that matter to a crawler. */

export interface RobotsDirectives {
  readonly noindex: boolean;
  readonly nofollow: boolean;
}

/** The longest Retry-After that the crawler follows, in milliseconds. After that, it asks again. */
export const RETRY_AFTER_MS = 3_600_000;

/**
 * Parses Retry-After, in seconds or as a date (RFC 9110 §10.2.3). Returns milliseconds from now, between 0 and an hour.
 * Null: the header is absent or invalid.
 */
export function parseRetryAfter(value: string | undefined, nowMs: number): number | null {
  const text = value?.trim() ?? '';
  if (text === '') return null;
  const ms = /^\d+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - nowMs;
  // Date.parse accepts many formats. A date in HTTP begins with a day of the week.
  if (!/^\d+$/.test(text) && !/^(?:mon|tue|wed|thu|fri|sat|sun)/i.test(text)) return null;
  return Number.isNaN(ms) ? null : Math.min(Math.max(0, ms), RETRY_AFTER_MS);
}

/** Directives with a value after a colon. In all others, the text before the colon is the name of a crawler. */
const VALUED = new Set(['unavailable_after', 'max-snippet', 'max-image-preview', 'max-video-preview']);

/**
 * Parses X-Robots-Tag (https://developers.google.com/search/docs/crawling-indexing/robots-meta-tag). Directives apply to all
 * crawlers, or only to the crawler whose name comes before them.
 * @param values one string for each header line
 * @param token the product token of this crawler, in lower case
 */
export function parseXRobotsTag(values: readonly string[], token: string): RobotsDirectives {
  const found: string[] = [];
  for (const value of values) {
    let agent = '*';
    for (const part of value.toLowerCase().split(',')) {
      const named = /^\s*([\w-]+)\s*:(.*)$/.exec(part);
      let directive = part;
      if (named?.[1] !== undefined && !VALUED.has(named[1])) {
        agent = named[1];
        directive = named[2] ?? '';
      }
      if (agent === '*' || agent === token) found.push(directive.trim());
    }
  }
  return directivesOf(found);
}

/** Parses the content of a robots meta element. */
export const parseMetaRobots = (content: string): RobotsDirectives =>
  directivesOf(
    content
      .toLowerCase()
      .split(',')
      .map((part) => part.trim()),
  );

function directivesOf(words: readonly string[]): RobotsDirectives {
  const none = words.includes('none');
  return { noindex: none || words.includes('noindex'), nofollow: none || words.includes('nofollow') };
}

/** The target of `Link: <…>; rel="canonical"` (RFC 6596), not normalised. */
export function canonicalOfLink(values: readonly string[]): string | null {
  for (const value of values) {
    for (const match of value.matchAll(/<([^<>]*)>((?:\s*;\s*[\w*-]+\s*=\s*(?:"[^"]*"|[^\s",;]+))*)/g)) {
      const rel = /;\s*rel\s*=\s*(?:"([^"]*)"|([^\s",;]+))/i.exec(match[2] ?? '');
      const types = (rel?.[1] ?? rel?.[2] ?? '').toLowerCase().split(/\s+/);
      if (types.includes('canonical')) return match[1] ?? null;
    }
  }
  return null;
}

export interface MediaType {
  /** In lower case, without parameters. Empty: the header is absent. */
  readonly type: string;
  readonly charset: string | null;
}

export function parseMediaType(value: string | undefined): MediaType {
  const [type = '', ...parameters] = (value ?? '').split(';');
  for (const parameter of parameters) {
    const match = /^\s*charset\s*=\s*"?([^"\s]+)"?\s*$/i.exec(parameter);
    if (match?.[1] !== undefined) return { type: type.trim().toLowerCase(), charset: match[1].toLowerCase() };
  }
  return { type: type.trim().toLowerCase(), charset: null };
}
