/** The schemas of API keys. */
import { ROLES } from '../../core/api-key.ts';
import { KEY_PAGE, KEY_PREFIXES, KEY_RATE, TOPIC_BYTES } from '../../core/bounds.ts';
import { NextPage, pageRequest } from './common.ts';
import { Component, Flag, List, Nullable, OneOf, Optional, Strict, Text, Time, Within } from './schema.ts';

const Roles = List(
  OneOf(ROLES, undefined, { examples: ['consume'] }),
  'What the key allows: `produce` adds tasks, `consume` works on them, `observe` reads everything, `admin` manages topics.',
  { minItems: 1, maxItems: ROLES.length, uniqueItems: true, examples: [['consume']] },
);
const Prefixes = (description: string) =>
  List(Text(undefined, { minLength: 1, maxLength: TOPIC_BYTES, examples: ['mail/'] }), description, {
    minItems: 1,
    maxItems: KEY_PREFIXES,
    examples: [['mail/']],
  });
const perSecond = Within(KEY_RATE.perSecond, undefined, 100);
const burst = Within(KEY_RATE.burst, undefined, 200);

export const KeyInput = Strict(
  {
    name: Text('Tells people whose key it is. At most 128 bytes.', { minLength: 1, examples: ['mailer'] }),
    description: Optional(Text('At most 1,024 bytes.', { minLength: 1, examples: ['mails of the shop'] })),
    roles: Roles,
    prefixes: Optional(
      Prefixes(
        'Limits the key to topics whose names begin with one of these. Each must end with a slash. Default: all topics.',
      ),
    ),
    rate: Optional(
      Strict(
        { perSecond, burst: Optional(burst) },
        'How many requests each server accepts. The calls below /v1/leases/ do not count, so that no task loses its lease. `burst` defaults to `perSecond`. Default: no limit.',
        { examples: [{ perSecond: 100, burst: 200 }] },
      ),
    ),
    ttlMs: Optional(
      Within(
        { min: 1, max: Math.floor(Number.MAX_SAFE_INTEGER / 2) },
        'How long the key is valid, in milliseconds. Default: until it is revoked.',
        2_592_000_000,
      ),
    ),
  },
  undefined,
  { examples: [{ name: 'mailer', roles: ['consume'], prefixes: ['mail/'] }] },
);

const key = {
  id: Text('Also part of the key. It is not secret.'),
  name: Text(),
  description: Nullable(Text()),
  roles: Roles,
  prefixes: Nullable(
    Prefixes('The key works only for topics whose names begin with one of these. Null: for all topics.'),
  ),
  rate: Nullable(Strict({ perSecond, burst }, 'How many requests each server accepts. Null: no limit.')),
  createdAt: Time(),
  expiresAt: Nullable(Time('When the key expires. Null: never.')),
  revokedAt: Nullable(Time('When the key was revoked. Null: it was not.')),
};
export const KeyInfo = Component('ApiKey', Strict(key));

export const NewKey = Strict({
  ...key,
  key: Text('The key itself. Keep it: the server shows it only here, and does not store it.'),
});

export const KeysQuery = Strict(pageRequest('keys', KEY_PAGE, 1024));
export const KeyList = Strict({ keys: List(KeyInfo, 'The oldest keys first.'), after: NextPage });

export const Me = Strict({
  requiresKeys: Flag('Whether the server asks for keys. If not, every caller can do everything.'),
  name: Nullable(Text('The name of the key.')),
  roles: Roles,
  prefixes: key.prefixes,
  expiresAt: key.expiresAt,
});
