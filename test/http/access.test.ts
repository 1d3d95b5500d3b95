/** Calls every route with every kind of key. The table below must list exactly the routes of the OpenAPI document. */
import { randomBytes } from 'node:crypto';
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { NewKey } from '../../src/api/keys.ts';
import { formatKey, ROLES, type Role } from '../../src/core/api-key.ts';
import type { PeerAnswers } from '../../src/core/wire.ts';
import { createServer } from '../../src/http/server.ts';
import { leasesOf } from '../support/queue.ts';
import {
  type Answer,
  bearer,
  eventually,
  expectProblem,
  rawPost,
  sendRaw,
  serverForFile,
  serverForTest,
  tasksPath,
} from './support/server.ts';

interface Call {
  readonly path: string;
  readonly body?: object;
}

/** The status and the body of an answer. */
type Expected = readonly [status: number, body: object];

/**
 * A route that needs a key: the roles that may call it, the status of a valid call, the answer to a key for other topics,
 * and the body of a valid call.
 */
type Keyed = readonly [
  route: string,
  roles: readonly Role[],
  right: number,
  outside: Expected,
  body?: object | ((topic: string) => object | Promise<object>),
];

const ADMIN = ['admin'] as const;
const OBSERVE = ['observe', 'admin'] as const;
const PRODUCE_OR_ADMIN = ['produce', 'admin'] as const;
const NOT_CONSUME = ['produce', 'observe', 'admin'] as const;
const FORBIDDEN = [
  403,
  { code: 'forbidden', detail: expect.stringContaining('whose names begin with "other/"') },
] as const;
const NO_TOPIC = [404, { code: 'topic-not-found' }] as const;
const NO_TASK = [404, { code: 'task-not-found' }] as const;
const NO_LEASE = [200, { ack: [{ ok: false, code: 'lease-invalid' }] }] as const;
/** The answer of the routes that need a key for all topics. */
const NOT_FOR_SOME = [403, { code: 'forbidden', detail: expect.stringContaining('for all topics') }] as const;

const server = await serverForFile({ needsKeys: true });
const keys = new Map<string, NewKey>();
let made = 0;

const PATTERN = '0 0 1 1 *';
const scheduleFor = (topic: string) => ({ topic, pattern: PATTERN, payload: 2 });
const taskFor = (topic: string) => ({ tasks: [{ topic, payload: 1 }] });
const ackFor = async (topic: string) => ({
  ack: leasesOf(await server.queue.lease({ topics: [topic], leaseMs: 600_000 })),
});
const watchFor = async (topic: string) => ({ leaseIds: (await ackFor(topic)).ack.map(({ leaseId }) => leaseId) });
/** The back-off outlasts the tests: a task that became ready by itself would change a later snapshot. */
const afterLease = async (topic: string) => {
  await server.queue.configure(topic, { backoffMs: 86_400_000, maxBackoffMs: 86_400_000 });
  await ackFor(topic);
  return {};
};

