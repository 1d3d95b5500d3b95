/**
 * A short id is a name for a task that people can read and say, such as `K7Q2-9XMD`. It is a 40-bit hash of the task's
 * uid.
 */

/** Crockford's base 32, which omits letters that look like digits. */
const DIGITS = '0123456789ABCDEFGHJKMNPQRSTVWXYZ';
const UID_LENGTH = 26;
/** The source of a regular expression for a uid, with which each task id begins. */
export const UID_PATTERN = `[${DIGITS}]{${UID_LENGTH}}`;

/** Returns the short id for a task id or a uid. */
export const shortIdOf = (id: string): string => `${fourDigits(id, 0x811c9dc5)}-${fourDigits(id, 0x9e3779b9)}`;

/**
 * Parses a short id as people type it: in upper or lower case, with or without the hyphen, with O for 0, and I or L for
 * 1. Null: the text is not a short id.
 */
export function parseShortId(text: string): string | null {
  const parts = /^([0-9a-z]{4})[- ]?([0-9a-z]{4})$/i.exec(text);
  return parts && `${parts[1]}-${parts[2]}`.toUpperCase().replaceAll('O', '0').replace(/[IL]/g, '1');
}

function fourDigits(id: string, seed: number): string {
  let hash = seed;
  for (let at = 0; at < UID_LENGTH; at++) {
    hash = Math.imul(hash ^ id.charCodeAt(at), 0x5bd1e995);
    hash ^= hash >>> 15;
  }
  return [15, 10, 5, 0].map((shift) => DIGITS[(hash >>> shift) & 31]).join('');
}
