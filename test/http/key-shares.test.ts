/** One API key cannot hold a whole budget, and the server releases everything that a call or a revoked key held (Q10). */
import { EventEmitter, once } from 'node:events';
import { createGunzip, type Gunzip, gzipSync } from 'node:zlib';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { LeasedTask } from '../../src/api/queue.ts';
import { KEY_TIME } from '../../src/core/bounds.ts';
import { UNWANTED } from '../../src/core/errors.ts';
import { Admission } from '../../src/http/overload/admission.ts';
import { KeyScheduler } from '../../src/http/overload/key-scheduler.ts';
import { times } from '../support/times.ts';
import {
  bearer,
  connectRaw,
  eventually,
  rawHead,
  sendRaw,
  serverForTest,
  type TestServerOptions,
} from './support/server.ts';

const rawRequest = (line: string, key: string, body: string, ...more: string[]): string =>
  rawHead(line, `Authorization: Bearer ${key}`, ...more, `Content-Length: ${body.length}`) + body;

async function start(options: TestServerOptions) {
  const server = await serverForTest({ needsKeys: true, ...options });
  const tenant = async (prefix: string) => {
    const { id, key } = await server.newKey({ prefixes: [prefix] });
    const call = (path: string, body: object) => server.post(path, body, bearer(key));
    const stay = async (worker: string, returnAfterMs = 60_000, padding = '') => {
      const body = `{${padding}"worker":"${worker}","returnAfterMs":${returnAfterMs}}`;
      const raw = await sendRaw(server.port, rawRequest('POST /v1/leases/presence', key, body));
      await raw.until(/^HTTP/);
      return raw;
    };
    return { id, headers: bearer(key), call, stay };
  };
  return { ...server, evil: await tenant('evil/'), good: await tenant('good/') };
}

it('a presence call releases its memory', async () => {
  const { server, evil } = await start({});
  (await evil.stay('w')).socket.destroy();
  await eventually(() => server.budgets.usage().memory.rest.now === 0);
});

it("a worker of the same name in another tenant does not keep a dead worker's leases", async () => {
  const { queue, evil, good } = await start({});
  await queue.enqueue('good/t', [{ payload: 1 }]);
  expect((await good.call('/v1/leases', { worker: 'w', leaseMs: 3_600_000 })).json.tasks).toHaveLength(1);
  await evil.stay('w');
  (await good.stay('w', 200)).socket.destroy();
  await eventually(() => queue.status().leased === 0);
});

it('a tenant cannot stand in for a dead worker that all tenants share', async () => {
  const { queue, evil, port, newKey } = await start({});
  await queue.enqueue('good/t', [{ payload: 1 }]);
  expect(await queue.lease({ worker: 'w', leaseMs: 3_600_000 })).toHaveLength(1);
  await evil.stay('w');
  const body = '{"worker":"w","returnAfterMs":200}';
  const shared = await sendRaw(port, rawRequest('POST /v1/leases/presence', (await newKey({})).key, body));
  await shared.until(/^HTTP/);
  shared.socket.destroy();
  await eventually(() => queue.status().leased === 0);
});

it('large enqueues of a key reach the store one at a time while another tenant is active', async () => {
  const { queue, evil, good } = await start({});
  const enqueue = queue.enqueueMany.bind(queue);
  let [running, most] = [0, 0];
  // Each enqueue lasts until a call of the other tenant has passed, as it would on a slow store.
  queue.enqueueMany = async (...args) => {
    most = Math.max(most, ++running);
    await good.call('/v1/leases', {});
    return enqueue(...args).finally(() => running--);
  };
  await good.call('/v1/leases', {});
  const tasks = [{ topic: 'evil/t', payload: 'x'.repeat(KEY_TIME.windowBytes) }];
  const answers = await Promise.all([1, 2, 3, 4].map(() => evil.call('/v1/tasks', { tasks })));
  expect([answers.map(({ status }) => status), most]).toEqual([[200, 200, 200, 200], 1]);
});

