/**
 * Leases tasks from all servers that may have some. Each call begins with a different server, so that the work is taken
 * evenly. If no server has a task, the call waits at all of them. The first server with a task says so, and the call leases
 * there.
 *
 * A server that fails or hangs costs no task of another server: the call answers with the tasks that it has.
 */

import { type Environment, pause, whenOver, within } from '../api/environment.ts';
import type { LeasedTask, LeaseRequest } from '../api/queue.ts';
import { checkLease } from '../api/validate.ts';
import { ANSWER_BYTES, LEASE_TASKS, TIERS } from '../core/bounds.ts';
import { PATIENCE_MS } from './peer-client.ts';
import { retryMs } from './retry.ts';

/** Another server that may have tasks. */
export interface Source {
  /** Differs between servers. */
  readonly name: string;
  lease(request: LeaseRequest): Promise<readonly LeasedTask[]>;
  /** How many tasks are ready by priority; an empty list if the server does not answer soon. */
  readyNow(request: LeaseRequest): Promise<readonly number[]>;
  /** Waits until tasks are ready, and tells how many by priority. An empty list: the time is over. */
  ready(request: LeaseRequest): Promise<readonly number[]>;
}

/** The servers that may have tasks of some topics. */
export interface Sources {
  readonly isHere: boolean;
  readonly others: readonly Source[];
}

export interface LeaseHere {
  /** Waits no longer once it is interrupted, and then answers with what it has. */
  lease(request: LeaseRequest, interrupt?: AbortSignal): Promise<readonly LeasedTask[]>;
  ready(request: LeaseRequest): Promise<readonly number[]>;
  /** Releases leases at their owners, in the background. */
  release(leaseIds: readonly string[]): void;
}

/** A question stays open for so long. */
const WAIT_MS = 20_000;
/** The least time between two questions to a server. */
const AGAIN_MS = 250;
/** A call that has tasks spends at most this share of their lease on asking further servers. */
const ASKING_SHARE = 0.25;
/** The name of this server as a source. */
const HERE = '';

type Env = Pick<Environment, 'now' | 'monotonic' | 'timer' | 'random'>;

/** One pass of a call over its sources. */
interface Round {
  readonly tasks: LeasedTask[];
  /** The errors of sources, by their names. */
  readonly errors: Map<string, unknown>;
  /** When the call must answer, by the monotonic clock. Null: it has no tasks yet. */
  answerBy: number | null;
  /** The size of `tasks`. */
  bytes: number;
}

/** Calls that wait at one server for the same topics and priorities. They share one question. */
interface Question {
  readonly wakes: Set<() => void>;
  readonly ending: AbortController;
}

export class Leasing {
  readonly #env: Env;
  readonly #here: LeaseHere;
  readonly #sourcesOf: (topics: readonly string[] | undefined) => Sources;
  readonly #questions = new Map<string, Question>();
  /** Calls that wait. */
  readonly #waiting = new Set<() => void>();
  #turn = 0;

