/**
 * Checks of JSON text that JSON.parse does not make. Each reads the bytes once and skips strings, which takes about a
 * third of the time of JSON.parse.
 */
import { fitsFloat } from '../../core/json-numbers.ts';

/** The maximum nesting depth of a body. Deeper values could overflow the stack of JSON.stringify and other recursive code. */
export const MAX_DEPTH = 128;
/**
 * The maximum total of arrays, objects and fields in a body. JSON.parse blocks the event loop for up to 2.6 µs for
 * each. Any JSON payload of up to 256 KiB stays below this limit. To avoid the limit, send a larger payload as bytes.
 */
export const MAX_PARTS = 150_000;
/** The maximum number of items in all arrays and objects of a body. Any JSON of up to 1 MiB stays below this limit. */
export const MAX_ITEMS = 600_000;

/** Within this many bytes, a plain loop finds the closing quote of a string faster than `indexOf`. */
const SHORT = 64;

/** Returns the index of the closing quote of the string at `from`, or the length of the text if the quote is missing. */
function endOfString(bytes: Uint8Array, from: number): number {
  const near = Math.min(bytes.length, from + SHORT);
  let i = from + 1;
  for (; i < near; i++) {
    if (bytes[i] === 0x22) return i;
    if (bytes[i] === 0x5c) i++;
  }
  for (;;) {
    const end = bytes.indexOf(0x22, i);
    if (end === -1) return bytes.length;
    let slashes = 0;
    while (end - slashes > i && bytes[end - slashes - 1] === 0x5c) slashes++;
    if (slashes % 2 === 0) return end;
    i = end + 1;
  }
}

/** Checks JSON text against the limits on nesting (`deep`) and on parts and items (`many`). Null: both hold. */
export function structureFault(bytes: Uint8Array, maxDepth = MAX_DEPTH, maxParts = MAX_PARTS): 'deep' | 'many' | null {
  // Each level and each part takes at least two bytes, so a short text cannot exceed a limit.
  if (bytes.length < 2 * Math.min(maxDepth, maxParts)) return null;
  let depth = 0;
  let parts = 0;
  let items = 0;
  for (let i = 0; i < bytes.length; i++) {
    const byte = bytes[i];
    if (byte === 0x22) {
      i = endOfString(bytes, i);
    } else if (byte === 0x5b || byte === 0x7b) {
      parts++;
      if (++depth > maxDepth) return 'deep';
    } else if (byte === 0x5d || byte === 0x7d) depth--;
    else if (byte === 0x3a) parts++;
    else if (byte === 0x2c) items++;
  }
  return parts > maxParts || items > MAX_ITEMS ? 'many' : null;
}

/** Whether JSON text has an integer that a 64-bit float would round: JavaScript reads 9007199254740993 as 9007199254740992. */
export function losesDigits(bytes: Buffer): boolean {
  for (let i = 0; i < bytes.length; i++) {
    const byte = bytes[i]!;
    if (byte === 0x22) {
      i = endOfString(bytes, i);
    } else if (isDigit(byte)) {
      const from = i;
      while (isDigit(bytes[i + 1])) i++;
      // A float holds each integer below 9 × 10^15, such as a time in microseconds.
      if (i - from < 15 || (i - from === 15 && byte < 0x39)) continue;
      const next = bytes[i + 1];
      // Checks only integers. Rounding is acceptable for a number with a decimal point or an exponent.
      const isInteger = next !== 0x2e && next !== 0x45 && next !== 0x65 && bytes[from - 1] !== 0x2e;
      if (isInteger && !isExponent(bytes, from) && !fitsFloat(bytes.toString('latin1', from, i + 1))) return true;
    }
  }
  return false;
}

const isDigit = (byte: number | undefined): boolean => byte !== undefined && byte >= 0x30 && byte <= 0x39;

/** Whether the digits at `from` belong to an exponent, as in `1e0000000000000000`. */
function isExponent(bytes: Buffer, from: number): boolean {
  const sign = bytes[from - 1] === 0x2b || bytes[from - 1] === 0x2d;
  const before = bytes[from - (sign ? 2 : 1)];
  return before === 0x45 || before === 0x65;
}
