/**
 * The lease fan-out collects tasks from all owners of the requested topics. Each call begins at the next owner, so
 * workers drain all owners evenly. If no owner has a task, the call watches them all, and leases again when one reports
 * a ready task.
 *
 * If an owner fails or hangs, the call returns the tasks that it already has. Otherwise those tasks would lose an
 * attempt.
 */

import { type Environment, pause, whenOver, within } from '../api/environment.ts';
import type { LeasedTask, LeaseRequest } from '../api/queue.ts';
import { checkLease } from '../api/validate.ts';
import { ANSWER_BYTES, LEASE_TASKS, TIERS } from '../core/bounds.ts';
import { KNOBS } from '../core/knobs.ts';
import { PEER_TIMEOUT_MS } from './peer-client.ts';
import { retryMs } from './triggered-job.ts';

/** A server that may have tasks for a lease call. */
export interface Source {
  /** Unique among the sources. */
  readonly name: string;
  lease(request: LeaseRequest): Promise<readonly LeasedTask[]>;
  /** The number of ready tasks in each tier. An empty list: the server did not answer in time. */
  readyNow(request: LeaseRequest): Promise<readonly number[]>;
  /** Waits for ready tasks, and returns their number in each tier. An empty list: the wait timed out. */
  ready(request: LeaseRequest): Promise<readonly number[]>;
}

/** The servers that own the requested topics: this server if `isHere`, and the peers in `others`. */
export interface Sources {
  readonly isHere: boolean;
  readonly others: readonly Source[];
}

export interface LeaseHere {
  /** Leases from this server's engine. `interrupt` ends the wait early. */
  lease(request: LeaseRequest, interrupt?: AbortSignal): Promise<readonly LeasedTask[]>;
  ready(request: LeaseRequest): Promise<readonly number[]>;
  /** Releases leases at their owners, in the background. */
  release(leaseIds: readonly string[]): void;
}

/** The minimum pause between two long polls of one watch. */
const REPOLL_MS = 250;
/** Once a call has tasks, the maximum fraction of their lease time that it spends on asking further servers. */
const FAN_OUT_SHARE = 0.25;
/** The `Source.name` of the local server. */
const HERE = '';

type Env = Pick<Environment, 'now' | 'monotonic' | 'timer' | 'random'>;

/** One pass of a call over its sources. */
interface Round {
  readonly tasks: LeasedTask[];
  /** The errors of sources, by their names. */
  readonly errors: Map<string, unknown>;
  /** When the call must answer, by the monotonic clock. Null: it has no tasks yet. */
  answerBy: number | null;
  /** The total size of `tasks`, in bytes. */
  bytes: number;
}

/** A long poll at one peer. All waiting calls for the same topics and priorities share it. */
interface Watch {
  readonly wakes: Set<() => void>;
  readonly ending: AbortController;
}

export class Leasing {
  readonly #env: Env;
  readonly #here: LeaseHere;
  readonly #sourcesOf: (topics: readonly string[] | undefined) => Sources;
  readonly #watches = new Map<string, Watch>();
  /** Each function wakes one waiting call. */
  readonly #waiting = new Set<() => void>();
  #rotation = 0;

