/**
 * A group commit puts all waiting commits into one record of the journal. A conditional write is slow, so sharing it is
 * what makes the store fast.
 *
 * One record is in flight at a time. If Cassandra refuses it, its commits fail, and so do all later ones, which may
 * build on them. The row buffer then rolls back to its durable state.
 *
 * Besides its commits, a record holds data that is not in the tables yet:
 * - large content whose chunk write has failed;
 * - the unwritten rows of the old record that it overwrites, because the journal reuses its 64 records in turn.
 *
 * If the record gets too large, the batcher waits up to `TABLES_MS` for that data to reach the tables. If the old rows
 * alone exceed `KNOBS.carriedBytes`, and the tables keep refusing them, no commit can succeed. The server then closes
 * its own journal (`Journal.abandon`), which starts a failover. A new owner can serve a shard once the tables accept
 * the shard's rows, so only the shards of the refused rows stay unavailable.
 */
import { backoffMs } from '../../core/backoff.ts';
import { KNOBS } from '../../core/knobs.ts';
import { nextTurn, pause, type Runtime, within } from '../../core/runtime.ts';
import { FencedError, StoreUnavailableError } from '../store.ts';
import type { Journal } from './journal.ts';
import type { ChunkWrite, LargeContent } from './large-content.ts';
import { toRecord } from './record.ts';
import type { RowBuffer } from './row-buffer.ts';
import type { Draft, PendingCommit } from './row-buffer-entries.ts';
import type { WriteBehind } from './write-behind.ts';

/** The maximum size of a journal record. Cassandra accepts at most 16 MiB in one write, including overhead. */
const MAX_RECORD_BYTES = 12 * 1024 * 1024;
/** How long an oversized record waits for writes to the tables, before its commits fail. */
const TABLES_MS = 10_000;
/**
 * The batcher stops waiting for chunk writes if none succeeds for this long. With a slow journal it waits longer: twice
 * the duration of the last journal write. The unwritten content then goes into the journal record, if it fits.
 */
const CHUNKS_MS = 500;
const RETRY = { backoffMs: 50, maxBackoffMs: 1_000 };
/**
 * The number of event-loop turns that the batcher waits between records. A worker that has just got its answer needs
 * two turns to lease again, and two to commit. The wait lets that commit join the next record.
 */
const TURNS_BETWEEN_RECORDS = 4;

interface Waiter {
  readonly commit: PendingCommit;
  resolve(): void;
  reject(error: unknown): void;
}

export class RecordBatcher {
  /** Resolves when all waiting commits are done. Null: the batcher is idle. */
  running: Promise<void> | null = null;
  /** Set once the journal is closed, by a peer or by `Journal.abandon`. No commit can succeed then. */
  fenced: FencedError | null = null;
  readonly #runtime: Runtime;
  readonly #journal: Journal;
  readonly #buffer: RowBuffer;
  readonly #large: LargeContent;
  readonly #writeBehind: WriteBehind;
  readonly #onDurable: () => void;
  readonly #waiters: Waiter[] = [];
  /** How long the last journal write took. The time-out of chunk writes grows with it. */
  #appendMs = 0;

  /** @param onDurable runs after each record */
  constructor(
    runtime: Runtime,
    journal: Journal,
    buffer: RowBuffer,
    large: LargeContent,
    writeBehind: WriteBehind,
    onDurable: () => void,
  ) {
    this.#runtime = runtime;
    this.#journal = journal;
    this.#buffer = buffer;
    this.#large = large;
    this.#writeBehind = writeBehind;
    this.#onDurable = onDurable;
  }

  /** Resolves when the journal has the commit. @param onRefused see `Store.commit` */
  add(commit: PendingCommit, onRefused: () => void): Promise<void> {
    return new Promise((resolve, reject) => {
      const refuse = (error: unknown): void => {
        onRefused();
        reject(error);
      };
      this.#waiters.push({ commit, resolve, reject: refuse });
      this.running ??= this.#run();
    });
  }