const KEYED: Readonly<Record<string, Keyed>> = {
  enqueue: ['POST /v1/topics/{topic}/tasks', ['produce'], 201, FORBIDDEN, { tasks: [{ payload: 1 }] }],
  enqueueMany: ['POST /v1/tasks', ['produce'], 200, [200, { tasks: [{ id: null, code: 'forbidden' }] }], taskFor],
  tasks: ['GET /v1/topics/{topic}/tasks', ROLES, 200, NO_TOPIC],
  task: ['GET /v1/topics/{topic}/tasks/{id}', ROLES, 200, NO_TASK],
  cancel: ['DELETE /v1/topics/{topic}/tasks/{id}', PRODUCE_OR_ADMIN, 200, FORBIDDEN],
  endAttempt: ['POST /v1/topics/{topic}/tasks/{id}/end-attempt', ADMIN, 200, FORBIDDEN, afterLease],
  reschedule: ['PATCH /v1/topics/{topic}/tasks/{id}', PRODUCE_OR_ADMIN, 200, FORBIDDEN, { priority: 9 }],
  lease: ['POST /v1/leases', ['consume'], 200, FORBIDDEN, (topic) => ({ topics: [topic], leaseMs: 600_000 })],
  settle: ['POST /v1/leases/settle', ['consume'], 200, NO_LEASE, ackFor],
  watchLeases: ['POST /v1/leases/watch', ['consume'], 200, [200, { ended: [{ cause: 'lease-lost' }] }], watchFor],
  // A valid call is answered only when the server stops. test/client/presence.test.ts makes such calls.
  presence: ['POST /v1/leases/presence', ['consume'], 400, [400, { code: 'invalid-input' }], {}],
  topics: ['GET /v1/topics', ROLES, 200, [200, { topics: [] }]],
  topic: ['GET /v1/topics/{topic}', ROLES, 200, NO_TOPIC],
  configure: ['PUT /v1/topics/{topic}', ADMIN, 200, FORBIDDEN, { maxAttempts: 3 }],
  purge: ['DELETE /v1/topics/{topic}', ADMIN, 204, FORBIDDEN],
  schedules: ['GET /v1/schedules', NOT_CONSUME, 200, [200, { schedules: [] }]],
  schedule: ['GET /v1/schedules/{name}', NOT_CONSUME, 200, [404, { code: 'schedule-not-found' }]],
  setSchedule: ['PUT /v1/schedules/{name}', ['produce'], 200, FORBIDDEN, scheduleFor],
  deleteSchedule: ['DELETE /v1/schedules/{name}', PRODUCE_OR_ADMIN, 204, FORBIDDEN],
  cursors: ['GET /v1/admin/topics/{topic}/cursors', OBSERVE, 200, NO_TOPIC],
  why: ['GET /v1/admin/topics/{topic}/why', OBSERVE, 200, NO_TOPIC],
  pause: ['POST /v1/admin/topics/{topic}/pause', ADMIN, 200, FORBIDDEN, {}],
  resume: ['POST /v1/admin/topics/{topic}/resume', ADMIN, 200, FORBIDDEN, {}],
  cancelTasks: ['POST /v1/admin/topics/{topic}/cancel', ADMIN, 200, FORBIDDEN, { ids: ['x'] }],
  redrive: ['POST /v1/admin/topics/{topic}/redrive', ADMIN, 200, FORBIDDEN, {}],
  topTopics: ['GET /v1/admin/topics', OBSERVE, 200, [200, { count: 0, topics: [], prefixes: [] }]],
  deadLetterSummary: ['GET /v1/admin/dead-letters', OBSERVE, 200, [200, { dead: 0, read: 0, groups: [] }]],
  workers: ['GET /v1/admin/workers', OBSERVE, 200, NOT_FOR_SOME],
  servers: ['GET /v1/admin/servers', OBSERVE, 200, NOT_FOR_SOME],
  history: ['GET /v1/admin/topics/{topic}/history', OBSERVE, 200, FORBIDDEN],
  trends: ['GET /v1/admin/trends', OBSERVE, 200, [200, { trends: [] }]],
  inspect: ['GET /v1/admin/topics/{topic}', OBSERVE, 200, NO_TOPIC],
  search: ['GET /v1/admin/search', OBSERVE, 200, [200, { activeTopics: 0 }]],
  findTasks: ['GET /v1/admin/tasks', OBSERVE, 200, [200, { tasks: [], matchingTopics: 0 }]],
  scanTasks: ['GET /v1/admin/tasks/scan', OBSERVE, 200, [200, { tasks: [], searchedTasks: 0 }]],
  overview: ['GET /v1/admin/overview', OBSERVE, 200, [200, { count: 0, counts: { ready: 0 } }]],
  discardDeadLetters: ['POST /v1/admin/dead-letters/discard', ADMIN, 200, [200, { discarded: 0 }], { reason: '' }],
  me: ['GET /v1/me', ROLES, 200, [200, { requiresKeys: true, name: 'test', prefixes: ['other/'] }]],
  createKey: ['POST /v1/admin/keys', ADMIN, 201, NOT_FOR_SOME, { name: 'made', roles: ['consume'] }],
  listKeys: ['GET /v1/admin/keys', ADMIN, 200, NOT_FOR_SOME],
  revokeKey: ['DELETE /v1/admin/keys/{id}', ADMIN, 200, NOT_FOR_SOME],
  backup: ['GET /v1/admin/backup', ADMIN, 200, NOT_FOR_SOME],
  metrics: ['GET /metrics', OBSERVE, 200, NOT_FOR_SOME],
  status: ['GET /status', OBSERVE, 200, NOT_FOR_SOME],
};

