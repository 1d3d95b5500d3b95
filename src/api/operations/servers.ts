/** The operations on workers, servers, the history and API keys. */
import { KEY_ID, TOPIC_OR_PREFIX } from '../schemas/common.ts';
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
    summary: 'Show the rates, the backlog, and the waiting and running times of a topic or a prefix, for up to a week',
    description: 'The history covers `*`, the 20 busiest topics, the 20 shortest and busiest prefixes, and as many of yesterday. It survives a restart.',
    http: 'GET /v1/admin/topics/:topic/history', tag: 'admin', roles: OBSERVERS,
    params: [TOPIC_OR_PREFIX], query: S.HistoryQuery, output: S.History, errors: ['topic-invalid'],
    route: 'meta', scope: 'custom', writes: false,
  },
  trends: {
    summary: 'Compare the waiting times, running times and failures of the latest work with those of yesterday',
    http: 'GET /v1/admin/trends', tag: 'admin', roles: OBSERVERS,
    output: S.Trends,
    route: 'meta', scope: 'custom', writes: false,
  },
  recentEvents: {
    summary: 'Count the events of the last minute in the busiest scopes and in the named ones, for the history',
    http: null,
    body: S.ScopesQuery, output: S.RecentEvents,
    route: 'all', scope: 'refuse', writes: false,
  },
  backlogs: {
    summary: 'Count the tasks of several topics and prefixes, for the history',
    http: null,
    body: S.ScopesQuery, output: S.Backlogs,
    route: 'all', scope: 'refuse', writes: false,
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
