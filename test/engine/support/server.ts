/** A test server: the engine with a virtual clock, on an in-memory store into which a test can inject faults. */

import { silentLogger } from '../../../src/api/logger.ts';
import type { EngineOptions } from '../../../src/engine/engine.ts';
import { EngineQueue } from '../../../src/engine/engine-queue.ts';
import { MemoryStore, MemoryTables } from '../../../src/storage/memory.ts';
import { type Change, type Store, StoreUnavailableError, type TrimmedRange } from '../../../src/storage/store.ts';
import type { KeyOf, Rows, Table } from '../../../src/storage/tables.ts';
import { VirtualClock } from '../../../src/testing/virtual-clock.ts';

/**
 * A fault at a commit. The store refuses the commit, or the server dies before or after the commit is durable.
 */
export type CommitFault = 'refused' | 'died before' | 'died after';

/** A store that can refuse commits, simulate a crash, and delay range reads. */
export class FaultyStore extends MemoryStore {
  /** The number of non-empty commits. */
  commits = 0;
  /** Resolves at the simulated crash. The store answers no commit after it. */
  readonly died: Promise<void>;
  #die = (): void => {};
  #isDead = false;
  #fault: { readonly at: number; readonly kind: CommitFault } | null = null;
  /** Refuses all commits and reads. */
  isFailing = false;
  #isRefusing = false;
  readonly #readErrors = new Map<string, Error>();
  #held: (() => void)[] | null = null;

  constructor(tables: MemoryTables, now: () => number, segmentSize?: number) {
    super(tables, now, segmentSize);
    this.died = new Promise((resolve) => {
      this.#die = resolve;
    });
  }

  /** Injects a fault into a later non-empty commit. @param index 1: the next commit; 0: no commit */
  failCommit(index: number, kind: CommitFault = 'refused'): void {
    this.#fault = index === 0 ? null : { at: this.commits + index, kind };
  }

  /** Makes each read of a topic's tasks fail. */
  failTasksOf(topic: string, error: Error): void {
    this.#readErrors.set(topic, error);
  }

  #checkReadable(table: Table, keys: readonly object[]): void {
    if (this.isFailing) throw new StoreUnavailableError('the disk is gone');
    if (table !== 'task' && table !== 'delayed') return;
    for (const { topic } of keys as readonly KeyOf<'topic'>[])
      if (this.#readErrors.has(topic)) throw this.#readErrors.get(topic);
  }

  /** Delays each range read until the test calls `answerRange`. The read returns the rows as they were when it began. */
  holdRanges(): void {
    this.#held = [];
  }

  answerRange(): void {
    this.#held!.shift()!();
  }

  override async read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    this.#checkReadable(table, keys);
    return super.read(table, keys);
  }

  override async readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]> {
    this.#checkReadable(table, [from]);
    const rows = await super.readRange(table, from, limit);
    const held = this.#held;
    if (held !== null) await new Promise<void>((resolve) => held.push(resolve));
    return rows;
  }

  override commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void> {
    if (changes.length > 0) this.commits++;
    const fault = changes.length > 0 && this.#fault?.at === this.commits ? this.#fault.kind : null;
    if (fault === 'died after') void super.commit(changes, trimmed);
    if (fault === 'died before' || fault === 'died after') {
      this.#isDead = true;
      this.#die();
    }
    if (this.#isDead) return new Promise(() => {});
    if (fault === null && !this.isFailing && !this.#isRefusing) return super.commit(changes, trimmed);
    // Later commits may depend on this one, so refuse them too until the engine has seen the error.
    this.#isRefusing = true;
    const refused = Promise.reject(new StoreUnavailableError('the disk is full'));
    void refused
      .catch(() => {})
      .then(() => {
        this.#isRefusing = false;
      });
    return refused;
  }
}

export class Server {
  /** Lets a test write `const { server, queue } = await started(options)`. */
  readonly server: Server = this;
  readonly clock: VirtualClock;
  tables: MemoryTables;
  /** The segment size of the stores that `start` opens. Undefined: the default. */
  segmentSize: number | undefined;
  store!: FaultyStore;
  queue!: EngineQueue;

  constructor(startsAt = 1_700_000_000_000, tables = new MemoryTables(), seed = 1) {
    this.tables = tables;
    this.clock = new VirtualClock(startsAt, seed);
  }

  /** Starts a new engine on the same tables. The old engine is not stopped, which simulates a crash. */
  async start(options: Partial<EngineOptions> = {}): Promise<EngineQueue> {
    this.store = new FaultyStore(this.tables, this.clock.environment.now, this.segmentSize);
    this.queue = await this.startOn(this.store, { scanner: false, ...options });
    return this.queue;
  }

  /** Stops the engine, and starts a new one `downMs` later. */
  async restart(options: Partial<EngineOptions> = {}, downMs = 0): Promise<EngineQueue> {
    await this.queue.stop();
    if (downMs > 0) await this.pass(downMs);
    return this.start(options);
  }

  /** Starts an engine on this server's clock, but on a store of the test. */
  startOn(store: Store, options: Partial<EngineOptions> = {}, log = silentLogger): Promise<EngineQueue> {
    return EngineQueue.start(store, { ...this.clock.environment, soon: queueMicrotask, ...options }, log);
  }

  /** Opens another store on the tables, which fences the earlier ones. */
  openStore<Overrides extends Partial<Store>>(overrides: Overrides): MemoryStore & Overrides {
    return Object.assign(new MemoryStore(this.tables, this.clock.environment.now), overrides);
  }

  /** Changes a stored row without the engine's knowledge. */
  damage<T extends Table>(table: T, key: KeyOf<T>, patchOf: (row: Rows[T]) => Partial<Rows[T]>): void {
    const before = this.tables.find(table, key) as Rows[T];
    const after = { ...before, ...patchOf(before), version: before.version + 1 };
    this.tables.apply([{ table, before, after } as Change]);
  }

  async pass(ms: number): Promise<void> {
    await this.clock.goTo(this.clock.now + ms, () => this.settle());
  }

  /** Runs all pending work without moving the clock. */
  async settle(): Promise<void> {
    for (let turn = 0; turn < 60; turn++) await null;
    // A timer of 0 ms needs a turn of the event loop.
    await this.clock.turn();
  }
}

export async function started(options?: Partial<EngineOptions>): Promise<Server> {
  const server = new Server();
  await server.start(options);
  return server;
}
