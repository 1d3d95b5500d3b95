/** A small call must not cost the server much time or memory that no budget counts (Q10). */
import { expect, it, onTestFinished, vi } from 'vitest';
import { QueueError } from '../../src/core/errors.ts';
import { parsingBytes } from '../../src/core/json.ts';
import { ScopedQueue } from '../../src/http/auth/scoped-queue.ts';
import { Admission } from '../../src/http/overload/admission.ts';
import { times } from '../support/times.ts';
import { bearer, serverForFile, tasksPath } from './support/server.ts';

const server = await serverForFile();
const keyed = await serverForFile({ needsKeys: true });

it('parses no stored payload for a repeated idempotency key, or to cancel by ids', async () => {
  const enqueue = (payload: unknown) =>
    server.post(tasksPath('t'), { tasks: [{ payload }] }, { 'idempotency-key': 'k' });
  const [{ id }] = (await enqueue(Array(10_000).fill({}))).json.tasks;
  const parse = vi.spyOn(JSON, 'parse');
  onTestFinished(() => parse.mockRestore());
  expect((await enqueue(1)).json.code).toBe('idempotency-key-reused');
  expect((await server.post('/v1/admin/topics/t/cancel', { ids: [id] })).json.cancelled).toBe(1);
  expect(parse.mock.calls.filter(([text]) => text.startsWith('[{},'))).toHaveLength(0);
});

it('cuts a long field name in an error', async () => {
  const body = JSON.stringify({ ifOwn: { ['x'.repeat(16_000)]: 1 } });
  const request = { method: 'PUT', headers: { 'content-type': 'application/json' }, body };
  const text = await (await fetch(`http://127.0.0.1:${server.port}/v1/topics/t`, request)).text();
  expect([text.includes('is not a setting'), text.length < 10_000]).toEqual([true, true]);
});

it("refuses a key's further schedules while many wait", async () => {
  const [scoped, gate] = [new ScopedQueue(server.queue, ['a/']), Promise.withResolvers<{ schedules: [] }>()];
  const list = vi.spyOn(server.queue, 'schedules').mockReturnValue(gate.promise);
  onTestFinished(() => list.mockRestore());
  const calls = times(20, (at) => scoped.setSchedule(`a/${at}`, { topic: 'a/t', pattern: '0 0 1 1 *', payload: 1 }));
  await expect(Promise.race(calls)).rejects.toMatchObject({ code: 'busy' });
  gate.resolve({ schedules: [] });
  await Promise.allSettled(calls);
});

it.each(['{"34":0}', '{"\\u00334" :0}'])('counts the empty slots of %s', (text) => {
  expect(parsingBytes(text)).toBeGreaterThan(34 * 8);
});

it('refuses a name that V8 would not hash, but not such a value', async () => {
  const long = 'x'.repeat(16_384);
  const statusOf = async (payload: object) => (await server.post(tasksPath('names'), { tasks: [{ payload }] })).status;
  expect([await statusOf({ [long]: 1 }), await statusOf({ a: long, b: 1 })]).toEqual([400, 201]);
});

it('limits a lease by the parsed size of its large payloads', async () => {
  await server.queue.enqueue('dense', Array(3).fill({ payload: Array(10_000).fill({ 34: 0 }) }));
  expect(await server.queue.lease({ topics: ['dense'], max: 3 })).toHaveLength(1);
});

it.each([
  ['search', 8, 'GET', '/v1/admin/search?text=none'],
  ['purge', 16, 'DELETE', '/v1/topics/a%2Ft'],
  ['cancel', 32, 'DELETE', '/v1/topics/a%2Ft/tasks/none'],
] as const)('a key runs %s only %d times at once', async (name, slots, method, path) => {
  const { key } = await keyed.newKey({ prefixes: ['a/'] });
  const gate = Promise.withResolvers<never>();
  const running = vi.spyOn(keyed.queue, name).mockReturnValue(gate.promise);
  const admitted = vi.spyOn(Admission.prototype, 'work');
  onTestFinished(() => void vi.restoreAllMocks());
  const request = { method, headers: bearer(key) };
  const calls = times(40, () => fetch(`http://127.0.0.1:${keyed.port}${path}`, request));
  await expect.poll(() => admitted.mock.calls.length, { timeout: 20_000 }).toBe(40);
  expect(running).toHaveBeenCalledTimes(slots);
  gate.reject(new QueueError('topic-not-found'));
  await Promise.all(calls);
  expect(running).toHaveBeenCalledTimes(40);
});
