/** Substring search in linear time, for any pattern (Q10). */

/**
 * The longest pattern for which V8's `includes` takes linear time. With 1,000 characters, it can need 1,000 comparisons
 * per character of the text.
 */
const NATIVE_CHARACTERS = 250;

/** Like `text.includes(pattern)`. Long patterns use the algorithm of Knuth, Morris and Pratt. */
export function includesText(text: string, pattern: string): boolean {
  if (pattern.length <= NATIVE_CHARACTERS) return text.includes(pattern);
  const first = text.indexOf(pattern.slice(0, NATIVE_CHARACTERS));
  if (first < 0) return false;
  // The KMP failure function: for each partial match, the length of its longest proper prefix that is also a suffix.
  const fallbacks = new Uint32Array(pattern.length + 1);
  const advance = (matched: number, unit: number): number => {
    let length = matched;
    while (length > 0 && pattern.charCodeAt(length) !== unit) length = fallbacks[length]!;
    return pattern.charCodeAt(length) === unit ? length + 1 : 0;
  };
  for (let at = 1; at < pattern.length; at++) fallbacks[at + 1] = advance(fallbacks[at]!, pattern.charCodeAt(at));
  for (let at = first, matched = 0; at < text.length; at++) {
    matched = advance(matched, text.charCodeAt(at));
    if (matched === pattern.length) return true;
  }
  return false;
}
