/** Calls that change tasks on all servers, and count them. */
import { once } from 'node:events';
import { describe, expect, test, vi } from 'vitest';
import type { Queue, TopicInfo } from '../../src/api/queue.ts';
import { probed } from '../../src/cluster/bulk-calls.ts';
import { swapSignal } from '../../src/cluster/peer-methods.ts';
import { Router } from '../../src/cluster/router.ts';
import { QueueError } from '../../src/core/errors.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { addDeadLetters } from '../support/queue.ts';
import { startServers } from './support/servers.ts';

const { share } = Router.prototype;

/**
 * Starts two servers with one dead letter each.
 * @param disturb changes the first answer that a server gives for its shards, after the server has done its part
 */
async function twoDeadLetters(disturb: (answer: Awaited<ReturnType<typeof share>>) => typeof answer): Promise<Queue> {
  const { servers, topicAt } = await startServers(2);
  for (const server of servers) await addDeadLetters(server.queue, await topicAt(server, 't/'), 1);
  vi.spyOn(Router.prototype, 'share').mockImplementationOnce(async function (this: Router, ...args) {
    return disturb(await share.apply(this, args));
  });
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
    const queue = await twoDeadLetters(({ answer }) => ({ answer, shards: null }));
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
  { name: 'purge', method: 'DELETE', path: '/v1/topics/t%2F*', body: null },
  { name: 'redrive', method: 'POST', path: '/v1/admin/topics/t%2F*/redrive', body: '{}' },
  { name: 'discard', method: 'POST', path: '/v1/admin/dead-letters/discard', body: '{"reason":"broken"}' },
])('a $name stops at another server when its HTTP client disconnects', async ({ method, path, body }) => {
  const { servers, topicAt } = await startServers(2);
  const [front, owner] = [servers[0]!, servers[1]!];
  await addDeadLetters(owner.queue, await topicAt(owner, 't/'), 1);
  const { key } = await front.queue.keys.createKey({ name: 'operator', roles: ['admin'] });
  const client = new AbortController();
  const outcome = Promise.withResolvers<unknown>();
  const spy = vi.spyOn(Router.prototype, 'share').mockImplementation(async function (this: Router, name, args, only) {
    const isAtOwner = (await this.here('topic', ['t/*']).then((info) => (info as TopicInfo).counts.dead)) === 1;
    if (!isAtOwner) return share.call(this, name, args, only);
    client.abort();
    await once(swapSignal(name, args)[1]!, 'abort');
    const answer = share.call(this, name, args, only);
    outcome.resolve(answer);
    return answer;
  });

  const headers = { authorization: `Bearer ${key}`, ...(body && { 'content-type': 'application/json' }) };
  await expect(fetch(front.url + path, { method, headers, body, signal: client.signal })).rejects.toThrow('aborted');
  await expect(outcome.promise).rejects.toMatchObject({ code: 'outcome-unknown' });
  spy.mockRestore();
  expect((await front.queue.topic('t/*')).counts.dead).toBe(1);
});

test.each([
  { peer: 'runs it', answers: [true, true, true, true], isAborted: false },
  { peer: 'has not received it, or has answered', answers: [true, false, false], isAborted: true },
  { peer: 'received it late', answers: [false, true, false, true], isAborted: false },
  { peer: 'cannot be asked', answers: [false, null, null, null], isAborted: false },
  { peer: 'stays silent', answers: Array<null>(7).fill(null), isAborted: true },
])('a bulk call without an answer, while the peer $peer', async ({ answers, isAborted }) => {
  const env = manualEnvironment();
  let signal: AbortSignal | undefined;
  const unanswered = (given: AbortSignal) => new Promise(() => (signal = given));
  void probed(env, unanswered, async () => answers.shift()!);
  await env.advance(answers.length * 10_000 + 5_000);
  expect({ answers, isAborted: signal!.aborted }).toEqual({ answers: [], isAborted });
});
