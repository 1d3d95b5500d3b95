/**
 * Two servers under a load that mixes the queue's features. A proxy delays and cuts their connections to Cassandra; one server
 * is restarted, and the other is killed. The checks compare what producers were told with what workers completed.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as wait } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { LeasedTask, TaskInput, TaskPayload, TaskState } from '../../../src/api/queue.ts';
import { auditAt } from '../../../src/audit/run.ts';
import { isTransient } from '../../../src/client/errors.ts';
import type { HttpQueue } from '../../../src/client/http-queue.ts';
import { firedFor, seconds } from '../../support/firings.ts';
import { serveAgain, serveTwo } from '../../support/serve.ts';
import { kill, POLL_MS, type ServerProcess, until, untilEven } from '../../support/server-process.ts';
import { behindProxy, database, newKeyspace } from './support/keyspace.ts';

const SOON_MS = 90_000;
const HOUR_MS = 3_600_000;
/** The pause of a producer between two rounds. */
const PACE_MS = 250;
/** Each producer finishes this many rounds between two faults. */
const ROUNDS = 5;
const WORKERS = 6;
const LIMIT = 2;
const READS_AT_ONCE = 50;

interface Sent {
  readonly topic: string;
  readonly id: string;
  readonly runAt: number;
  /** A worker may complete the task with any of these. */
  payloads: readonly TaskPayload[];
  end: TaskState;
}

/** A lease whose acknowledgement counted. The worker certainly held it between the two times. */
interface Completion {
  readonly task: LeasedTask;
  readonly from: number;
  readonly to: number;
}

class Load {
  /** By message id. */
  readonly sent = new Map<string, Sent>();
  readonly completions: Completion[] = [];
  /** Message ids of dead letters that workers no longer fail. */
  readonly redriven = new Set<string>();
  readonly #servers: readonly ServerProcess[];
  #turn = 0;

  constructor(servers: readonly ServerProcess[]) {
    this.#servers = servers;
  }

