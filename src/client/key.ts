import { readFileSync } from 'node:fs';
import { keyIdOf } from '../core/api-key.ts';
import { refused } from '../core/errors.ts';

/**
 * Reads the API key from EBBMARK_KEY, or from the file that EBBMARK_KEY_FILE names.
 * @returns null if neither is set
 * @throws QueueError `invalid-input` if both are set, the file cannot be read, or the key is invalid
 */
export function keyFromEnvironment(env: Readonly<Record<string, string | undefined>> = process.env): string | null {
  const { EBBMARK_KEY: text = '', EBBMARK_KEY_FILE: path = '' } = env;
  if (text !== '' && path !== '')
    throw refused('EBBMARK_KEY_FILE', 'cannot be set together with EBBMARK_KEY; for example: unset EBBMARK_KEY');
  if (text !== '') return checkKey(text, 'EBBMARK_KEY');
  return path === '' ? null : checkKey(contentOf(path), 'EBBMARK_KEY_FILE');
}

/** Validates and trims an API key. The error omits the value, because an invalid key may still be a secret. */
export function checkKey(text: string, path: string): string {
  const key = typeof text === 'string' ? text.trim() : '';
  if (keyIdOf(key) !== null) return key;
  throw refused(path, 'is not a complete API key; for example: ebb_4f0c1d2e3b5a_…, as `ebbmark keys create` prints it');
}

function contentOf(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    throw refused('EBBMARK_KEY_FILE', `${JSON.stringify(path)} cannot be read: ${(error as Error).message}`);
  }
}
