/** Unique secrets for tests, and a search for them in plain or encoded form. */

/** The inputs into which the tests plant a secret. */
const PLACES = [
  'authorization',
  'cookie',
  'header',
  'idempotencyKey',
  'query',
  'payload',
  'metadata',
  'messageId',
  'result',
  'reason',
  'progress',
  'schedule',
  'misshapen',
  'pathPart',
  'url',
  'cassandraPassword',
  'passphrase',
  'peerSecret',
  'bug',
] as const;
export type Place = (typeof PLACES)[number];

export const secrets = Object.fromEntries(
  PLACES.map((place) => [place, `canary${place}${Math.random().toString(36).slice(2, 10)}`]),
) as Readonly<Record<Place, string>>;

/** Returns the stable part of a text's Base64 encoding, for each of the three possible byte offsets. */
const encodedForms = (text: string): readonly string[] =>
  [0, 1, 2].map((before) => {
    const base64 = Buffer.from('\0'.repeat(before) + text).toString('base64url');
    return base64.slice(before === 0 ? 0 : before + 1, Math.floor(((before + text.length) * 4) / 3) - 1);
  });

/** Returns the secrets that occur in a text. `more` adds further secrets, such as an API key. */
export function secretsIn(text: string, more: Readonly<Record<string, string>> = {}): readonly string[] {
  const normal = text.replaceAll('+', '-').replaceAll('/', '_');
  return Object.entries({ ...secrets, ...more })
    .filter(
      ([, secret]) =>
        text.includes(secret) ||
        text.includes(Buffer.from(secret).toString('hex')) ||
        encodedForms(secret).some((form) => normal.includes(form)),
    )
    .map(([name]) => name);
}