const OPEN: Readonly<Record<string, string>> = { health: '/healthz', ready: '/readyz', errors: '/docs/errors' };

/** Creates a topic below `mine/` with a task, and the schedule or the key that the route needs. Returns a valid call. */
async function prepareCall([route, , , , body]: Keyed): Promise<Call> {
  const topic = `mine/${made++}`;
  const task = await server.queue.enqueue(topic, { payload: 1 });
  if (route.includes('/schedules')) await server.queue.setSchedule(topic, { topic, pattern: PATTERN, payload: 1 });
  const { id } = route.includes('/keys/') ? await server.newKey() : task;
  const path = route.split(' ')[1]!.replace(/\{\w+\}/g, (name) => encodeURIComponent(name === '{id}' ? id! : topic));
  return { path, body: typeof body === 'function' ? await body(topic) : body };
}

interface Operation {
  readonly method: string;
  readonly path: string;
  readonly operationId: string;
  readonly security?: readonly object[];
  readonly responses: Readonly<Record<string, unknown>>;
}

const { paths } = (await server.get('/docs/json')).json as { paths: Record<string, Record<string, Operation>> };
const operations = Object.entries(paths).flatMap(([path, methods]) =>
  Object.entries(methods).map(([method, operation]) => ({ ...operation, path, method: method.toUpperCase() })),
);

const send = (method: string, { path, body }: Call, key: string | null): Promise<Answer> =>
  server.call(method, path, { body, ...(key !== null && { headers: bearer(key) }) });

beforeAll(async () => {
  for (const role of ROLES) {
    keys.set(`${role} for all`, await server.newKey({ roles: [role] }));
    keys.set(`${role} inside`, await server.newKey({ roles: [role], prefixes: ['mine/', 'also/'] }));
    keys.set(`${role} outside`, await server.newKey({ roles: [role], prefixes: ['other/'] }));
  }
  keys.set('revoked', await server.newKey());
  await server.queue.keys.revokeKey(keys.get('revoked')!.id);
  keys.set('expired', await server.newKey({ ttlMs: 1 }));
  await eventually(() => Date.now() > keys.get('expired')!.expiresAt!);
});

const keyOf = (name: string): string => keys.get(name)!.key;

/** Missing, malformed and invalid keys. */
const notGood = (): Readonly<Record<string, string | null>> => {
  const good = keyOf('admin for all');
  const { id } = keys.get('admin for all')!;
  return {
    'no key': null,
    'no key at all': 'secret',
    'an unknown key': formatKey(randomBytes(6).toString('hex'), randomBytes(32).toString('hex')),
    'the id of a good key with another secret': formatKey(id, randomBytes(32).toString('hex')),
    'a good key, mistyped': good.slice(0, -1) + (good.endsWith('0') ? '1' : '0'),
    'a revoked key': keyOf('revoked'),
    'an expired key': keyOf('expired'),
  };
};

