import type { Keyring } from '../../api/keys.ts';
import { ApiKey, KeyBody, KeyList, KeyParams, KeysQuery, Me, NewKey } from '../../api/schemas/keys.ts';
import { Ref } from '../../api/schemas/schema.ts';
import { NoQuery } from '../../api/schemas/service.ts';
import { ROLES } from '../../core/api-key.ts';
import { QueueError } from '../../core/errors.ts';
import type { App, RouteContext } from '../app.ts';
import { ANY_ROLE } from '../auth/access.ts';

const tags = ['keys'];
const access = { roles: ['admin'], allTopics: true } as const;

/**
 * Makes, lists and revokes API keys.
 * @param keys null: the server does not require keys
 */
export function keyRoutes(app: App, { log }: RouteContext, keys: Keyring | null): void {
  /** Without keys, the server cannot tell who an operator is. So it does not let anybody make a key for later. */
  const known = (): Keyring => {
    if (keys !== null) return keys;
    throw new QueueError(
      'forbidden',
      'This server does not require keys, and therefore manages none; start it with EBBMARK_REQUIRE_KEYS=on, or use `ebbmark keys` with --store',
    );
  };

  app.get(
    '/v1/me',
    {
      schema: {
        operationId: 'getMe',
        summary: 'Tell what the caller may do',
        tags,
        querystring: NoQuery,
        response: { 200: Me },
      },
      config: { access: ANY_ROLE },
    },
    async ({ caller: { key } }) => ({
      requiresKeys: keys !== null,
      name: key?.name ?? null,
      roles: key?.roles ?? ROLES,
      prefixes: key?.prefixes ?? null,
      expiresAt: key?.expiresAt ?? null,
    }),
  );

  app.post(
    '/v1/admin/keys',
    {
      schema: {
        operationId: 'createKey',
        summary: 'Make an API key; the answer is the only place that shows it',
        tags,
        querystring: NoQuery,
        body: KeyBody,
        response: { 201: NewKey },
      },
      config: { access, docs: { codes: ['topic-invalid', 'too-many-keys', 'outcome-unknown'] } },
    },
    async (request, reply) => {
      const made = await known().createKey(request.body);
      log?.info({ key: made.id, name: made.name, by: request.caller.key?.id }, 'made an API key');
      reply.code(201).header('cache-control', 'no-store');
      return made;
    },
  );

  app.get(
    '/v1/admin/keys',
    {
      schema: {
        operationId: 'listKeys',
        summary: 'List API keys, including those that expired or were revoked within the last month',
        tags,
        querystring: KeysQuery,
        response: { 200: KeyList },
      },
      config: { access, docs: { codes: ['key-not-found'] } },
    },
    (request) => known().listKeys(request.query),
  );

  app.delete(
    '/v1/admin/keys/:id',
    {
      schema: {
        operationId: 'revokeKey',
        summary: 'Revoke an API key; other servers follow within five seconds',
        tags,
        params: KeyParams,
        querystring: NoQuery,
        response: { 200: Ref(ApiKey) },
      },
      config: { access, docs: { codes: ['key-not-found', 'outcome-unknown'] } },
    },
    async (request) => {
      const revoked = await known().revokeKey(request.params.id);
      log?.info({ key: revoked.id, name: revoked.name, by: request.caller.key?.id }, 'revoked an API key');
      return revoked;
    },
  );
}
