/** The operations on workers, servers and API keys. */
import { KEY_ID } from '../schemas/common.ts';
import * as S from '../schemas/index.ts';
import { ANY_ROLE, OBSERVERS, type Operation } from './operation.ts';

// biome-ignore format: one line for each group of columns
export const SERVER_OPERATIONS = {
  workers: {
    summary: 'List the workers, and the oldest leases',
    http: 'GET /v1/admin/workers', tag: 'admin', roles: OBSERVERS,
    output: S.WorkerList,
    route: 'all', scope: 'refuse', writes: false,
  },
  servers: {
    summary: 'List the servers of this store, with their shards and counters',
    http: 'GET /v1/admin/servers', tag: 'admin', roles: OBSERVERS,
    output: S.Servers,
    route: 'server', scope: 'refuse', writes: false,
  },
  history: {
    summary: 'Show how the counts of all servers have changed since this one started, for up to three days',
    http: 'GET /v1/admin/history', tag: 'admin', roles: OBSERVERS,
    query: S.HistoryQuery, output: S.Recording,
    route: 'server', scope: 'refuse', writes: false,
  },
  me: {
    summary: 'Tell what the caller may do',
    http: 'GET /v1/me', tag: 'keys', roles: ANY_ROLE,
    output: S.Me,
    route: 'server', scope: 'custom', writes: false,
  },
  createKey: {
    summary: 'Create an API key; only this answer shows it',
    http: 'POST /v1/admin/keys', tag: 'keys', roles: ['admin'], status: 201,
    body: S.KeyInput, output: S.NewKey, errors: ['topic-invalid', 'too-many-keys', 'outcome-unknown'],
    route: 'server', scope: 'refuse', writes: true, repeatable: false,
  },
  listKeys: {
    summary: 'List API keys, including those that expired or were revoked within the last month',
    http: 'GET /v1/admin/keys', tag: 'keys', roles: ['admin'],
    query: S.KeysQuery, output: S.KeyList, errors: ['key-not-found'],
    route: 'server', scope: 'refuse', writes: false,
  },
  revokeKey: {
    summary: 'Revoke an API key; other servers follow within five seconds',
    http: 'DELETE /v1/admin/keys/:id', tag: 'keys', roles: ['admin'],
    params: [KEY_ID], output: S.KeyInfo, errors: ['key-not-found', 'outcome-unknown'],
    route: 'server', scope: 'refuse', writes: true, repeatable: true,
  },
} as const satisfies Record<string, Operation>;
