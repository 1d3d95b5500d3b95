/** Calls of a peer must leave a server's budgets to its own clients, and must not block pings (Q10). */
import { EventEmitter, once } from 'node:events';
import { expect, onTestFinished, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { HttpPeerTransport } from '../../src/cluster/http-peer-transport.ts';
import { Peers } from '../../src/cluster/peer-client.ts';
import { toWire } from '../../src/cluster/peer-encoding.ts';
import type { BudgetLimits } from '../../src/http/overload/sizing.ts';
import { createServer } from '../../src/http/server.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { testQueue } from '../support/queue.ts';

/** Starts a server that answers pings at once, and all other calls of its peer only after `finish`. */
async function start(budgets: Partial<BudgetLimits>) {
  const events = new EventEmitter();
  const finished = once(events, 'finish');
  let arrived = 0;
  const peers = {
    present: [],
    knows: () => true,
    answer: async (method: string) => {
      if (method !== 'ping') {
        events.emit('call', ++arrived);
        await finished;
      }
      return { body: toWire(method), unsent: () => {} };
    },
  };
  const server = await createServer((await testQueue()).queue, { peers, budgets });
  const address = await server.listen('127.0.0.1', 0);
  const env = manualEnvironment();
  const client = new Peers(env, new HttpPeerTransport({}, silentLogger));
  onTestFinished(() => client.close().then(() => server.stop(0)));
  const call = (method: string, args: readonly unknown[] = [], timeoutMs = 30_000) =>
    client.call({ name: 'owner', address, secret: 'known' }, method, args, timeoutMs).catch((error: unknown) => error);
  /** Makes calls one after the other, and waits until the server works on each. @throws the error of a refused call */
  const occupy = async (count: number, method: string, args: readonly unknown[] = []) => {
    const answers: Promise<unknown>[] = [];
    while (answers.length < count) {
      answers.push(call(method, args));
      await Promise.race([once(events, 'call'), answers.at(-1)!.then((error) => Promise.reject(error))]);
    }
    return { answers };
  };
  return { server, address, env, call, occupy, arrived: () => arrived, finish: () => events.emit('finish') };
}

test('forwarded long polls take no connections from clients, pings or other long polls', async () => {
  const { server, address, call, occupy } = await start({ connections: 4 });
  await occupy(300, 'ready');
  expect(server.budgets.usage().connections.now).toBe(0);
  expect(await call('ping')).toBe('ping');
  expect((await fetch(`${address}/v1/topics`)).status).toBe(200);
});

test('a flood of one method waits for 256 connections, within its time-outs, and blocks no other method', async () => {
  const { env, call, occupy, arrived, finish } = await start({});
  const { answers } = await occupy(256, 'cancel');
  const [late, patient] = [call('cancel', [], 1_000), call('cancel')];
  await occupy(1, 'settle');
  expect(await call('ping')).toBe('ping');
  expect(arrived()).toBe(257);
  await env.advance(1_000);
  expect(await late).toMatchObject({ name: 'PeerUnreachableError' });
  finish();
  expect(new Set(await Promise.all([...answers, patient]))).toEqual(new Set(['cancel']));
  // The call that timed out in the pool was never sent.
  expect(arrived()).toBe(258);
});

test('forwarded enqueues use the memory for input, and leave a part of it to clients', async () => {
  const { server, address, call, occupy } = await start({ memoryBytes: 12_000_000 });
  const payload = 'x'.repeat(500_000);
  await occupy(4, 'enqueue', [payload]);
  expect(server.budgets.usage().memory.rest.now).toBe(0);
  expect(await call('enqueue', [payload])).toMatchObject({ code: 'busy' });
  const { ok } = await fetch(`${address}/v1/topics/own/tasks`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ tasks: [{ payload }] }),
  });
  expect(ok).toBe(true);
});

test.each(['ready', 'watchLeases'])(
  'forwarded long polls (%s) leave the memory for settlements alone',
  async (method) => {
    const { server, occupy } = await start({ memoryBytes: 12_000_000 });
    await occupy(4, method, ['x'.repeat(500_000)]);
    expect(server.budgets.usage().memory.rest.now).toBe(0);
    await occupy(1, 'settle');
  },
);

test.each(['ready', 'watchLeases'])('a forwarded %s counts each name that it waits for', async (method) => {
  const { server, occupy } = await start({});
  await occupy(1, method, [{ topics: Array(1_000).fill('t') }]);
  expect(server.budgets.usage().memory.input.now).toBeGreaterThan(300_000);
});

test('a forwarded enqueue counts with its parsed size, and as uncommitted', async () => {
  const { server, occupy } = await start({});
  await occupy(1, 'enqueue', ['t', { payload: Array(10_000).fill({}) }]);
  expect(server.budgets.usage().memory.input.now).toBeGreaterThan(500_000);
  expect(server.budgets.accounts.peers.uncommittedBytes.normal).toBeGreaterThan(30_000);
});

test.each([
  ['e', 3],
  ['€', 6],
  ['\u0001', 6],
])('a body with the character %j counts %d times', async (character, factor) => {
  const { server, occupy } = await start({});
  await occupy(1, 'enqueue', ['t', { payload: character + 'x'.repeat(100_000) }]);
  expect(Math.round(server.budgets.usage().memory.input.now / 100_000)).toBe(factor);
});
