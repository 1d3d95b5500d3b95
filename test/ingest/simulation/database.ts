import type { Database } from 'better-sqlite3';
import {
  type Keep,
  type ListInputs,
  type Move,
  type Opened,
  type Owner,
  type SinkPort,
  WriteError,
  type WriteMoves,
} from '../../../src/ingest/ports.ts';
import type { SeededRandom } from '../../../src/testing/seeded-random.ts';
import type { Timeline } from '../../../src/testing/timeline.ts';
import type { Host } from './host.ts';

/** `write` throws this for a record that breaks the connection to the database. */
export class Crash extends Error {}

export interface DatabaseFaults {
  /** The probability that a commit's answer is lost. The commit is then applied at once, later, or never. */
  readonly unknown: number;
  /** The probability that any other call fails. */
  readonly failure: number;
  /** The probability that a call gets no answer at all. */
  readonly silence: number;
  /** The probability that a call is slow, up to the commit time-out. */
  readonly slow: number;
}

/** Longer than any run. */
const NEVER_MS = 1e9;

/** The owner of an input, as the simulator observed it. */
interface Ownership {
  token: string;
  heardAt: number;
  isLetGo: boolean;
}

/**
 * A faulty network in front of the real SQLite sink. It checks that only the owner moves an input, and that a healthy
 * owner never loses one.
 */
export class SimulatedDatabase {
  readonly #sink: SinkPort<Database>;
  readonly #time: Timeline;
  readonly #random: SeededRandom;
  readonly #complain: (what: string) => void;
  readonly #owners = new Map<string, Ownership>();
  faults: DatabaseFaults;
  /** All calls fail until this time. */
  downUntil = 0;
  /** The commits that wait in the real sink for a turn of the event loop. */
  pendingCommits = 0;

  constructor(
    sink: SinkPort<Database>,
    time: Timeline,
    random: SeededRandom,
    faults: DatabaseFaults,
    complain: (what: string) => void,
  ) {
    this.#sink = sink;
    this.#time = time;
    this.#random = random;
    this.faults = faults;
    this.#complain = complain;
  }

  portOf(host: Host): SinkPort<Database> {
    const call = <A>(work: () => Promise<A>): Promise<A> =>
      host.call(this.#ms(), this.#answerMs(), () => {
        this.#fail(this.faults.failure);
        return work();
      });
    return {
      prepare: (pipeline) => this.#sink.prepare(pipeline),
      open: (owner, keys, revive) => call(() => this.#open(owner, keys, revive)),
      commit: (owner, moves, write) => this.#commitFrom(host, owner, moves, write),
      prune: (pipeline: string, keep: Keep, limit) => call(() => this.#sink.prune(pipeline, keep, limit)),
      partlyStored: (pipeline, names) => call(() => this.#sink.partlyStored(pipeline, names)),
      list: (pipeline: string, request: ListInputs) => call(() => this.#sink.list(pipeline, request)),
    };
  }

  #commitFrom(host: Host, owner: Owner, moves: readonly Move[], write: WriteMoves<Database>) {
    const commit = () => this.#commit(owner, moves, write);
    return host.call(this.#ms(), this.#answerMs(), async () => {
      this.#fail(0);
      if (this.#random.next() >= this.faults.unknown) return commit();
      const how = this.#random.next();
      if (how < 0.4) await commit().catch(() => {});
      // The commit arrives after the caller has given up.
      else if (how < 0.7) this.#time.after(this.#random.next() * 5_000, () => void commit().catch(() => {}));
      throw new Error('the connection broke during COMMIT');
    });
  }

  async #open(owner: Owner, keys: readonly string[], revive: boolean): Promise<Opened> {
    const opened = await this.#sink.open(owner, keys, revive);
    for (const [key, standing] of opened.standings) {
      if (standing.is !== 'mine') continue;
      const before = this.#owners.get(key);
      // Allow for rounding: the sink uses whole milliseconds.
      const isWell = before !== undefined && this.#time.now - before.heardAt < 2 * owner.commitTimeoutMs - 1;
      if (before?.token !== owner.token && isWell && !before.isLetGo)
        this.#complain(`${key} was taken from a live owner`);
      this.#owners.set(key, { token: owner.token, heardAt: this.#time.now, isLetGo: false });
    }
    return opened;
  }

  async #commit(owner: Owner, moves: readonly Move[], write: WriteMoves<Database>): Promise<ReadonlySet<string>> {
    this.pendingCommits++;
    const passed = await this.#sink
      .commit(owner, moves, write)
      .catch((error: unknown) => {
        // The sink does not recognise this failure as the fault of a record.
        throw error instanceof WriteError && error.cause instanceof Crash ? error.cause : error;
      })
      .finally(() => this.pendingCommits--);
    for (const { key, from, state } of moves) {
      if (!passed.has(key)) continue;
      if (from.is === 'mine' && this.#owners.get(key)?.token !== owner.token) {
        this.#complain(`${key} was moved by a worker that does not own it`);
      }
      this.#owners.set(key, { token: owner.token, heardAt: this.#time.now, isLetGo: state !== 'reading' });
    }
    return passed;
  }

  #fail(share: number): void {
    if (this.#time.now < this.downUntil || this.#random.next() < share) throw new Error('the database does not answer');
  }

  #answerMs(): number {
    return this.#random.next() < this.faults.silence ? NEVER_MS : this.#ms();
  }

  #ms(): number {
    const isSlow = this.#random.next() < this.faults.slow;
    return 1 + this.#random.next() * (isSlow ? 60_000 : 300);
  }
}