it.each([
  ['small', 1, 5],
  ['large', 5, 1],
])('%s settlements of a key fill its window too', async (_, items, expected) => {
  const { queue, evil, good } = await start({});
  await queue.enqueue('evil/t', { payload: 1 });
  const [{ leaseId }] = (await queue.lease({})) as [LeasedTask];
  const settle = queue.settle.bind(queue);
  let [running, most] = [0, 0];
  const isFull = Promise.withResolvers<void>();
  // No settlement ends before the window is full, and a call of the other tenant has passed.
  queue.settle = async (...args) => {
    most = Math.max(most, ++running);
    if (running === expected) isFull.resolve();
    await isFull.promise;
    await good.call('/v1/leases', {});
    return settle(...args).finally(() => running--);
  };
  await good.call('/v1/leases', {});
  const progress = Array(items).fill({ leaseId, position: 'x'.repeat(60_000) });
  const answers = await Promise.all(times(7, () => evil.call('/v1/leases/settle', { progress })));
  expect([answers.every(({ status }) => status === 200), most]).toEqual([true, expected]);
});

it("a body counts against its key's share with its parsed size", async () => {
  const { server, queue, evil } = await start({ budgets: { memoryBytes: 8_000_000 } });
  const events = new EventEmitter();
  queue.enqueueMany = async () => {
    events.emit('begun');
    await once(events, 'end');
    return [];
  };
  // The text has 90 KB.
  const enqueue = () => evil.call('/v1/tasks', { tasks: [{ topic: 'evil/t', payload: Array(30_000).fill({}) }] });
  const first = enqueue();
  await once(events, 'begun');
  expect((await enqueue()).json).toMatchObject({ code: 'busy', detail: expect.stringContaining('its share') });
  events.emit('end');
  await first;
  await eventually(() => server.budgets.usage().memory.input.now === 0);
});

it('a key holds half of the leases, and loses them when it is revoked', async () => {
  const { queue, evil, good } = await start({ budgets: { tasks: 10 } });
  await queue.enqueue('evil/t', Array(20).fill({ payload: 1 }));
  const lease = () => evil.call('/v1/leases', { max: 20, leaseMs: 3_600_000 });
  expect((await lease()).json.tasks).toHaveLength(5);
  expect((await lease()).json).toMatchObject({ code: 'busy', detail: expect.stringContaining('its share') });
  expect((await good.call('/v1/topics/good%2Ft/tasks', { tasks: [{ payload: 1 }] })).status).toBe(201);
  expect((await good.call('/v1/leases', {})).json.tasks).toHaveLength(1);
  await queue.keys.revokeKey(evil.id);
  await eventually(() => queue.status().leased === 1);
});

it('a key holds half of the connections; a full server answers probes and other keys', async () => {
  const { queue, port, get, evil, good } = await start({ budgets: { connections: 4 } });
  const held = [await evil.stay('a'), await evil.stay('b')];
  expect(await (await evil.stay('c')).closed).toContain('its share of the connections');
  await Promise.all([connectRaw(port), connectRaw(port)]);
  expect((await get('/healthz')).status).toBe(200);
  expect((await good.call('/v1/leases', {})).status).toBe(200);
  await queue.keys.revokeKey(evil.id);
  await Promise.all(held.map(({ closed }) => closed));
});

it('a key at its share of the connections can settle, and replaces only its own idle connections', async () => {
  const { port, newKey } = await start({ budgets: { connections: 3 } });
  const [{ key }, other] = [await newKey({ prefixes: ['own/'] }), await newKey({ prefixes: ['other/'] })];
  const call = async (path: string, key: string, body = '{}') => {
    const raw = await sendRaw(port, rawRequest(`POST ${path}`, key, body));
    return { raw, isServed: /^HTTP\/1\.1 200 /.test(await raw.until(/\r\n/)) };
  };
  const [foreign, idle] = [await call('/v1/leases', other.key), await call('/v1/leases', key)];
  await expect.poll(async () => (await call('/v1/leases', key)).isServed, { timeout: 20_000 }).toBe(true);
  await idle.raw.closed;
  await expect
    .poll(async () => (await call('/v1/leases/presence', key, '{"worker":"w","returnAfterMs":60000}')).isServed, {
      timeout: 20_000,
    })
    .toBe(true);
  const settled = await call('/v1/leases/settle', key, '{"ack":[{"leaseId":"unknown"}]}');
  expect(await settled.raw.closed).toMatch(/^HTTP\/1\.1 200 /);
  expect(foreign.raw.socket.destroyed).toBe(false);
});

