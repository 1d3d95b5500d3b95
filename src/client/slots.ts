/**
 * The slots of one `run` or `runBatch`. A slot is a loop that takes tasks from the fetcher, and passes them to the
 * runner.
 */
import { LEASE_TASKS } from '../core/bounds.ts';
import type { Delivery } from './delivery.ts';
import type { Fetcher } from './fetcher.ts';
import type { Runner, Work } from './runner.ts';
import type { Settlements } from './settlements.ts';
import type { RunSettings } from './subscriber-options.ts';

export interface SlotsHost extends Pick<Settlements, 'untilRoom'> {
  readonly fetcher: Fetcher;
  readonly runner: Runner;
  /**
   * Parses the payload. A task that may have crashed a worker first waits until it may start (`suspects.ts`). Returns
   * null if there is nothing to await. Never rejects, but may settle the task.
   */
  prepare(delivery: Delivery): Promise<void> | null;
}

export class Slots {
  readonly settings: RunSettings;
  readonly #host: SlotsHost;
  readonly #work: Work;
  /** The number of slots whose loop is running. */
  #loops = 0;
  /**
   * Set once `run` has rejected. Busy slots then take no further tasks. Otherwise, if the user calls `run` again, the
   * old and the new slots together would exceed `concurrency`.
   */
  #hasFailed = false;

  constructor(host: SlotsHost, work: Work, settings: RunSettings) {
    this.#host = host;
    this.#work = work;
    this.settings = settings;
  }

  /** Works on tasks until the fetcher stops. @throws the error of a lease call that the queue has refused */
  async run(): Promise<void> {
    const { fetcher, runner } = this.#host;
    const { concurrency, size, waitMs } = this.settings;
    const take = () => (this.#hasFailed ? Promise.resolve([]) : fetcher.takeMany(size, waitMs));
    try {
      await Promise.all(Array.from({ length: concurrency }, () => this.#loop(take)));
    } catch (error) {
      this.#hasFailed = true;
      throw error;
    }
    await runner.allSettled();
  }

  /** During a drain, uses a free slot to run tasks whose results other handlers are waiting for. Never rejects. */
  async serveAwaited(): Promise<void> {
    const { concurrency, size } = this.settings;
    if (this.#loops < concurrency) await this.#loop(() => this.#host.fetcher.takeAwaited(size));
  }

  async #loop(take: () => Promise<readonly Delivery[]>): Promise<void> {
    const { fetcher, runner, prepare, untilRoom } = this.#host;
    const { gate } = fetcher;
    this.#loops++;
    try {
      for (let taken = await take(); taken.length > 0; taken = await take()) {
        for (const task of taken) {
          const preparing = prepare(task);
          if (preparing !== null) await preparing;
        }
        if (gate.hasTimeOuts) await gate.ownTurn(taken);
        else for (let turn = gate.nextTurn(); turn !== null; turn = gate.nextTurn()) await turn;
        const tasks = taken.filter(({ isOpen }) => isOpen);
        if (tasks.length === 0) continue;
        const begunAt = performance.now();
        await runner.run(tasks, this.#work);
        fetcher.automaticPrefetch.finished(begunAt, tasks.length);
        if (runner.settling >= LEASE_TASKS) await runner.allSettled();
        // Takes no new task while too many results are unsent. Otherwise results would pile up on a slow network, and
        // finished tasks would time out before their acks arrive.
        const room = untilRoom();
        if (room !== null) await room;
      }
    } finally {
      this.#loops--;
    }
  }
}