  /** @param sourcesOf returns the owners of these topics, or all owners if `topics` is undefined */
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
    const { signal, waitMs = 0, ...immediate } = request;
    const deadline = this.#env.monotonic() + waitMs;
    for (;;) {
      const { isHere, others } = this.#sourcesOf(request.topics);
      const round: Round = { tasks: [], errors: new Map(), answerBy: null, bytes: 0 };
      if (others.length > 0) await this.#take(round, { isHere, others }, immediate);
      const { tasks: found, errors } = round;
      if (found.length > 0 || signal?.aborted || isStopped()) return found;
      const healthy = { isHere: isHere && !errors.has(HERE), others: others.filter(({ name }) => !errors.has(name)) };
      if (errors.size > 0 && !healthy.isHere && healthy.others.length === 0) throw [...errors.values()][0];
      const leftMs = Math.max(0, Math.ceil(deadline - this.#env.monotonic()));
      if (leftMs === 0 && others.length > 0) return [];
      // After an error, the wait is short, so that the next round retries the failed sources.
      const ms = errors.size > 0 ? Math.min(leftMs, PEER_TIMEOUT_MS) : leftMs;
      const tasks = await this.#wait(healthy, { ...immediate, waitMs: ms }, signal);
      if (tasks.length > 0 || leftMs === 0) return tasks;
    }
  }

  /** Wakes all waiting calls after shards have moved, so that they ask the new owners. */
  changed(): void {
    for (const wake of [...this.#waiting]) wake();
  }

  async #take(round: Round, { isHere, others }: Sources, request: LeaseRequest): Promise<void> {
    const { ready } = this.#here;
    const readyNow: Source['readyNow'] = (request) => ready(request).catch(() => []);
    const here: Source = { name: HERE, lease: (request) => this.#here.lease(request), readyNow, ready };
    const sources = isHere ? [here, ...others] : others;
    if (request.order === 'priority' && sources.length > 1) return this.#takeByTier(round, sources, request);
    const first = this.#rotation++;
    for (let index = 0; index < sources.length; index++) {
      if (await this.#takeFrom(round, sources[(first + index) % sources.length]!, request)) return;
    }
  }

  /** Leases tier by tier across all servers, highest tier first. */
  async #takeByTier(round: Round, sources: readonly Source[], request: LeaseRequest): Promise<void> {
    const ready = await Promise.all(sources.map((source) => source.readyNow(request)));
    const leasedFrom = new Set<Source>();
    for (let tier = TIERS - 1; tier >= 0; tier--) {
      for (const [index, source] of sources.entries()) {
        if (!ready[index]![tier] || round.errors.has(source.name)) continue;
        // A server applies `maxPerTopic` to each call separately, so a second call could exceed it.
        if (request.maxPerTopic !== undefined && leasedFrom.has(source)) return;
        const before = round.tasks.length;
        if (await this.#takeFrom(round, source, { ...request, priorities: [tier] })) return;
        if (round.tasks.length > before) leasedFrom.add(source);
      }
    }
  }

  /** Adds the tasks or the error of one source to a round. @returns whether the round is over */
  async #takeFrom(round: Round, source: Source, request: LeaseRequest): Promise<boolean> {
    const env = this.#env;
    const { max = 1 } = request;
    const had = round.tasks.length;
    // Estimates how many more tasks fit into the answer from the average size so far, so that few must be released.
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
    const answerBy = env.monotonic() + Math.min(PEER_TIMEOUT_MS, leaseMs * FAN_OUT_SHARE);
    round.answerBy = Math.min(round.answerBy ?? answerBy, answerBy);
    return round.tasks.length >= max || round.answerBy <= env.monotonic();
  }

  /** Long-polls the local engine, if it is a source. Ends early when a peer reports ready tasks. */
  async #wait(
    { isHere, others }: Sources,
    request: LeaseRequest,
    signal: AbortSignal | undefined,
  ): Promise<readonly LeasedTask[]> {
    const ending = new AbortController();
    const wake = (): void => ending.abort();
    this.#waiting.add(wake);
    const cancels = others.map((source) => this.#watch(source, request, wake));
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

  /** Subscribes a waiting call to the shared long poll at a peer. @returns a function that unsubscribes it */
  #watch(source: Source, { topics, priorities }: LeaseRequest, wake: () => void): () => void {
    const key = JSON.stringify([source.name, topics ?? null, priorities ?? null]);
    let watch = this.#watches.get(key);
    if (watch === undefined) {
      watch = { wakes: new Set(), ending: new AbortController() };
      this.#watches.set(key, watch);
      void this.#poll(key, watch, source, {
        ...(topics === undefined ? {} : { topics }),
        ...(priorities === undefined ? {} : { priorities }),
      });
    }
    const { wakes, ending } = watch;
    wakes.add(wake);
    return () => {
      wakes.delete(wake);
      if (wakes.size === 0 && this.#watches.get(key)?.ending === ending) {
        this.#watches.delete(key);
        ending.abort();
      }
    };
  }

  /** Polls the peer while the watch has waiting calls. It wakes one call for each ready task. */
  async #poll(key: string, watch: Watch, source: Source, request: LeaseRequest): Promise<void> {
    const { wakes, ending } = watch;
    for (let failures = 0; this.#watches.get(key) === watch; ) {
      const askedAt = this.#env.monotonic();
      try {
        const counts = await source.ready({
          ...request,
          max: LEASE_TASKS,
          waitMs: KNOBS.peerPollMs,
          signal: ending.signal,
        });
        failures = 0;
        const ready = counts.reduce((sum, count) => sum + count, 0);
        for (const wake of [...wakes].slice(0, ready)) {
          wakes.delete(wake);
          wake();
        }
        if (this.#watches.get(key) !== watch) return;
        if (wakes.size === 0) this.#watches.delete(key);
        else if (ready > 0 || this.#env.monotonic() - askedAt < REPOLL_MS) await pause(this.#env, REPOLL_MS);
      } catch {
        // No log line is needed here: the link monitor reports a peer that stays unreachable.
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