it('the tables list exactly the operations of the OpenAPI document, with their methods and paths', () => {
  expect(
    Object.fromEntries(operations.map(({ operationId, method, path }) => [operationId, `${method} ${path}`])),
  ).toEqual(
    Object.fromEntries([
      ...Object.entries(KEYED).map(([name, [route]]) => [name, route]),
      ...Object.entries(OPEN).map(([name, path]) => [name, `GET ${path}`]),
    ]),
  );
});

describe.each(operations)('$operationId', ({ method, operationId, security, responses }) => {
  const path = OPEN[operationId];
  if (path !== undefined) {
    it('is open', async () => {
      expect(security).toEqual([]);
      for (const key of [null, 'nonsense', keyOf('revoked'), keyOf('consume outside')]) {
        expect((await send(method, { path }, key)).status).toBe(200);
      }
    });
    return;
  }
  if (!(operationId in KEYED)) throw new Error(`add the operation ${operationId} to the table KEYED in this file`);
  const [, roles, right, outside] = KEYED[operationId]!;
  const allTopics = outside === NOT_FOR_SOME;
  const call = () => prepareCall(KEYED[operationId]!);

  it('says in the document that it needs a key', () => {
    expect(security).toEqual([{ key: [] }]);
    for (const status of ['401', '403', '429']) expect(Object.keys(responses)).toContain(status);
  });

  it('refuses each invalid key with the same answer, and changes nothing', async () => {
    const request = await call();
    const before = await snapshot();
    const answers = await Promise.all(
      Object.entries(notGood()).map(async ([kind, key]) => [kind, await send(method, request, key)] as const),
    );
    const [, first] = answers[0]!;
    for (const [kind, answer] of answers) {
      expectProblem(answer, 401, 'unauthenticated');
      expect(answer.headers['www-authenticate'], kind).toBe('Bearer realm="ebbmark"');
      expect({ ...answer.headers, date: '' }, kind).toEqual({ ...first.headers, date: '' });
      expect(answer.text, kind).toBe(first.text);
    }
    expect(await snapshot()).toEqual(before);
  });

  it.each(ROLES.filter((role) => !roles.includes(role)))('refuses a key with the role %s', async (role) => {
    const request = await call();
    for (const kind of ['for all', 'inside', 'outside']) {
      const answer = await send(method, request, keyOf(`${role} ${kind}`));
      expectProblem(answer, 403, 'forbidden');
      expect(answer.json.detail).toContain(`this key has ${role}`);
    }
  });

  it.each([...roles])(
    'answers a key with the role %s for other topics as if the topic were not there',
    async (role) => {
      const answer = await send(method, await call(), keyOf(`${role} outside`));
      expect({ status: answer.status, body: answer.json }).toMatchObject({ status: outside[0], body: outside[1] });
    },
  );

  it.each([...roles])('answers a key with the role %s for its topic', async (role) => {
    const kinds = allTopics ? ['for all'] : ['for all', 'inside'];
    for (const kind of kinds) {
      const answer = await send(method, await call(), keyOf(`${role} ${kind}`));
      expect(answer.status, answer.text).toBe(right);
    }
    if (allTopics) expectProblem(await send(method, await call(), keyOf(`${role} inside`)), 403, 'forbidden');
  });
});

/** A snapshot of the state that a call could change. */
const snapshot = async () => ({
  counts: { ...server.queue.status(), waiting: 0, oldestReadyMs: 0, space: null, scannedRows: 0 },
  keys: await server.queue.keys.listKeys({ limit: 1000 }),
  schedules: await server.queue.schedules({ limit: 1000 }),
});

const PEERS: PeerAnswers = {
  present: [],
  knows: (secret) => secret === 'theirs',
  answer: async () => ({ body: new Uint8Array(), unsent: () => {} }),
};

/** Starts a server that requires keys and has the peer route. */
async function serverWithPeers() {
  const { queue, newKey } = await serverForTest({ needsKeys: true });
  const second = await createServer(queue, { keys: queue.keys, peers: PEERS });
  onTestFinished(() => second.stop(0));
  const url = await second.listen('127.0.0.1', 0);
  return { url, port: Number(new URL(url).port), newKey, budgets: second.budgets };
}

