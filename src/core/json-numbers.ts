/** Inspects the original text of numbers in JSON. `JSON.parse` silently rounds each number to a 64-bit float. */

/** Matches numbers that parsing may round: those with 16 or more digits, or with an exponent of three digits. */
const MAY_ROUND = /\d[\d.]{15}|\d[eE][+-]?\d{3}/;
const INTEGER = /^-?\d+$/;

export const isInteger = (number: string): boolean => INTEGER.test(number);

/** Returns the first number in valid JSON that fails `isExact`, or null. Skips JSON that `MAY_ROUND` does not match. */
export function findInexactNumber(json: string, isExact: (number: string) => boolean): string | null {
  if (!MAY_ROUND.test(json)) return null;
  const token = /"|-?\d[\d.eE+-]*/g;
  for (let match = token.exec(json); match !== null; match = token.exec(json)) {
    if (match[0] === '"') token.lastIndex = endOfString(json, token.lastIndex) + 1;
    else if (!isExact(match[0])) return match[0];
  }
  return null;
}

/** The index of the quote that closes a string. @param from the index after its opening quote */
export function endOfString(json: string, from: number): number {
  let at = from;
  while (at < json.length && json[at] !== '"') at += json[at] === '\\' ? 2 : 1;
  return at;
}

/** Whether a number keeps its digits when it is parsed as a 64-bit float, and printed again. */
export function keepsDigits(number: string): boolean {
  const float = Number(number);
  return Number.isFinite(float) && significant(String(float)) === significant(number);
}

/** Like `keepsDigits`, but also true for a float that was printed with surplus digits, such as 0.10000000000000001. */
export function fitsFloat(number: string): boolean {
  if (keepsDigits(number)) return true;
  const [float, digits] = [Number(number), significant(number)];
  if (isInteger(number) || !Number.isFinite(float) || digits.length > 100) return false;
  return significant(float.toPrecision(digits.length)) === digits;
}

function significant(number: string): string {
  const digits = number
    .replace(/[eE].*/, '')
    .replace('.', '')
    .replace(/^-?0*/, '');
  let end = digits.length;
  while (digits[end - 1] === '0') end--;
  return digits.slice(0, end);
}
