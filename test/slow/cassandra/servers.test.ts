/**
 * Two server processes on one keyspace: routing, hand-over, failover and fencing. faults.test.ts tests the same under load,
 * on three nodes.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { run } from '../../cli/support/run.ts';
import {
  kill,
  type ServerProcess,
  shardsOf,
  startAgain,
  startServer,
  until,
  untilEven,
  untilReady,
} from '../../support/server-process.ts';
import { Probes } from '../faults/support/probes.ts';
import { database, sharedKeyspace } from './support/keyspace.ts';

/** The promised duration of a failover. */
const TAKE_OVER_MS = 15_000;
/** The limit for a hand-over. It usually takes about a second, and longer on a busy machine. */
const HAND_OVER_MS = 5_000;
/** A generous time-out for all other steps. */
const SOON_MS = 30_000;

const leaseIds = (tasks: readonly { readonly leaseId: string }[]) => tasks.map(({ leaseId }) => ({ leaseId }));
const told = (what: string, ms: number) => console.log(`${what}: ${Math.round(ms)} ms`);

describe.skipIf(database === null)('two servers on one keyspace', () => {
  const address = sharedKeyspace();
  let first: ServerProcess;
  let second: ServerProcess;
  beforeAll(async () => {
    first = await startServer(address);
    await untilReady(first);
    second = await startServer(address);
    await untilReady(second);
  });
  afterAll(async () => {
    await Promise.all([first, second].map((server) => server && kill(server)));
  });

  it('have even shares', async () => {
    const { value, tookMs } = await untilEven([first, second]);
    expect(value).toEqual([16, 16]);
    told('shares even after the second was ready', tookMs);
  });

  it('both lease tasks of all topics, whichever server enqueued them', async () => {
    const probes = new Probes('all-', 32);
    for (const [put, lease] of [
      [first, second],
      [second, first],
    ] as const) {
      await probes.put(put.queue);
      const { settled } = await probes.serve(lease.queue, SOON_MS);
      expect(settled).toBe(probes.topics.length);
    }
    // Leases without naming a topic.
    await probes.put(first.queue);
    const topics = new Set<string>();
    await until(SOON_MS, async () => {
      const tasks = await second.queue.lease({ max: 100, waitMs: 1_000 });
      for (const { topic } of tasks) topics.add(topic);
      await second.queue.settle({ ack: leaseIds(tasks) });
      expect(topics.size).toBe(probes.topics.length);
    });
  });

  it('wake each other’s long polls, and waits for a result, within a second', async () => {
    const tookMs: number[] = [];
    const resultMs: number[] = [];
    for (const [index, [put, wait]] of [[first, second] as const, [second, first] as const].entries()) {
      for (const topic of new Probes(`wake-${index}-`, 8).topics) {
        const waiting = wait.queue.lease({ topics: [topic], waitMs: SOON_MS });
        await until(SOON_MS, async () => expect((await wait.queue.status()).queue.waiting).toBe(1));
        const [task] = await put.queue.enqueue(topic, [{ payload: topic }]);
        const at = performance.now();
        const tasks = await waiting;
        tookMs.push(performance.now() - at);
        expect(tasks.map(({ id }) => id)).toEqual([task!.id]);
        const done = wait.queue.task(topic, task!.id!, { waitMs: 10_000 });
        const settling = performance.now();
        await put.queue.settle({ ack: [{ leaseId: tasks[0]!.leaseId, result: 7 }] });
        expect(await done).toMatchObject({ state: 'done', result: 7 });
        resultMs.push(performance.now() - settling);
      }
    }
    // Some wake-ups may be late, because a busy machine can stall a process for a second.
    const [middle] = tookMs.sort((a, b) => a - b).slice(tookMs.length / 2);
    told('a long poll at the other server was answered after an enqueue, in the middle', middle!);
    expect(middle).toBeLessThan(1_000);
    const [result] = resultMs.sort((a, b) => a - b).slice(resultMs.length / 2);
    told('a wait for a result at the other server was answered after the ack, in the middle', result!);
    expect(result).toBeLessThan(1_000);
  });

  it('both release the tasks of a worker that neither is connected to any more', async () => {
    const topics = (name: string) => new Probes(`${name}/`, 8).topics;
    const leased = async (name: string): Promise<number> => (await first.queue.topic(`${name}/*`)).counts.leased;
    for (const worker of ['moves', 'gone']) {
      for (const topic of topics(worker)) await first.queue.enqueue(topic, [{ payload: 1 }]);
      for (const topic of topics(worker)) await second.queue.lease({ topics: [topic], worker, leaseMs: 3_600_000 });
      expect(await leased(worker)).toBe(8);
    }
    const connect = ({ queue }: ServerProcess, worker: string) => {
      const end = new AbortController();
      const ended = queue.presence(worker, 500, end.signal).catch(() => {});
      return () => {
        end.abort();
        return ended;
      };
    };
    const [leaveFirst, leave] = [connect(first, 'moves'), connect(first, 'gone')];
    const leaveSecond = connect(second, 'moves');
    // These calls come later, so their answers prove that the earlier calls have arrived.
    await Promise.all([first.queue.status(), second.queue.status()]);
    await leaveFirst();
    await leave();
    await until(SOON_MS, async () => expect(await leased('gone')).toBe(0));
    expect(await leased('moves')).toBe(8);
    await leaveSecond();
    await until(SOON_MS, async () => expect(await leased('moves')).toBe(0));
  });

  it('keep their shards while CLI commands use the store, and answer those commands', async () => {
    const command = (...args: readonly string[]) => run([...args, '--store', address]);
    for (const topic of new Probes('cli-', 2).topics) {
      expect(await command('enqueue', topic, '"by hand"', '--json')).toMatchObject({ code: 0, err: '' });
      const leased = await command('lease', topic, '--wait', '10s', '--json');
      expect(leased).toMatchObject({ code: 0, err: '' });
      const [task] = (JSON.parse(leased.out) as { tasks: { payload: unknown; leaseId: string }[] }).tasks;
      expect(task?.payload).toBe('by hand');
      expect(JSON.parse((await command('topic', topic, '--json')).out)).toMatchObject({ topic, counts: { leased: 1 } });
      expect(await command('ack', task!.leaseId)).toMatchObject({ code: 0, err: '' });
    }
    expect((await untilEven([first, second])).value).toEqual([16, 16]);
  });

  it('hand over within seconds when one stops', async () => {
    const probes = new Probes('stop-', shardsOf(first));
    await probes.put(first.queue);
    first.child.kill('SIGTERM');
    const served = await probes.serve(second.queue, SOON_MS);
    told('handed over, from SIGTERM until the last shard served', served.lastMs);
    expect(served.lastMs).toBeLessThan(HAND_OVER_MS);
    expect(served.settled).toBe(probes.topics.length);
    expect(await first.ended).toMatchObject({ code: 0, err: '' });
    first = await startAgain(first, address);
    await untilReady(first);
    expect((await untilEven([first, second])).value).toEqual([16, 16]);
  });

  it('fail over within 15 s when one is killed, and keep leased and delayed tasks', async () => {
    const [probes, held] = [new Probes('kill-', shardsOf(second)), new Probes('held-', 32)];
    await held.put(first.queue);
    const { leaseIds: ids } = await held.lease(second.queue, SOON_MS);
    await probes.put(first.queue);
    await first.queue.enqueue('stalls', [{ payload: 'stalls' }]);
    const [stalled] = await first.queue.lease({ topics: ['stalls'], leaseMs: 1_000, waitMs: SOON_MS });
    await first.queue.enqueue('delayed', [{ payload: 'later', delayMs: 1_000 }]);
    await kill(second);
    const served = await probes.serve(first.queue, SOON_MS);
    told('taken over, from kill -9 until the last shard served', served.lastMs);
    expect(served.lastMs).toBeLessThan(TAKE_OVER_MS);
    const { ack } = await first.queue.settle({ ack: ids.map((leaseId) => ({ leaseId })) });
    expect(ack!.every(({ ok }) => ok)).toBe(true);
    const rest = { topics: ['stalls', 'delayed'], waitMs: SOON_MS };
    const tasks = [...(await first.queue.lease(rest)), ...(await first.queue.lease(rest))];
    const seen = new Map(tasks.map(({ payload, attempt }) => [payload, attempt]));
    expect(seen).toEqual(
      new Map([
        ['stalls', stalled!.attempt + 1],
        ['later', 1],
      ]),
    );
    second = await startAgain(second, address);
    await untilReady(second);
    expect((await untilEven([first, second])).value).toEqual([16, 16]);
  });

  it('fence a paused server, which leases nothing stale and then gets its share again', async () => {
    const probes = new Probes('pause-', shardsOf(second).slice(0, 8));
    await probes.put(first.queue);
    const own = new Probes('own-', shardsOf(first).slice(0, 4));
    await own.put(first.queue);
    second.child.kill('SIGSTOP');
    // The live server returns its own tasks at once, although the call also names the paused server's topics.
    const waits: number[] = [];
    for (const _topic of own.topics) {
      const at = performance.now();
      const tasks = await first.queue.lease({ topics: ['own-*'] });
      waits.push(performance.now() - at);
      told(`leased ${tasks.length} of its own`, waits.at(-1)!);
    }
    // The paused server receives these calls when it resumes, before it learns that it is fenced.
    const late = probes.topics.map((topic) => second.queue.lease({ topics: [topic] }));
    const served = await probes.lease(first.queue, SOON_MS);
    told('taken over, from SIGSTOP until the last shard served', served.lastMs);
    second.child.kill('SIGCONT');
    expect((await Promise.all(late)).flat()).toEqual([]);
    const { ack } = await first.queue.settle({ ack: served.leaseIds.map((leaseId) => ({ leaseId })) });
    expect(ack!.filter(({ ok }) => ok)).toHaveLength(probes.topics.length);
    expect((await untilEven([first, second])).value).toEqual([16, 16]);
    await probes.put(second.queue);
    expect((await probes.serve(second.queue, SOON_MS)).settled).toBe(probes.topics.length);
  });
});
