/**
 * Leases tasks from all servers that may have some. Each call begins with a different server, so that the work is taken
 * evenly. If no server has a task, the call waits at all of them. The first server with a task says so, and the call leases
 * there.
 */
import { LEASE_TASKS, TIERS } from '../core/bounds.ts';
import type { LeasedTask, LeaseRequest } from '../queue/api.ts';
import { type Environment, pause, whenOver } from '../queue/environment.ts';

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
}

/** A question stays open for so long. */
const WAIT_MS = 20_000;
/** After a failure a server is asked again. */
const AGAIN_MS = 250;

/** Calls that wait at one server for the same topics and priorities. They share one question. */
interface Question {
  readonly wakes: Set<() => void>;
  readonly ending: AbortController;
}

export class Leasing {
  readonly #env: Pick<Environment, 'monotonic' | 'timer'>;
  readonly #here: LeaseHere;
  readonly #sourcesOf: (topics: readonly string[] | undefined) => Sources;
  readonly #questions = new Map<string, Question>();
  /** Calls that wait. */
  readonly #waiting = new Set<() => void>();
  #turn = 0;

  /** @param sourcesOf finds the servers that hold these topics; without topics: all holders */
  constructor(
    env: Pick<Environment, 'monotonic' | 'timer'>,
    here: LeaseHere,
    sourcesOf: (topics: readonly string[] | undefined) => Sources,
  ) {
    this.#env = env;
    this.#here = here;
    this.#sourcesOf = sourcesOf;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  async lease(request: LeaseRequest, isStopped: () => boolean): Promise<readonly LeasedTask[]> {
    const { signal, waitMs = 0, ...atOnce } = request;
    const deadline = this.#env.monotonic() + waitMs;
    for (;;) {
      const sources = this.#sourcesOf(request.topics);
      const found = sources.others.length > 0 ? await this.#take(sources, atOnce) : [];
      const leftMs = Math.max(0, Math.ceil(deadline - this.#env.monotonic()));
      const isOver = found.length > 0 || (leftMs === 0 && sources.others.length > 0);
      if (isOver || signal?.aborted || isStopped()) return found;
      const tasks = await this.#wait(sources, { ...atOnce, waitMs: leftMs }, signal);
      if (tasks.length > 0 || leftMs === 0) return tasks;
    }
  }

  /** Shards have changed hands: calls that wait ask the new holders. */
  changed(): void {
    for (const wake of [...this.#waiting]) wake();
  }

  async #take({ isHere, others }: Sources, request: LeaseRequest): Promise<readonly LeasedTask[]> {
    const { ready } = this.#here;
    const here: Source = { name: '', lease: (request) => this.#here.lease(request), readyNow: ready, ready };
    const sources = isHere ? [here, ...others] : others;
    if (request.order === 'priority' && sources.length > 1) return this.#takeByTier(sources, request);
    const { max = 1 } = request;
    const tasks: LeasedTask[] = [];
    const first = this.#turn++ % Math.max(1, sources.length);
    for (let nth = 0; nth < sources.length && tasks.length < max; nth++) {
      const source = sources[(first + nth) % sources.length]!;
      tasks.push(...(await source.lease({ ...request, max: max - tasks.length })));
    }
    return tasks;
  }

  /** The highest priority of all servers comes first. */
  async #takeByTier(sources: readonly Source[], request: LeaseRequest): Promise<readonly LeasedTask[]> {
    const { max = 1, maxPerTopic = max } = request;
    const ready = await Promise.all(sources.map((source) => source.readyNow(request)));
    const tasks: LeasedTask[] = [];
    for (let tier = TIERS - 1; tier >= 0; tier--) {
      for (const [nth, source] of sources.entries()) {
        if (tasks.length >= max || !ready[nth]![tier]) continue;
        const found = await source.lease({ ...request, priorities: [tier], max: max - tasks.length, maxPerTopic });
        tasks.push(...found);
      }
    }
    return tasks;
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
    while (this.#questions.get(key) === question) {
      try {
        const counts = await source.ready({ ...request, max: LEASE_TASKS, waitMs: WAIT_MS, signal: ending.signal });
        const ready = counts.reduce((sum, count) => sum + count, 0);
        for (const wake of [...wakes].slice(0, ready)) {
          wakes.delete(wake);
          wake();
        }
        if (wakes.size === 0) this.#questions.delete(key);
        else if (ready > 0) await pause(this.#env, AGAIN_MS);
      } catch {
        await pause(this.#env, AGAIN_MS);
      }
    }
  }
}
