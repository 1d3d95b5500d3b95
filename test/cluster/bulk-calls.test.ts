/** Calls that change tasks on all servers, and count them. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { probed } from '../../src/cluster/bulk-calls.ts';
import { Router } from '../../src/cluster/router.ts';
import { QueueError } from '../../src/core/errors.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { startServers } from './support/servers.ts';

const { share } = Router.prototype;

/**
 * Starts two servers with one dead letter each.
 * @param disturb changes the first answer that a server gives for its shards, after the server has done its part
 */
async function twoDeadLetters(disturb: (answer: Awaited<ReturnType<typeof share>>) => typeof answer): Promise<Queue> {
  const { servers, topicAt } = await startServers(2);
  for (const server of servers) {
    const topic = await topicAt(server, 't/');
    await server.queue.enqueue(topic, { payload: 1, maxAttempts: 1 });
    const [task] = await server.queue.lease({ topics: [topic] });
    await server.queue.settle({ nack: [{ leaseId: task!.leaseId, reason: 'broken' }] });
  }
  const spy = vi.spyOn(Router.prototype, 'share').mockImplementationOnce(async function (this: Router, ...args) {
    return disturb(await share.apply(this, args));
  });
  onTestFinished(() => spy.mockRestore());
  return servers[0]!.queue;
}

function quarantined(): never {
  throw new QueueError('topic-damaged');
}

describe.each<[string, (queue: Queue) => Promise<number>]>([
  ['discard', async (queue) => (await queue.discardDeadLetters({ prefix: 't/', reason: 'broken' })).discarded],
  ['redrive', async (queue) => (await queue.redrive('t/*')).redriven],
])('a %s', (_, change) => {
  test('counts all dead letters, also if shards move during the call', async () => {
    const queue = await twoDeadLetters(({ answer }) => ({ answer, shards: [] }));
    expect(await change(queue)).toBe(2);
  });

  test('reaches the other servers before it reports a quarantined topic', async () => {
    const queue = await twoDeadLetters(quarantined);
    await expect(change(queue)).rejects.toMatchObject({ code: 'topic-damaged' });
    expect((await queue.topic('t/*')).counts.dead).toBe(0);
  });
});

test('a redrive with a limit ends at a quarantined topic, because the count so far is unknown', async () => {
  const queue = await twoDeadLetters(quarantined);
  await expect(queue.redrive('t/*', { limit: 1 })).rejects.toMatchObject({ code: 'topic-damaged' });
  expect((await queue.topic('t/*')).counts.dead).toBe(1);
});

test.each([
  { peer: 'runs it', answers: [true, true, true, true], isAborted: false },
  { peer: 'has not received it, or has answered', answers: [true, false, false], isAborted: true },
  { peer: 'received it late', answers: [false, true, false, true], isAborted: false },
  { peer: 'cannot be asked', answers: [false, null, null, null], isAborted: false },
])('a bulk call without an answer, while the peer $peer', async ({ answers, isAborted }) => {
  const env = manualEnvironment();
  let signal: AbortSignal | undefined;
  const unanswered = (given: AbortSignal) => new Promise(() => (signal = given));
  void probed(env, unanswered, async () => answers.shift()!);
  await env.advance(45_000);
  expect({ answers, isAborted: signal!.aborted }).toEqual({ answers: [], isAborted });
});
