/** API keys: their fields, their text form, and what they allow. */
import { compareNames } from './names.ts';

/**
 * What a key allows: `produce` publishes tasks, `consume` works on them, `observe` reads everything, `admin` manages
 * topics.
 */
export const ROLES = ['produce', 'consume', 'observe', 'admin'] as const;
export type Role = (typeof ROLES)[number];

/** How many requests one server accepts from a key: on average `perSecond`, and up to `burst` at once. */
export interface KeyRate {
  readonly perSecond: number;
  readonly burst: number;
}

export interface ApiKey {
  /** The public id of the key. It is also a part of the key's text. */
  readonly id: string;
  readonly name: string;
  readonly description: string | null;
  readonly roles: readonly Role[];
  /** The key works only for topics whose names begin with one of these. Null: for all topics. */
  readonly prefixes: readonly string[] | null;
  /** The key's rate limit. Null means no limit. */
  readonly rate: KeyRate | null;
  readonly createdAt: number;
  /** The key is not valid from this time on. Null: it does not expire. */
  readonly expiresAt: number | null;
  /** When the key was revoked. Null if it is not revoked. */
  readonly revokedAt: number | null;
}

/** An API key as the store has it, with a hash in place of the secret. */
export interface KeyRow extends ApiKey {
  /** SHA-256 of the key's text, in hex. */
  readonly hash: string;
}

export const isUsable = ({ revokedAt, expiresAt }: ApiKey, now: number): boolean =>
  revokedAt === null && (expiresAt === null || now < expiresAt);

/** When the key stops being valid: the time of its revocation or its expiry. Null: never. */
export const endOf = ({ revokedAt, expiresAt }: ApiKey): number | null =>
  revokedAt === null || expiresAt === null ? (revokedAt ?? expiresAt) : Math.min(revokedAt, expiresAt);

export const mayUse = (prefixes: readonly string[], topic: string): boolean =>
  prefixes.some((prefix) => topic.startsWith(prefix));

/** Sorts prefixes, and removes the redundant ones: `a/` covers `a/b`. */
export function minimalPrefixes(prefixes: readonly string[]): readonly string[] {
  const kept: string[] = [];
  for (const one of prefixes.toSorted(compareNames))
    if (kept.length === 0 || !one.startsWith(kept.at(-1)!)) kept.push(one);
  return kept;
}

/** Intersects a prefix with the prefixes of a key: for `mail/`, a key for `mail/eu/` gets `mail/eu/`. */
export const narrowPrefix = (prefixes: readonly string[], asked: string): readonly string[] =>
  mayUse(prefixes, asked) ? [asked] : prefixes.filter((prefix) => prefix.startsWith(asked));

/** The number of hexadecimal digits in a key's id and in its secret (256 bits). */
export const KEY_ID_DIGITS = 12;
export const KEY_SECRET_DIGITS = 64;
const KEY = new RegExp(`^ebb_([0-9a-f]{${KEY_ID_DIGITS}})_[0-9a-f]{${KEY_SECRET_DIGITS}}([0-9a-f]{8})$`);

/**
 * Builds the text of a key: `ebb_ID_SECRET` and a checksum. The checksum lets secret scanners recognise a key offline.
 */
export function formatKey(id: string, secret: string): string {
  const text = `ebb_${id}_${secret}`;
  return text + checksum(text);
}

/** The id in a key's text. Null: the text is not a key. */
export function keyIdOf(text: string): string | null {
  const match = KEY.exec(text);
  return match !== null && checksum(text.slice(0, -8)) === match[2] ? match[1]! : null;
}

/** CRC-32 as in zlib (RFC 1952, section 8), in hex. */
function checksum(text: string): string {
  let crc = 0xffffffff;
  for (let i = 0; i < text.length; i++) {
    crc ^= text.charCodeAt(i);
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  }
  return (~crc >>> 0).toString(16).padStart(8, '0');
}
