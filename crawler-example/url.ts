/**
 * Normalises URLs. The result is the key of a page in the results, and its message id in the queue. So different spellings of one
 * address must have the same result, and different pages must not.
 *
 * This applies the rules of RFC 3986 §6.2. It also removes parts that never select a page: fragments, session ids, and marks of
 * advertising. The package `normalize-url` does too much: it joins `//` in paths and decodes escapes such as `%C3%A9`. Some
 * servers treat these as different addresses.
 */

/** The longest message id. Longer URLs are usually traps. */
const URL_BYTES = 2048;
/** The longest link before it is normalised. */
export const LINK_CHARS = 4 * URL_BYTES;
/** The longest host name. A topic has 255 bytes, and needs room for a port and a prefix. The DNS would allow 253. */
const HOST_CHARS = 230;
/** The most segments in a path. The crawler Heritrix allows 20, but some documentation is deeper. */
const PATH_SEGMENTS = 30;
/** How often a group of segments can repeat. Relative links in a loop make paths such as `/a/b/a/b/a/b`. */
const REPEATS = 3;

const TRACKING =
  /^(?:utm_[a-z_]+|gclid|dclid|gbraid|wbraid|fbclid|msclkid|yclid|mc_cid|mc_eid|_ga|_gl|phpsessid|jsessionid)(?:=|$)/i;
/** The URL parser's time grows with the square of an international name's length. */
const LONG_HOST = /^[^!-\uffff]*(?:[a-z][a-z\d+.-]*:|[/\\]{2})[/\\]*[^/\\?#]{300}/i;
const UNRESERVED = /[A-Za-z0-9\-._~]/;

/**
 * The normalised form of a link. Null: the crawler does not fetch it. It has another scheme than http or https, credentials, an
 * invalid host, or it is too long.
 * @param raw the link as it is in the page
 * @param base the base of relative links
 */
export function normaliseUrl(raw: string, base?: string): string | null {
  if (raw.length > LINK_CHARS || LONG_HOST.test(raw.replace(/[\t\n\r]/g, ''))) return null;
  let url: URL;
  try {
    // The URL parser does much of the work. It changes scheme and host to lower case, drops default ports, and resolves
    // dot segments. It also converts international names to punycode, and other forms of IP addresses to dotted ones.
    url = new URL(raw, base);
  } catch {
    return null;
  }
  if (url.protocol !== 'http:' && url.protocol !== 'https:') return null;
  if (url.username !== '' || url.password !== '') return null;
  const hostname = url.hostname.replace(/\.$/, '');
  if (hostname.length > HOST_CHARS) return null;
  // The URL parser accepts characters that no host name has, such as `*`.
  if (!/^\[|^[a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})*$/.test(hostname)) return null;
  const host = url.port === '' ? hostname : `${hostname}:${url.port}`;
  const path = normaliseEscapes(url.pathname).replace(/;jsessionid=[^/;]*/gi, '');
  const text = `${url.protocol}//${host}${path || '/'}${normaliseQuery(url.search)}`;
  return text.length > URL_BYTES ? null : text;
}

/**
 * The normalised target of a redirect. Some servers insist on one spelling, such as `%d0` for `%D0`, and redirect the
 * others to it. Normalising that target would close a loop, so it keeps its spelling.
 */
export function redirectTarget(raw: string, from: string): string | null {
  const target = normaliseUrl(raw, from);
  if (target !== from) return target;
  const { pathname, search } = new URL(raw, from);
  const spelled = new URL(from).origin + pathname + search;
  return spelled.length > URL_BYTES ? null : spelled;
}

/**
 * Decodes the escapes of unreserved characters, and writes the others in upper case (RFC 3986 §6.2.2). So `%7e` becomes
 * `~`. But `%2f` differs from `/`, so it becomes `%2F`.
 */
export function normaliseEscapes(text: string): string {
  return text.replace(/%[0-9a-f]{2}/gi, (triplet) => {
    const char = String.fromCharCode(Number.parseInt(triplet.slice(1), 16));
    return UNRESERVED.test(char) ? char : triplet.toUpperCase();
  });
}

/** Removes parameters that never select a page. Their order stays, because it matters to some servers. */
function normaliseQuery(search: string): string {
  if (search.length < 2) return '';
  const kept = normaliseEscapes(search.slice(1))
    .split('&')
    .filter((part) => part !== '' && !TRACKING.test(part));
  return kept.length === 0 ? '' : `?${kept.join('&')}`;
}

/**
 * Whether a URL is probably one of endless generated ones. It has too many segments, or a group of one to three
 * segments repeats. Heritrix uses the same rules (TooManyPathSegments, PathologicalPath).
 */
export function isTrap(url: string): boolean {
  const segments = new URL(url).pathname.split('/').slice(1);
  if (segments.length > PATH_SEGMENTS) return true;
  for (let size = 1; size <= 3; size++) {
    let run = 0;
    for (let i = size; i < segments.length; i++) {
      run = segments[i] !== '' && segments[i] === segments[i - size] ? run + 1 : 0;
      if (run >= size * REPEATS) return true;
    }
  }
  return false;
}