  /** Calls the servers in turn. It repeats the call only after errors that a client may repeat. */
  async call<T>(act: (queue: HttpQueue) => Promise<T>): Promise<T> {
    for (const deadline = Date.now() + SOON_MS; ; await wait(POLL_MS)) {
      try {
        return await act(this.#servers[this.#turn++ % this.#servers.length]!.queue);
      } catch (error) {
        if (!isTransient(error) || Date.now() > deadline) throw error;
      }
    }
  }

  /** Enqueues a task twice at the same time. */
  async put(topic: string, name: string, more: Partial<TaskInput> = {}, end: TaskState = 'done'): Promise<Sent> {
    const task = { payload: name, messageId: name, ...more };
    const [one, other] = (await Promise.all([1, 2].map(() => this.call((q) => q.enqueue(topic, [task]))))).flat();
    expect([one!.id, other!.id], name).toEqual([expect.any(String), one!.id]);
    const sent = { topic, id: one!.id!, runAt: more.runAt ?? 0, payloads: [task.payload], end };
    this.sent.set(name, sent);
    return sent;
  }

  async stateOf({ topic, id }: Sent): Promise<TaskState> {
    return (await this.call((q) => q.task(topic, id))).state;
  }

  async work(): Promise<void> {
    const tasks = await this.call((q) => q.lease({ topics: ['work/*'], max: 5, waitMs: 1_000 }));
    const from = Date.now();
    await Promise.all(tasks.map((task) => this.#settle(task, from)));
  }

  async #settle(task: LeasedTask, from: number): Promise<void> {
    const { topic, leaseId, messageId, attempt, metadata } = task;
    const dead = topic === 'work/dead' && !this.redriven.has(messageId!);
    if (dead || (metadata.fails === 'once' && attempt === 1)) {
      await this.call((q) => q.settle({ nack: [{ leaseId, dead }] }));
      return;
    }
    // Long enough for leases to overlap.
    if (topic === 'work/limited') await wait(POLL_MS);
    const to = Math.min(Date.now(), task.leaseUntil);
    const { ack } = await this.call((q) => q.settle({ ack: [{ leaseId }] }));
    if (ack[0]!.ok) this.completions.push({ task, from, to });
    else expect(ack[0]).toMatchObject({ code: 'lease-lost' });
  }
}

const FAILS_ONCE = { metadata: { fails: 'once' } };

/** One round of each producer. Workers lease from `work/*` only. */
const PRODUCERS: Record<string, (load: Load, name: string, round: number) => Promise<unknown>> = {
  plain: (load, name, round) => load.put(`work/${round % 16}`, name, { priority: round % 10, ttlMs: HOUR_MS }),
  delayed: (load, name, round) => load.put(`work/${round % 16}`, name, { runAt: Date.now() + 1_500 }),
  retried: (load, name, round) => load.put(`work/${round % 16}`, name, FAILS_ONCE),
  large: (load, name) => load.put('work/large', name, { payload: randomBytes(100_000).toString('base64') }),
  ordered: (load, name, round) => load.put('work/ordered', name, round % 5 === 0 ? FAILS_ONCE : {}),
  limited: (load, name) => Promise.all([1, 2, 3].map((index) => load.put('work/limited', `${name}/${index}`))),
  expired: (load, name) => load.put('idle/expired', name, { ttlMs: 1_000 }, 'expired'),
  kept: (load, name) => load.put('idle/kept', name, {}, 'ready'),
  async replaced(load, name, round) {
    const sent = await load.put('work/replaced', name, { delayMs: (round % 2) * 1_000 });
    const task = { payload: `${name}, replaced`, messageId: name, onDuplicate: 'replace' } as const;
    let tries = 0;
    const [result] = await load.call((q) => {
      tries++;
      return q.enqueue(sent.topic, [task]);
    });
    expect(result).toMatchObject({ id: sent.id, deduplicated: true });
    if ('replaced' in result! && result.replaced) sent.payloads = [task.payload];
    // A try whose answer was lost may have replaced the payload.
    else if (tries > 1) sent.payloads = [name, task.payload];
  },
  async redriven(load, name) {
    const sent = await load.put('work/dead', name);
    await until(SOON_MS, async () => expect(await load.stateOf(sent)).toBe('dead'));
    load.redriven.add(name);
    await load.call((q) => q.redrive(sent.topic, { ids: [sent.id] }));
  },
  async cancelled(load, name, round) {
    const sent = await load.put('work/cancelled', name, { delayMs: (round % 2) * HOUR_MS }, 'cancelled');
    await load
      .call((q) => q.cancel(sent.topic, sent.id))
      .catch(async (error) => {
        // A worker was faster, or an earlier try has cancelled the task.
        expect(error).toMatchObject({ code: 'task-settled' });
        if ((await load.stateOf(sent)) === 'done') sent.end = 'done';
      });
  },
  async purged(load, name, round) {
    const topic = `idle/purged-${round % 4}`;
    await Promise.all([0, HOUR_MS].map((delayMs) => load.put(topic, `${name}/${delayMs}`, { delayMs }, 'cancelled')));
    await load.call((q) => q.purge(topic));
  },
};

function checkCompletions({ sent, completions }: Load): void {
  const names = (all: readonly Completion[]) => all.map(({ task }) => task.messageId!);
  const expected = [...sent].filter(([, { end }]) => end === 'done').map(([name]) => name);
  expect(names(completions).sort(), 'each task is completed once').toEqual(expected.toSorted());
  for (const { task, from } of completions) {
    const { id, payloads, runAt } = sent.get(task.messageId!)!;
    expect(payloads.includes(task.payload), `the payload of ${task.messageId} (${id})`).toBe(true);
    expect(from, `the delay of ${task.messageId}`).toBeGreaterThanOrEqual(runAt);
  }
  const of = (topic: string) => completions.filter(({ task }) => task.topic === topic).sort((a, b) => a.from - b.from);
  expect(names(of('work/ordered'))).toEqual(expected.filter((name) => name.startsWith('ordered')));
  const limited = of('work/limited');
  const inFlight = limited.map(({ from: at }) => limited.filter(({ from, to }) => from <= at && at < to).length);
  expect(Math.max(...inFlight)).toBeLessThanOrEqual(LIMIT);
}

async function checkQueue(load: Load): Promise<void> {
  const all = [...load.sent.values()];
  for (let at = 0; at < all.length; at += READS_AT_ONCE) {
    const some = all.slice(at, at + READS_AT_ONCE);
    await Promise.all(some.map(async (sent) => expect(await load.stateOf(sent), sent.id).toBe(sent.end)));
  }
  for (const topic of new Set(all.map((sent) => sent.topic))) {
    const ready = all.filter((sent) => sent.topic === topic && sent.end === 'ready').length;
    await until(SOON_MS, async () => {
      const { counts } = await load.call((q) => q.topic(topic));
      expect(counts, topic).toEqual({ ready, delayed: 0, leased: 0, dead: 0 });
    });
  }
}

async function stop({ child, ended }: ServerProcess): Promise<void> {
  child.kill('SIGTERM');
  expect((await ended).code).toBe(0);
}

describe.skipIf(database === null)('two servers under a mixed load', () => {
  it('keep their promises through delays, cuts, a restart and a kill', async () => {
    const direct = newKeyspace();
    const { proxy, address: store } = await behindProxy(direct);
    const servers: ServerProcess[] = await serveTwo(store);
    let [isProducing, isWorking] = [true, true];
    onTestFinished(() => {
      isProducing = isWorking = false;
    });

    const load = new Load(servers);
    await load.call((q) => q.configure('work/*', { leaseMs: 5_000, maxAttempts: 1_000, maxBackoffMs: 1_000 }));
    await load.call((q) => q.configure('work/ordered', { ordered: true, backoffMs: 100 }));
    await load.call((q) => q.configure('work/limited', { maxInFlight: LIMIT }));
    const schedule = { topic: 'idle/fired', pattern: '* * * * * *', payload: 1, catchUpMs: HOUR_MS };
    const { createdAt } = await load.call((q) => q.setSchedule('each-second', schedule));

    const rounds = Object.keys(PRODUCERS).map(() => 0);
    const producers = Object.entries(PRODUCERS).map(async ([kind, produce], at) => {
      for (; isProducing; await wait(PACE_MS)) {
        await produce(load, `${kind}-${rounds[at]}`, rounds[at]!);
        rounds[at]!++;
      }
    });
    const workers = Array.from({ length: WORKERS }, async () => {
      while (isWorking) await load.work();
    });
    const progress = () => {
      const before = [...rounds];
      return until(SOON_MS, async () => expect(rounds.filter((now, at) => now < before[at]! + ROUNDS)).toEqual([]));
    };
    const restart = async (at: number, end: (server: ServerProcess) => Promise<void>) => {
      await end(servers[at]!);
      await progress();
      servers[at] = await serveAgain(servers[at]!, store);
      await untilEven(servers);
    };
    const cut = async () => {
      // Cassandra carries out the writes of this time, and the servers never get the answers.
      proxy.hold();
      await wait(2 * PACE_MS);
      proxy.cut();
    };
    const faults = async () => {
      await progress();
      proxy.delayMs = 30;
      await progress();
      proxy.delayMs = 0;
      for (const fault of [cut, () => restart(0, stop), cut, () => restart(1, kill), cut]) {
        await fault();
        await progress();
      }
      isProducing = false;
      await Promise.all(producers);
      await until(SOON_MS, async () => {
        const done = new Set(load.completions.map(({ task }) => task.messageId));
        const lost = [...load.sent].filter(([name, { end }]) => end === 'done' && !done.has(name));
        expect(lost.map(([name]) => name)).toEqual([]);
      });
      isWorking = false;
    };
    await Promise.all([faults(), ...producers, ...workers]);

    checkCompletions(load);
    const endedAt = Date.now();
    await until(SOON_MS, async () => {
      expect((await load.call((q) => q.schedule('each-second'))).firedUpTo).toBeGreaterThan(endedAt + 1_000);
    });
    await load.call((q) => q.deleteSchedule('each-second'));
    const times = await load.call((q) => firedFor(q, schedule.topic));
    expect(times).toEqual(seconds(createdAt, times.at(-1)!));
    expect(times.at(-1)).toBeGreaterThan(endedAt);
    expect(await load.call((q) => q.lease({ topics: ['idle/expired', 'idle/purged-*', 'work/*'] }))).toEqual([]);
    await checkQueue(load);
    for (const server of servers) await stop(server);
    expect(await auditAt({ store: direct }, {})).toMatchObject({ rules: [] });
    console.log(`${load.sent.size} tasks acknowledged, ${load.completions.length} completed`);
  });
});