/** Sends 64 calls that hang until `finish`, and closes the connection of each. */
async function abandonCalls(line: string, operation: string, prefixes?: readonly string[]) {
  const { server, queue, port, call, newKey, good } = await start({});
  const [{ key }, finished] = [await newKey({ ...(prefixes && { prefixes }) }), Promise.withResolvers<void>()];
  const hanging = vi.fn(() => finished.promise);
  Object.assign(queue, { [operation]: hanging });
  const handled = vi.spyOn(Admission.prototype, 'work');
  onTestFinished(() => handled.mockRestore());
  for (let count = 0; count < 64; count++) {
    const { socket } = await sendRaw(
      port,
      `${line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${key}\r\n\r\n`,
    );
    await eventually(() => handled.mock.calls.length > count);
    socket.destroy();
  }
  await eventually(() => server.budgets.usage().connections.now === 0);
  expect((await call('GET', '/v1/topics', { headers: good.headers })).status).toBe(200);
  return { hanging, finish: finished.resolve, listTopics: () => call('GET', '/v1/topics', { headers: bearer(key) }) };
}

it('a key cannot pile up calls by closing their connections', async () => {
  const { finish, listTopics } = await abandonCalls('GET /v1/topics/t', 'topic');
  expect((await listTopics()).json).toMatchObject({ code: 'busy' });
  finish();
  await eventually(async () => (await listTopics()).status === 200);
});

it.each([
  ['DELETE /v1/topics/t%2F1', 'purge', 16],
  ['GET /v1/topics/t%2F1', 'topic', 32],
  ['GET /v1/topics/t%2F1/tasks', 'tasks', 32],
  ['GET /v1/topics/t%2F1/tasks?messageId=m', 'taskByMessageId', 32],
])('%s waits for a slot of its key only until its client disconnects', async (line, operation, slots) => {
  const { hanging, finish, listTopics } = await abandonCalls(line, operation, ['t/']);
  expect((await listTopics()).status).toBe(200);
  finish();
  await listTopics();
  expect(hanging).toHaveBeenCalledTimes(slots);
});

it('a lease of a tenant has fewer tasks while another tenant is active', async () => {
  const { queue, evil, good } = await start({});
  await queue.enqueue('evil/t', new Array(1_000).fill({ payload: 1 }));
  expect((await evil.call('/v1/leases', { max: 500 })).json.tasks).toHaveLength(500);
  await good.call('/v1/leases', {});
  expect((await evil.call('/v1/leases', { max: 500 })).json.tasks).toHaveLength(KEY_TIME.leaseTasks);
});

it('one open request cannot hold a whole pool of memory, however large its body seems when parsed', async () => {
  const { evil, good } = await start({ budgets: { memoryBytes: 8 * 1024 * 1024 } });
  await evil.stay('w', 60_000, `"worker":"${'['.repeat(100_000)}",`);
  expect((await good.call('/v1/leases', {})).status).toBe(200);
});

it('a call fails if its key is revoked before its body is complete', async () => {
  const { port, newKey, call } = await start({});
  const [{ id, key }, raw] = [await newKey({}), await connectRaw(port)];
  const body = '{"name":"new","roles":["admin"]}';
  raw.socket.write(rawRequest('POST /v1/admin/keys', key, body, 'Expect: 100-continue').slice(0, -1));
  await raw.until(/100 Continue/);
  await call('DELETE', `/v1/admin/keys/${id}`, { headers: bearer(key) });
  raw.socket.write('}');
  expect(await raw.until(/HTTP\/1.1 [2-5]/)).toContain('HTTP/1.1 401');
  raw.socket.destroy();
});

it("unread answers of medium size stay within their key's share", async () => {
  const { server, port, queue, newKey } = await start({ budgets: { memoryBytes: 4_000_000 } });
  const [{ key }, raw] = [await newKey({ prefixes: ['a/'] }), await connectRaw(port)];
  const { id } = await queue.enqueue('a/t', { payload: 'x'.repeat(100_000) });
  const [info, allBegun] = [await queue.task('a/t', id!), Promise.withResolvers<void>()];
  let begun = 0;
  const reschedule = async () => {
    if (++begun === 12) allBegun.resolve();
    return allBegun.promise.then(() => info);
  };
  Object.assign(queue, { reschedule });
  raw.socket.write(rawRequest('POST /v1/leases', key, '{"topics":["a/none"],"waitMs":60000}'));
  raw.socket.write(rawRequest(`PATCH /v1/topics/a%2Ft/tasks/${id}`, key, '{"priority":5}').repeat(12));
  await eventually(() => server.budgets.usage().memory.rest.now > 200_000);
  expect(server.budgets.usage().memory.rest.now).toBeLessThan(500_000);
  raw.socket.destroy();
});

