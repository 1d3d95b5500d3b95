/** robots.txt according to RFC 9309. Crawl-delay is not in the RFC, but many hosts use it. */
import { legacyHookDecode } from '@exodus/bytes/encoding.js';
import robotsParserModule from 'robots-parser';
import { type Get, isTemporaryRedirect, PageError, PRODUCT } from './fetch.ts';
import { normaliseEscapes, normaliseUrl } from './url.ts';

/** At least 500 KiB must be read (RFC 9309 §2.5). The rest is ignored. */
const BYTES = 500 * 1024;
/** RFC 9309 §2.3.1.2. */
const REDIRECTS = 5;
/** The longest Crawl-delay. A larger one is probably in the wrong unit. */
const CRAWL_DELAY_MS = 3_600_000;
/**
 * The most characters in patterns with wildcards. The time to match them grows with their length times the length of
 * the path.
 */
const WILDCARD_CHARS = 64 * 1024;

export interface RobotsRules {
  allows(url: string): boolean;
  /** The pause between two fetches. Null: the file has none. */
  readonly crawlDelayMs: number | null;
  /** The normalised URLs of the sitemaps that the file names. */
  readonly sitemaps: readonly string[];
}

/** The types of the package do not match its CommonJS export in Node. */
const robotsParser = robotsParserModule as unknown as (
  url: string,
  text: string,
) => { isAllowed(url: string, agent: string): boolean | undefined; getCrawlDelay(agent: string): number | undefined };

/** Rules and URLs must have one encoding (§2.2.2). The parser encodes both, but leaves brackets as they are. */
const RAW_IN_URL = /[[\]]/g;
/** A `$` is special only at the end of a rule (§2.2.3). */
const RAW_IN_RULE = /[[\]]|\$(?!$)/g;
const percentEncode = (character: string): string => `%${character.charCodeAt(0).toString(16).toUpperCase()}`;

function comparable(url: string): string {
  const { origin } = new URL(url);
  return origin + url.slice(origin.length).replace(RAW_IN_URL, percentEncode);
}

/** @throws PageError if the rules are too costly to match */
export function parseRobots(origin: string, text: string): RobotsRules {
  const { rules, sitemaps } = readRecords(text);
  const patterns = rules.map((rule) => rule.slice(rule.indexOf(' ') + 1));
  if (patterns.filter((pattern) => pattern.includes('*')).join('').length > WILDCARD_CHARS) {
    throw new PageError(`robots.txt: its rules with wildcards have more than ${WILDCARD_CHARS} characters`, 'none');
  }
  const parsed = robotsParser(robotsUrlOf(origin), ['user-agent: *', ...rules].join('\n'));
  const delay = parsed.getCrawlDelay(PRODUCT);
  return {
    allows: (url) => new URL(url).pathname === '/robots.txt' || parsed.isAllowed(comparable(url), PRODUCT) !== false,
    crawlDelayMs: delay === undefined || !(delay > 0) ? null : Math.min(Math.ceil(delay * 1000), CRAWL_DELAY_MS),
    sitemaps: sitemaps.flatMap((url) => normaliseUrl(url, origin) ?? []),
  };
}

/**
 * Selects the rules for this crawler (§2.2.1). The parser would copy each rule for each user agent of its group, which
 * has quadratic costs. It would also end a list of user agents at other records, against §2.2.4.
 */
function readRecords(text: string): { readonly rules: readonly string[]; readonly sitemaps: readonly string[] } {
  const rulesByAgent = new Map<string, string[]>();
  const sitemaps: string[] = [];
  const agents = new Set<string>();
  let hasRules = false;
  for (const line of text.replace(/^\uFEFF/, '').split(/\r\n|\r|\n/)) {
    const match = /^\s*([a-z-]+)\s*:\s*([^#]*)/i.exec(line);
    const key = match?.[1]?.toLowerCase();
    const value = (match?.[2] ?? '').trim();
    if (key === 'user-agent') {
      if (hasRules) agents.clear();
      hasRules = false;
      const agent = /^(?:\*|[a-z_-]+)/.exec(value.toLowerCase())?.[0];
      if (agent !== '*' && agent !== PRODUCT) continue;
      agents.add(agent);
      rulesByAgent.set(agent, rulesByAgent.get(agent) ?? []);
    } else if (key === 'allow' || key === 'disallow' || key === 'crawl-delay') {
      hasRules = true;
      // Paths are compared after decoding unreserved characters (§2.2.2). url.ts does the same for URLs.
      const rule = `${key}: ${normaliseEscapes(value).replace(RAW_IN_RULE, percentEncode)}`;
      for (const agent of agents) rulesByAgent.get(agent)!.push(rule);
    } else if (key === 'sitemap' && value !== '') sitemaps.push(value);
  }
  return { rules: rulesByAgent.get(PRODUCT) ?? rulesByAgent.get('*') ?? [], sitemaps };
}

export const robotsUrlOf = (origin: string): string => `${origin}/robots.txt`;

export interface RobotsFile {
  readonly text: string;
  /** Where a temporary redirect has led, unless that is a robots.txt on the same host. The cause may be an outage. */
  readonly detour: string | null;
}

/**
 * Fetches the file. Status 4xx means that there are no rules.
 * @throws PageError if the file is unreachable. Until it is back, no page of the host is allowed.
 */
export async function fetchRobots(get: Get, origin: string, signal?: AbortSignal): Promise<RobotsFile> {
  try {
    let answer = await get(robotsUrlOf(origin), { maxBytes: BYTES, signal });
    let target: string | null = null;
    for (let hop = 0; hop < REDIRECTS && answer.location !== null; hop++) {
      if (target !== null || isTemporaryRedirect(answer)) target = answer.location;
      answer = await get(answer.location, { maxBytes: BYTES, signal });
    }
    // The RFC demands UTF-8, but editors on Windows also write UTF-16, with a byte order mark.
    const text = legacyHookDecode(answer.body, 'utf-8');
    // A cut rule would cover more paths than the whole one.
    const end = answer.isTruncated ? Math.max(text.lastIndexOf('\n'), text.lastIndexOf('\r'), 0) : text.length;
    const isRobots = /^[ \t]*(?:user-agent|sitemap)[ \t]*:/im.test(text);
    const isOwn = target === null || (isRobots && new URL(target).host === new URL(origin).host);
    return { text: isOwn || isRobots ? text.slice(0, end) : '', detour: isOwn ? null : target };
  } catch (error) {
    if (!(error instanceof PageError)) throw error;
    throw new PageError(`robots.txt: ${error.message}`, error.remedy, error.retryAfterMs);
  }
}
