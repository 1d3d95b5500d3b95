/**
 * A group commit puts all waiting commits into one record of the journal. A conditional write is slow, so sharing it is what
 * makes the store fast.
 *
 * One record is in flight at a time. If Cassandra refuses it, its commits fail, and so do all later ones, which may build on
 * them. The row buffer then rolls back to its durable state.
 */
import { KNOBS } from '../../core/knobs.ts';
import { nextTurn, type Runtime } from '../../core/runtime.ts';
import { FencedError, StoreUnavailableError } from '../store.ts';
import type { Journal } from './journal.ts';
import type { LargeContent } from './large-content.ts';
import type { Draft, PendingCommit } from './pending-writes.ts';
import { toRecord } from './record.ts';
import type { RowBuffer } from './row-buffer.ts';

/** The maximum size of a journal record. Cassandra accepts at most 16 MiB in one write, including overhead. */
const MAX_RECORD_BYTES = 12 * 1024 * 1024;
/** The event-loop turns to wait between records: one for a worker's next lease call, one for its commit, and a yield for each. */
const TURNS_BETWEEN_RECORDS = 4;

interface Waiter {
  readonly commit: PendingCommit;
  resolve(): void;
  reject(error: unknown): void;
}

export class RecordBatcher {
  /** Resolves when no commit waits. Null: none waits now. */
  running: Promise<void> | null = null;
  /** When the last record began, by the monotonic clock. */
  startedAt = Number.NEGATIVE_INFINITY;
  /** Set after another server has closed the journal. No commit can succeed then. */
  fenced: FencedError | null = null;
  readonly #runtime: Runtime;
  readonly #journal: Journal;
  readonly #buffer: RowBuffer;
  readonly #large: LargeContent;
  readonly #onDurable: () => void;
  readonly #waiters: Waiter[] = [];

  /** @param onDurable runs after each record */
  constructor(runtime: Runtime, journal: Journal, buffer: RowBuffer, large: LargeContent, onDurable: () => void) {
    this.#runtime = runtime;
    this.#journal = journal;
    this.#buffer = buffer;
    this.#large = large;
    this.#onDurable = onDurable;
  }

  /** Resolves when the journal has the commit. */
  add(commit: PendingCommit): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiters.push({ commit, resolve, reject });
      this.running ??= this.#run();
    });
  }

  async #run(): Promise<void> {
    while (this.#waiters.length > 0) {
      const group = this.#takeGroup();
      const commits = group.map(({ commit }) => commit);
      const time = this.#journal.nextTime();
      this.startedAt = this.#runtime.monotonic();
      let draft: Draft;
      try {
        draft = await this.#append(commits, time);
      } catch (error) {
        if (error instanceof FencedError) this.fenced = error;
        this.#buffer.rollBack();
        for (const { reject } of [...group, ...this.#waiters.splice(0)]) reject(error);
        continue;
      }
      this.#buffer.confirm(draft, time, this.#journal.count - 1);
      for (const { resolve } of group) resolve();
      this.#onDurable();
      // The pause lets the workers that were just answered join the next record.
      for (let turn = 0; turn < TURNS_BETWEEN_RECORDS; turn++) await nextTurn(this.#runtime);
    }
    this.running = null;
  }

  async #append(commits: readonly PendingCommit[], time: number): Promise<Draft> {
    const bytes = commits.reduce((sum, commit) => sum + commit.bytes, 0);
    await this.#large.writeOf(
      commits,
      bytes > KNOBS.recordBytes ? KNOBS.largeInLargeRecordBytes : KNOBS.largeBytes,
      time,
    );
    const draft = this.#buffer.draft(commits, time, this.#journal.count - KNOBS.journalRecords);
    const record = draft.writes.length === 0 ? null : toRecord(draft.writes);
    const recordBytes = Buffer.byteLength(record ?? '');
    if (recordBytes > MAX_RECORD_BYTES) {
      throw new StoreUnavailableError(`failed to commit ${recordBytes} bytes; the limit is ${MAX_RECORD_BYTES}`);
    }
    await this.#journal.append(record, time, this.#buffer.oldestRecord);
    return draft;
  }

  /** Removes and returns the oldest waiting commits, as many as fit into one journal record. */
  #takeGroup(): readonly Waiter[] {
    let [count, bytes] = [0, 0];
    for (const { commit } of this.#waiters) {
      bytes += commit.bytes;
      if (count > 0 && bytes > KNOBS.recordBytes) break;
      count++;
    }
    return this.#waiters.splice(0, count);
  }
}
