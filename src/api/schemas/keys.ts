/** API keys: make, list, revoke. */
import Type from 'typebox';
import { ROLES } from '../../core/api-key.ts';
import { KEY_PAGE, KEY_PREFIXES, KEY_RATE, TOPIC_BYTES } from '../../core/bounds.ts';
import { Nullable, OneOf, Ref, Strict, Time, Within } from './schema.ts';

const Roles = Type.Array(OneOf(ROLES, { examples: ['consume'] }), {
  minItems: 1,
  maxItems: ROLES.length,
  uniqueItems: true,
  description:
    'What its holder may do: `produce` adds tasks, `consume` works on them, `observe` looks at everything, `admin` manages topics.',
  examples: [['consume']],
});
const prefixes = (description: string) =>
  Type.Array(Type.String({ minLength: 1, maxLength: TOPIC_BYTES, examples: ['mail/'] }), {
    minItems: 1,
    maxItems: KEY_PREFIXES,
    description,
    examples: [['mail/']],
  });
const perSecond = Within(KEY_RATE.perSecond, { examples: [100] });
const burst = Within(KEY_RATE.burst, { examples: [200] });

export const KeyBody = Strict(
  {
    name: Type.String({
      minLength: 1,
      description: 'Tells people whose key it is. At most 128 bytes.',
      examples: ['mailer'],
    }),
    description: Type.Optional(
      Type.String({ minLength: 1, description: 'At most 1,024 bytes.', examples: ['mails of the shop'] }),
    ),
    roles: Roles,
    prefixes: Type.Optional(
      prefixes('Limits the key to topics whose names begin with one of these. Default: all topics.'),
    ),
    rate: Type.Optional(
      Strict(
        { perSecond, burst: Type.Optional(burst) },
        {
          description: 'How many requests each server accepts. `burst` defaults to `perSecond`. Default: no limit.',
          examples: [{ perSecond: 100, burst: 200 }],
        },
      ),
    ),
    ttlMs: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: Math.floor(Number.MAX_SAFE_INTEGER / 2),
        description: 'How long the key is valid, in milliseconds. Default: until it is revoked.',
        examples: [2_592_000_000],
      }),
    ),
  },
  { examples: [{ name: 'mailer', roles: ['consume'], prefixes: ['mail/'] }] },
);

const shown = {
  id: Type.String({ description: 'Also part of the key. It is not secret.' }),
  name: Type.String(),
  description: Nullable(Type.String()),
  roles: Roles,
  prefixes: Nullable(prefixes('What the names of its topics begin with. Null: the key is for all topics.')),
  rate: Nullable(
    Strict({ perSecond, burst }, { description: 'How many requests each server accepts. Null: no limit.' }),
  ),
  createdAt: Time(),
  expiresAt: Nullable(Time({ description: 'When the key expires. Null: never.' })),
  revokedAt: Nullable(Time({ description: 'When the key was revoked. Null: it was not.' })),
};
export const ApiKey = Strict(shown, { $id: 'ApiKey' });

export const NewKey = Strict({
  ...shown,
  key: Type.String({ description: 'The key itself. Keep it: the server shows it only here, and does not store it.' }),
});

/** What a caller may do. */
export const Me = Strict({
  requiresKeys: Type.Boolean({ description: 'Whether the server asks for keys. If not, everybody can do everything.' }),
  name: Nullable(Type.String({ description: 'The name of the key.' })),
  roles: Roles,
  prefixes: shown.prefixes,
  expiresAt: shown.expiresAt,
});

export const KeyList = Strict({
  keys: Type.Array(Ref(ApiKey)),
  after: Type.Optional(
    Type.String({ description: 'Send this as `after` to get the next page. Absent on the last page.' }),
  ),
});

export const KeyParams = Type.Object({
  id: Type.String({ description: 'The id of the key, not the key itself.', examples: ['4f0c1d2e3b5a'] }),
});

export const KeysQuery = Strict({
  after: Type.Optional(Type.String({ description: 'The `after` of the previous page.' })),
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: KEY_PAGE,
      description: 'Items on a page at most. Default: 100.',
      examples: [100],
    }),
  ),
});
