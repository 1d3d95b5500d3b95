/**
 * Checks of JSON text that JSON.parse does not make. Each reads the bytes once and skips strings, which takes about a
 * third of the time of JSON.parse.
 */
import { JSON_DEPTH } from '../../core/bounds.ts';
import { keepsDigits } from '../../core/json-numbers.ts';

/**
 * The maximum total of arrays, objects and fields in a body. JSON.parse blocks the event loop for up to 2.6 µs for
 * each. Any JSON payload of up to 256 KiB stays below this limit. To avoid the limit, send a larger payload as bytes.
 */
export const MAX_PARTS = 150_000;
/** The maximum number of items in all arrays and objects of a body. Any JSON of up to 1 MiB stays below this limit. */
export const MAX_ITEMS = 600_000;
/**
 * The maximum size of a field's name. V8 hashes a longer name by its length alone. Such names of equal length all
 * collide, so parsing many of them takes quadratic time.
 */
export const MAX_NAME_BYTES = 16_383;

/** How many bytes of a body `numberFault` scans before it yields, so that other calls can run. */
export const STEP_BYTES = 256 * 1024;

/** Within this many bytes, a plain loop finds the closing quote of a string faster than `indexOf`. */
const SHORT = 64;

/**
 * Returns the index of the closing quote of the string at `from`, or the length of the text if the quote is missing.
 */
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

/**
 * Returns the limit that JSON text exceeds, or null if it exceeds none:
 * - `deep`: the nesting depth.
 * - `many`: `maxParts` or `MAX_ITEMS`.
 * - `long`: the size of a field's name.
 */
export function structureFault(
  bytes: Uint8Array,
  maxDepth = JSON_DEPTH,
  maxParts = MAX_PARTS,
): 'deep' | 'many' | 'long' | null {
  // Each level and each part takes at least two bytes, so a short text cannot exceed a limit.
  if (bytes.length < 2 * Math.min(maxDepth, maxParts)) return null;
  let depth = 0;
  let parts = 0;
  let items = 0;
  let stringBytes = 0;
  for (let i = 0; i < bytes.length; i++) {
    const byte = bytes[i];
    if (byte === 0x22) {
      const end = endOfString(bytes, i);
      stringBytes = end - i - 1;
      i = end;
    } else if (byte === 0x5b || byte === 0x7b) {
      parts++;
      if (++depth > maxDepth) return 'deep';
    } else if (byte === 0x5d || byte === 0x7d) depth--;
    else if (byte === 0x3a) {
      parts++;
      if (stringBytes > MAX_NAME_BYTES) return 'long';
    } else if (byte === 0x2c) items++;
  }
  return parts > maxParts || items > MAX_ITEMS ? 'many' : null;
}

/**
 * Scans valid JSON text for a number that JSON.parse would change, and returns the fault, or null:
 * - `infinite`: 1e999 would become Infinity.
 * - `rounded`: 9007199254740993 would become 9007199254740992. A number with a decimal point or an exponent may round.
 *
 * Yields after each `STEP_BYTES`.
 */
export function* numberFault(bytes: Buffer): Generator<void, NumberFault | null> {
  for (let from = 0; ; yield) {
    const next = scanNumbers(bytes, from, Math.min(bytes.length, from + STEP_BYTES));
    if (typeof next === 'string') return next;
    if (next >= bytes.length) return null;
    from = next;
  }
}

type NumberFault = 'infinite' | 'rounded';

/** Checks the numbers that begin in a range. @returns the first fault, or else the index at which the scan goes on */
function scanNumbers(bytes: Buffer, from: number, to: number): NumberFault | number {
  let i = from;
  while (i < to) {
    const begin = i;
    if (!isDigit(bytes[i])) {
      i = (bytes[i] === 0x22 ? endOfString(bytes, i) : i) + 1;
      continue;
    }
    while (isDigit(bytes[i])) i++;
    const point = i;
    while (isDigit(bytes[i]) || bytes[i] === 0x2e) i++;
    const exponent = i;
    while (isDigit(bytes[i]) || isOfExponent(bytes[i])) i++;
    const digits = point - begin;
    // Only integers from 9 × 10^15 up can lose digits. Smaller ones, such as times in microseconds, skip the check.
    const mayRound = i === point && (digits > 16 || (digits === 16 && bytes[begin] === 0x39));
    // Skips the slow conversion if the number is surely finite: at most 200 digits, and an exponent below 100.
    if (!mayRound && digits <= 200 && i - exponent <= 'e99'.length) continue;
    const number = bytes.toString('latin1', begin, i);
    if (!Number.isFinite(Number(number))) return 'infinite';
    if (mayRound && !keepsDigits(number)) return 'rounded';
  }
  return i;
}

const isDigit = (byte: number | undefined): boolean => byte !== undefined && byte >= 0x30 && byte <= 0x39;

/** Whether a byte is `e`, `E`, `+` or `-`. */
const isOfExponent = (byte: number | undefined): boolean =>
  byte === 0x65 || byte === 0x45 || byte === 0x2b || byte === 0x2d;