  /** @param sourcesOf finds the servers that hold these topics; without topics: all owners */
  constructor(env: Env, here: LeaseHere, sourcesOf: (topics: readonly string[] | undefined) => Sources) {
    this.#env = env;
    this.#here = here;
    this.#sourcesOf = sourcesOf;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  async lease(request: LeaseRequest, isStopped: () => boolean): Promise<readonly LeasedTask[]> {
    checkLease(request);
    const { signal, waitMs = 0, ...atOnce } = request;
    const deadline = this.#env.monotonic() + waitMs;
    for (;;) {
      const { isHere, others } = this.#sourcesOf(request.topics);
      const round: Round = { tasks: [], errors: new Map(), answerBy: null, bytes: 0 };
      if (others.length > 0) await this.#take(round, { isHere, others }, atOnce);
      const { tasks: found, errors } = round;
      if (found.length > 0 || signal?.aborted || isStopped()) return found;
      const healthy = { isHere: isHere && !errors.has(HERE), others: others.filter(({ name }) => !errors.has(name)) };
      if (errors.size > 0 && !healthy.isHere && healthy.others.length === 0) throw [...errors.values()][0];
      const leftMs = Math.max(0, Math.ceil(deadline - this.#env.monotonic()));
      if (leftMs === 0 && others.length > 0) return [];
      // The next round asks the failed sources again.
      const ms = errors.size > 0 ? Math.min(leftMs, PATIENCE_MS) : leftMs;
      const tasks = await this.#wait(healthy, { ...atOnce, waitMs: ms }, signal);
      if (tasks.length > 0 || leftMs === 0) return tasks;
    }
  }

  /** Shards have changed hands: calls that wait ask the new owners. */
  changed(): void {
    for (const wake of [...this.#waiting]) wake();
  }

  async #take(round: Round, { isHere, others }: Sources, request: LeaseRequest): Promise<void> {
    const { ready } = this.#here;
    const readyNow: Source['readyNow'] = (request) => ready(request).catch(() => []);
    const here: Source = { name: HERE, lease: (request) => this.#here.lease(request), readyNow, ready };
    const sources = isHere ? [here, ...others] : others;
    if (request.order === 'priority' && sources.length > 1) return this.#takeByTier(round, sources, request);
    const first = this.#turn++;
    for (let index = 0; index < sources.length; index++) {
      if (await this.#takeFrom(round, sources[(first + index) % sources.length]!, request)) return;
    }
  }

  /** The highest priority of all servers comes first. */
  async #takeByTier(round: Round, sources: readonly Source[], request: LeaseRequest): Promise<void> {
    const ready = await Promise.all(sources.map((source) => source.readyNow(request)));
    const givers = new Set<Source>();
    for (let tier = TIERS - 1; tier >= 0; tier--) {
      for (const [index, source] of sources.entries()) {
        if (!ready[index]![tier] || round.errors.has(source.name)) continue;
        // A server counts the tasks of a topic for each call. A second call could exceed the limit.
        if (request.maxPerTopic !== undefined && givers.has(source)) return;
        const before = round.tasks.length;
        if (await this.#takeFrom(round, source, { ...request, priorities: [tier] })) return;
        if (round.tasks.length > before) givers.add(source);
      }
    }
  }

  /** Adds the tasks or the error of one source to a round. @returns whether the round is over */
  async #takeFrom(round: Round, source: Source, request: LeaseRequest): Promise<boolean> {
    const env = this.#env;
    const { max = 1 } = request;
    const had = round.tasks.length;
    // Assumes that further tasks have the average size so far, so that few need to be released.
    const room = had === 0 ? max : Math.min(max - had, Math.floor(((ANSWER_BYTES - round.bytes) * had) / round.bytes));
    if (room <= 0) return true;
    const leasing = source.lease({ ...request, max: room }).catch((error: unknown) => {
      round.errors.set(source.name, error);
      return [];
    });
    const tasks = await (round.answerBy === null
      ? leasing
      : within(env, round.answerBy - env.monotonic(), leasing, null));
    if (tasks === null) {
      void leasing.then((late) => this.#here.release(late.map(({ leaseId }) => leaseId)));
      return true;
    }
    if (tasks.length === 0) return false;
    // One server's answer is within ANSWER_BYTES already. If it fills the call, measuring it would only cost time.
    if (had === 0 && tasks.length >= max) {
      round.tasks.push(...tasks);
      return true;
    }
    for (const [index, task] of tasks.entries()) {
      round.bytes += bytesOf(task);
      if (had > 0 && round.bytes > ANSWER_BYTES) {
        this.#here.release(tasks.slice(index).map(({ leaseId }) => leaseId));
        return true;
      }
      round.tasks.push(task);
    }
    const leaseMs = Math.min(...tasks.map(({ leaseUntil }) => leaseUntil)) - env.now();
    const answerBy = env.monotonic() + Math.min(PATIENCE_MS, leaseMs * ASKING_SHARE);
    round.answerBy = Math.min(round.answerBy ?? answerBy, answerBy);
    return round.tasks.length >= max || round.answerBy <= env.monotonic();
  }

  /** Leases what comes up here, until another server has something, or the time is over. */
  async #wait(
    { isHere, others }: Sources,
    request: LeaseRequest,
    signal: AbortSignal | undefined,
  ): Promise<readonly LeasedTask[]> {
    const ending = new AbortController();
    const wake = (): void => ending.abort();
    this.#waiting.add(wake);
    const cancels = others.map((source) => this.#ask(source, request, wake));
    cancels.push(whenOver(this.#env, null, signal, wake));
    try {
      if (isHere) return await this.#here.lease(request, ending.signal);
      await new Promise<void>((resolve) => cancels.push(whenOver(this.#env, request.waitMs!, ending.signal, resolve)));
      return [];
    } finally {
      this.#waiting.delete(wake);
      for (const cancel of cancels) cancel();
    }
  }

  /** @returns ends the wait */
  #ask(source: Source, { topics, priorities }: LeaseRequest, wake: () => void): () => void {
    const key = JSON.stringify([source.name, topics ?? null, priorities ?? null]);
    let question = this.#questions.get(key);
    if (question === undefined) {
      question = { wakes: new Set(), ending: new AbortController() };
      this.#questions.set(key, question);
      void this.#answer(key, question, source, {
        ...(topics === undefined ? {} : { topics }),
        ...(priorities === undefined ? {} : { priorities }),
      });
    }
    const { wakes, ending } = question;
    wakes.add(wake);
    return () => {
      wakes.delete(wake);
      if (wakes.size === 0 && this.#questions.get(key)?.ending === ending) {
        this.#questions.delete(key);
        ending.abort();
      }
    };
  }

  /** Wakes as many calls as there are tasks, and asks again for the others. */
  async #answer(key: string, question: Question, source: Source, request: LeaseRequest): Promise<void> {
    const { wakes, ending } = question;
    for (let failures = 0; this.#questions.get(key) === question; ) {
      const askedAt = this.#env.monotonic();
      try {
        const counts = await source.ready({ ...request, max: LEASE_TASKS, waitMs: WAIT_MS, signal: ending.signal });
        failures = 0;
        const ready = counts.reduce((sum, count) => sum + count, 0);
        for (const wake of [...wakes].slice(0, ready)) {
          wakes.delete(wake);
          wake();
        }
        if (this.#questions.get(key) !== question) return;
        if (wakes.size === 0) this.#questions.delete(key);
        else if (ready > 0 || this.#env.monotonic() - askedAt < AGAIN_MS) await pause(this.#env, AGAIN_MS);
      } catch {
        // The pings of `links.ts` log a peer that stays away.
        if (!ending.signal.aborted) await pause(this.#env, retryMs(this.#env, ++failures));
      }
    }
  }
}

/** The size of a task in an answer. Bytes count without their encoding, as they do in the engine. */
function bytesOf({ payload, progress, ...rest }: LeasedTask): number {
  const sizeOf = (value: unknown): number =>
    value instanceof Uint8Array ? value.length : Buffer.byteLength(JSON.stringify(value));
  return sizeOf(payload) + sizeOf(progress) + sizeOf(rest);
}