describe('access control', () => {
  it('HEAD needs what GET needs', async () => {
    expect((await server.call('HEAD', '/v1/topics')).status).toBe(401);
    expect((await send('HEAD', { path: '/v1/topics' }, keyOf('produce inside'))).status).toBe(200);
  });

  it('the peer route needs the server secret, and accepts no API key', async () => {
    const { url, port, newKey } = await serverWithPeers();
    const { key } = await newKey();
    for (const authorization of ['', `Bearer ${key}`]) {
      const answer = await fetch(`${url}/internal/peers/look`, { method: 'POST', headers: { authorization } });
      expect(answer.status).toBe(401);
    }
    // The server also refuses before it reads the body, and whatever name the caller has for it.
    const head = 'POST /internal/peers/look HTTP/1.1\r\nHost: b.example\r\nContent-Type: application/json\r\n';
    const raw = await sendRaw(port, `${head}Content-Length: 1000\r\n\r\n`);
    await raw.until(/^HTTP\/1\.1 401 /);
  });

  it('a route that does not declare who can call it keeps the server from starting', async () => {
    const { app, stop } = await createServer(server.queue);
    expect(() => app.get('/v1/new', async () => ({}))).toThrow(
      'GET /v1/new does not declare who can call it; set config.access',
    );
    await stop(0);
  });

  it('an unknown path gets 404 without a key', async () => {
    expectProblem(await server.get('/v1/nothing'), 404, 'not-found');
    expectProblem(await server.call('POST', '/healthz'), 405, 'method-not-allowed');
    // The server answers without waiting for the body.
    const raw = await sendRaw(
      server.port,
      'POST /v1/nothing HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n',
    );
    await raw.until(/^HTTP\/1\.1 404 [\s\S]*"code":"not-found"/);
  });

  it('a call without a key is refused before its body is read', async () => {
    const answer = await server.call('POST', tasksPath('mine/x'), { raw: '{', headers: { 'content-type': 'text/x' } });
    expectProblem(answer, 401, 'unauthenticated');
  });

  it('a caller without a key cannot reserve memory by announcing a body', async () => {
    const { port, budgets } = await serverWithPeers();
    for (const [path, status] of [
      ['/nothing', 404],
      ['/healthz', 405],
      ['/v1/topics/mine', 405],
      ['/docs', 405],
      ['/v1/leases', 401],
      ['/internal/peers/look', 401],
    ] as const) {
      const raw = await sendRaw(port, rawPost(path, '[', 8_000_000));
      expect(await raw.until(/"code":"[^"]+"/)).toMatch(new RegExp(`^HTTP/1\\.1 ${status} `));
      await eventually(() => budgets.usage().memory.rest.now === 0);
      raw.socket.destroy();
    }
  });

  it('the scheme may be written in any case, with blanks behind it', async () => {
    for (const authorization of [`bearer ${keyOf('admin for all')}`, `BEARER   ${keyOf('admin for all')} `]) {
      expect((await server.call('GET', '/v1/topics', { headers: { authorization } })).status).toBe(200);
    }
    for (const authorization of [keyOf('admin for all'), `Basic ${keyOf('admin for all')}`, 'Bearer', 'Bearer ']) {
      expect((await server.call('GET', '/v1/topics', { headers: { authorization } })).status).toBe(401);
    }
  });

  it('a server that requires no keys creates none', async () => {
    const open = await serverForTest();
    expectProblem(await open.post('/v1/admin/keys', { name: 'x', roles: ['admin'] }), 403, 'forbidden');
    expect((await open.get('/v1/topics')).status).toBe(200);
    const { paths } = (await open.get('/docs/json')).json;
    expect(paths['/v1/topics'].get.security).toEqual([{ key: [] }, {}]);
  });
});