it('admits a request whose estimate exceeds the share while the key has a long poll open', async () => {
  const { queue, server, good } = await start({ budgets: { memoryBytes: 8_000_000 } });
  await queue.enqueue('good/t', { payload: 1 });
  const [{ leaseId }] = (await good.call('/v1/leases', { topics: ['good/t'] })).json.tasks;
  const poll = good.call('/v1/leases', { topics: ['good/t'], waitMs: 60_000 });
  await eventually(() => server.budgets.usage().memory.rest.now > 0);
  const answer = await good.call('/v1/leases/settle', { ack: [{ leaseId, result: 'x'.repeat(400_000) }] });
  expect(answer.status).toBe(200);
  await queue.enqueue('good/t', { payload: 2 });
  await poll;
});

it('a key pays for leased tasks that the server snoozes instead of sending them', async () => {
  const { queue, evil, good } = await start({});
  const payload = times(70_000, (index) => ({ [index]: 0 }));
  await queue.enqueue(
    'evil/t',
    times(8, () => ({ payload, maxAttempts: 2 })),
  );
  while ((await queue.lease({ max: 8, worker: 'w' })).length > 0);
  await queue.endLeases('w');
  await eventually(() => queue.status().ready === 8);
  await eventually(async () => {
    await good.call('/v1/leases', {});
    const { status, json } = await evil.call('/v1/leases', { max: 8, runsSuspect: true });
    expect(json.tasks ?? []).toEqual([]);
    return status === 503;
  });
});

it("a key's compressed bodies use one thread at a time", async () => {
  const { queue, evil, call } = await start({});
  const prototype: Gunzip = Object.getPrototypeOf(createGunzip());
  const write = prototype.write as (chunk: Buffer, done: () => void) => boolean;
  let [running, most] = [0, 0];
  function writeSlowly(this: Gunzip, chunk: Buffer, done: () => void): boolean {
    most = Math.max(most, ++running);
    // Each chunk takes as long as a commit.
    return write.call(this, chunk, async () => {
      await queue.enqueue('t', { payload: 1 });
      running--;
      done();
    });
  }
  const spy = vi.spyOn(prototype, 'write').mockImplementation(writeSlowly as never);
  onTestFinished(() => spy.mockRestore());
  const options = { raw: gzipSync('{}'), headers: { ...evil.headers, 'content-encoding': 'gzip' } };
  const answers = await Promise.all(times(8, () => call('POST', '/v1/leases', options)));
  expect([answers.map(({ status }) => status), most]).toEqual([times(8, () => 200), 1]);
});

it('a compressed body stops waiting for the decompressor when its client disconnects', async () => {
  const { server, port, newKey } = await start({});
  const { id, key } = await newKey({ prefixes: ['t/'] });
  const spy = vi.spyOn(Object.getPrototypeOf(createGunzip()) as Gunzip, 'write').mockReturnValue(true);
  onTestFinished(() => spy.mockRestore());
  const body = gzipSync('{}');
  const head = rawHead(
    'POST /v1/leases',
    `Authorization: Bearer ${key}`,
    'Content-Encoding: gzip',
    `Content-Length: ${body.length}`,
  );
  const connections = await Promise.all(times(5, () => sendRaw(port, head)));
  for (const { socket } of connections) socket.write(body);
  const slot = () => server.budgets.accounts.list().find(({ key }) => key?.id === id)?.decompressing;
  await eventually(() => slot()?.waiting === 4);
  for (const { socket } of connections) socket.destroy();
  await eventually(() => !slot()!.isFull);
});

it('a key cannot pile up settle calls by closing their connections, and other keys go on', async () => {
  const { server, queue, port, newKey, post, good } = await start({});
  const [{ key }, finished] = [await newKey({}), Promise.withResolvers<void>()];
  const settle = queue.settle.bind(queue);
  const hanging = vi
    .spyOn(queue, 'settle')
    .mockImplementation((...args) => finished.promise.then(() => settle(...args)));
  const body = { ack: [{ leaseId: 'unknown' }] };
  for (let sent = 8; sent <= 256; sent += 8) {
    const { socket } = await sendRaw(port, rawRequest('POST /v1/leases/settle', key, JSON.stringify(body)).repeat(8));
    await eventually(() => hanging.mock.calls.length === sent);
    socket.destroy();
  }
  await eventually(() => server.budgets.usage().connections.now === 0);
  expect((await post('/v1/leases/settle', body, bearer(key))).json).toMatchObject({ code: 'busy' });
  expect((await good.call('/v1/leases', {})).status).toBe(200);
  expect((await post('/v1/leases', {}, bearer(key))).status).toBe(200);
  finished.resolve();
  await eventually(async () => (await post('/v1/leases/settle', body, bearer(key))).status === 200);
});

