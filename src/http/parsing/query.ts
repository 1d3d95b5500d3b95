const BAD = Symbol('bad query');
/**
 * The parser ignores query parameters beyond this number. Validation still refuses such a query, because no route
 * accepts this many parameters.
 */
const MAX_PARAMETERS = 32;

/**
 * Parses a query string. It must not throw, because the router catches no errors. So it marks invalid percent-encoding,
 * and validation refuses the request later (`isBadQuery`).
 */
export function parseQuery(text: string): Record<string, unknown> {
  const query: Record<string, unknown> = Object.create(null);
  if (text === '') return query;
  try {
    for (const pair of text.split(/&+/, MAX_PARAMETERS)) {
      if (pair === '') continue;
      const at = pair.indexOf('=');
      const name = decode(at < 0 ? pair : pair.slice(0, at));
      const value = at < 0 ? '' : decode(pair.slice(at + 1));
      const before = query[name] as string | string[] | undefined;
      // A name that occurs twice becomes an array, which validation refuses.
      if (Array.isArray(before)) before.push(value);
      else query[name] = before === undefined ? value : [before, value];
    }
    return query;
  } catch {
    return { [BAD]: true };
  }
}

export const isBadQuery = (query: unknown): boolean => (query as { [BAD]?: true })[BAD] === true;

const [PLUS, SPACE] = [0x2b, 0x20];

function decode(text: string): string {
  if (!text.includes('+')) return decodeURIComponent(text);
  // Replaces each `+` with a space. Loops over the bytes, because `replaceAll` takes a millisecond for a long run of
  // `+`. This code runs before the API key is checked, so anyone could cause that cost (Q10).
  const bytes = Buffer.from(text);
  for (let at = 0; at < bytes.length; at++) if (bytes[at] === PLUS) bytes[at] = SPACE;
  return decodeURIComponent(bytes.toString());
}