  async #run(): Promise<void> {
    while (this.#waiters.length > 0) {
      const { group, bytes } = this.#takeGroup();
      const commits = group.map(({ commit }) => commit);
      const time = this.#journal.nextTime();
      let draft: Draft;
      try {
        draft = await this.#append(commits, bytes, time);
      } catch (error) {
        if (error instanceof FencedError) this.fenced = error;
        if (error instanceof StoreUnavailableError) this.#large.rollBack(commits);
        this.#buffer.rollBack();
        for (const { reject } of [...group, ...this.#waiters.splice(0)]) reject(error);
        continue;
      }
      this.#buffer.confirm(draft, time, this.#journal.count - 1);
      for (const { resolve } of group) resolve();
      this.#onDurable();
      for (let turn = 0; turn < TURNS_BETWEEN_RECORDS; turn++) await nextTurn(this.#runtime);
    }
    this.running = null;
  }

  async #append(commits: readonly PendingCommit[], bytes: number, time: number): Promise<Draft> {
    const largeBytes = bytes > KNOBS.recordBytes ? KNOBS.largeInLargeRecordBytes : KNOBS.largeBytes;
    let writes = this.#large.writesOf(commits, largeBytes, time);
    const draftOf = (commits: readonly PendingCommit[]) =>
      this.#buffer.draft(commits, time, this.#journal.count - KNOBS.journalRecords);
    for (let attempt = 1, deadline: number | null = null; ; attempt++) {
      // The first attempt writes no chunks to partitions whose writes are failing, because waiting for their time-outs
      // would delay all commits. The skipped values go into the journal record instead, if they fit.
      const isPutOff = ({ partition }: ChunkWrite): boolean => attempt === 1 && this.#writeBehind.isStalled(partition);
      const putOff = writes.filter(isPutOff);
      const failures = await this.#writeChunks(
        writes.filter((write) => !isPutOff(write)),
        attempt === 1 ? Math.max(CHUNKS_MS, 2 * this.#appendMs) : TABLES_MS,
      );
      writes = [...putOff, ...failures.keys()];
      const draft = draftOf(commits);
      const record = draft.writes.length === 0 ? null : toRecord(draft.writes);
      const recordBytes = Buffer.byteLength(record ?? '');
      const carriesTooMuch =
        recordBytes > KNOBS.carriedBytes && Buffer.byteLength(toRecord(draftOf([]).writes)) > KNOBS.carriedBytes;
      if (recordBytes <= MAX_RECORD_BYTES && !carriesTooMuch) {
        for (const write of writes) write.discard();
        const sentAt = this.#runtime.monotonic();
        await this.#journal.append(record, time, this.#buffer.oldestRecord);
        this.#appendMs = this.#runtime.monotonic() - sentAt;
        return draft;
      }
      const tooLarge = `failed to commit ${recordBytes} bytes; the limit is ${MAX_RECORD_BYTES}`;
      if (writes.length + draft.moved.size === 0) throw new StoreUnavailableError(tooLarge);
      deadline ??= this.#runtime.monotonic() + TABLES_MS;
      if (this.#runtime.monotonic() >= deadline) {
        for (const write of writes) write.discard();
        const isStalled = [...draft.moved].some((partition) => this.#writeBehind.isStalled(partition));
        if (carriesTooMuch && isStalled) await this.#journal.abandon();
        const [cause] = failures.values();
        throw new StoreUnavailableError(`${tooLarge}, and the tables took too little in ${TABLES_MS} ms`, { cause });
      }
      await pause(this.#runtime, backoffMs(attempt, RETRY, this.#runtime.random()));
    }
  }

  /**
   * Runs chunk writes concurrently, until all have ended, or none has succeeded for `idleMs`.
   * @returns the writes that have not succeeded, each with its error if it has one
   */
  async #writeChunks(writes: readonly ChunkWrite[], idleMs: number): Promise<ReadonlyMap<ChunkWrite, unknown>> {
    const left = new Map<ChunkWrite, unknown>(writes.map((write) => [write, undefined]));
    const run = (write: ChunkWrite) =>
      write.run().then(
        () => left.delete(write),
        (error: unknown) => left.set(write, error),
      );
    const ended = Promise.all(writes.map(run));
    for (let before = Number.POSITIVE_INFINITY; left.size > 0 && left.size < before;) {
      before = left.size;
      await within(this.#runtime, idleMs, ended, []);
    }
    for (const write of writes) if (!left.has(write)) write.keep();
    return new Map(left);
  }

  /** Removes and returns the oldest waiting commits, as many as fit into one journal record, and their size. */
  #takeGroup(): { readonly group: readonly Waiter[]; readonly bytes: number } {
    let [count, bytes] = [0, 0];
    for (const { commit } of this.#waiters) {
      const more = Math.max(0, commit.bytes - this.#large.bytesAheadOf(commit));
      if (count > 0 && bytes + more > KNOBS.recordBytes) break;
      bytes += more;
      count++;
    }
    return { group: this.#waiters.splice(0, count), bytes };
  }
}