it('a wait for a task builds no answer after its client has disconnected', async () => {
  const { queue, port, newKey } = await start({});
  const [{ key }, { id }] = [await newKey({}), await queue.enqueue('t', { payload: 1 })];
  const task = vi.spyOn(queue, 'task');
  const { socket } = await sendRaw(port, rawRequest(`GET /v1/topics/t/tasks/${id}?waitMs=60000`, key, ''));
  await eventually(() => task.mock.calls.length > 0);
  socket.destroy();
  await expect(task.mock.results[0]!.value).rejects.toBe(UNWANTED);
});

it('the router decodes the longest name, but no path with more escapes', async () => {
  const { call, good } = await start({});
  const detailOf = async (name: string) =>
    (await call('GET', `/v1/topics/${name}`, { headers: good.headers })).json.detail;
  expect(await detailOf(`good%2F${'%61'.repeat(250)}`)).not.toContain('too long');
  expect(await detailOf('%25'.repeat(301))).toContain('too long');
});

it('a connection may have one request with a long URL, but may not pipeline several', async () => {
  const { port, newKey } = await start({});
  const request = rawRequest(`GET /v1/topics?prefix=${'+'.repeat(10_000)}`, (await newKey({})).key, '');
  await (await sendRaw(port, request)).until(/^HTTP/);
  expect(await (await sendRaw(port, request.repeat(2))).closed).toBe('');
});

it('the router gets only the path of an absolute URL', async () => {
  const { port } = await start({});
  const parse = vi.spyOn(URL, 'parse');
  const raw = await sendRaw(port, rawHead('GET http://example.test/healthz'));
  expect(await raw.until(/^HTTP.*\r\n/)).toMatch(/^HTTP\/1\.1 200 /);
  expect(parse).not.toHaveBeenCalled();
});

it.each([
  ['GET /healthz', [], 200],
  ['GET /%zz', [], 400],
  ['GET /healthz', ['Expect: x'], 417],
  ['POST /v1/leases', ['Origin: http://other.test'], 403],
])('in a flood, %s waits in the key scheduler', async (line, headers, status) => {
  const { port } = await start({});
  const isFree = vi.spyOn(KeyScheduler.prototype, 'admitsProbe').mockReturnValue(false);
  const queued = vi.spyOn(KeyScheduler.prototype, 'queue');
  onTestFinished(() => void [isFree, queued].map((spy) => spy.mockRestore()));
  const raw = await sendRaw(port, rawHead(line, ...headers));
  expect(await raw.until(/^HTTP.*\r\n/)).toContain(` ${status} `);
  expect(queued).toHaveBeenCalled();
});

it("a key's only request leaves memory for answers if others hold much of it", async () => {
  const { server } = await start({});
  const { rest, accounts } = server.budgets;
  const fits = (share: number) => server.budgets.fitsShare(accounts.anonymous, 'rest', rest.limit * share, 0);
  expect(fits(0.5)).toBe(true);
  rest.add(rest.limit * 0.4);
  accounts.peers.add('rest', rest.limit * 0.4);
  expect([fits(0.33), fits(0.2)]).toEqual([false, true]);
});

it("a key's running calls are limited, although their clients have only pipelined them", async () => {
  const { queue, port, newKey, post, good } = await start({ budgets: { connections: 64 } });
  const [{ key }, finished] = [await newKey({}), Promise.withResolvers<void>()];
  const enqueue = queue.enqueueMany.bind(queue);
  const hanging = vi
    .spyOn(queue, 'enqueueMany')
    .mockImplementation((...args) => finished.promise.then(() => enqueue(...args)));
  const request = rawRequest('POST /v1/tasks', key, '{"tasks":[{"topic":"t","payload":1}]}');
  await Promise.all(times(20, () => sendRaw(port, request.repeat(16))));
  await eventually(() => hanging.mock.calls.length === 64 + 256);
  expect((await post('/v1/leases', {}, bearer(key))).json).toMatchObject({ code: 'busy' });
  expect((await post('/v1/leases/settle', { ack: [{ leaseId: 'unknown' }] }, bearer(key))).status).toBe(200);
  expect((await good.call('/v1/leases', {})).status).toBe(200);
  finished.resolve();
  await eventually(async () => (await post('/v1/leases', {}, bearer(key))).status === 200);
});
