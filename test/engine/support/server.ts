/** A queue whose time stands still, on a store in memory that fails when a test says so. */

import { silentLogger } from '../../../src/api/logger.ts';
import type { EngineOptions } from '../../../src/engine/engine.ts';
import { EngineQueue } from '../../../src/engine/queue.ts';
import { MemoryStore, MemoryTables } from '../../../src/storage/memory.ts';
import { type Change, StoreUnavailableError, type TrimmedRange } from '../../../src/storage/store.ts';
import type { KeyOf, Rows, Table } from '../../../src/storage/tables.ts';
import { VirtualClock } from '../../../src/testing/virtual-clock.ts';

/**
 * What happens at a commit: the store refuses it, or the server dies, before the commit is durable or before its answer
 * has come.
 */
export type Trouble = 'refused' | 'died before' | 'died after';

/** Refuses commits and keeps reads waiting, if it is told to. */
export class UnsteadyStore extends MemoryStore {
  /** Commits that changed something. */
  commits = 0;
  /** Resolves when the server is dead: from then on, nothing is answered. */
  readonly died: Promise<void>;
  #die = (): void => {};
  #isDead = false;
  #trouble: { readonly at: number; readonly kind: Trouble } | null = null;
  /** Refuses all commits and reads. */
  isFailing = false;
  #isRefusing = false;
  #held: (() => void)[] | null = null;

  constructor(tables: MemoryTables, now: () => number) {
    super(tables, now);
    this.died = new Promise((resolve) => {
      this.#die = resolve;
    });
  }

  /** Has trouble with one of the next commits that change something. @param nth 1: the next one; 0: none */
  hasTrouble(index: number, kind: Trouble = 'refused'): void {
    this.#trouble = index === 0 ? null : { at: this.commits + index, kind };
  }

  /** Ranges are read one by one, when `answerRange` says so, and hold what was there when the read began. */
  holdRanges(): void {
    this.#held = [];
  }

  answerRange(): void {
    this.#held!.shift()!();
  }

  override async read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    if (this.isFailing) throw new StoreUnavailableError('the disk is gone');
    return super.read(table, keys);
  }

  override async readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]> {
    if (this.isFailing) throw new StoreUnavailableError('the disk is gone');
    const rows = await super.readRange(table, from, limit);
    const held = this.#held;
    if (held !== null) await new Promise<void>((resolve) => held.push(resolve));
    return rows;
  }

  override commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void> {
    if (changes.length > 0) this.commits++;
    const trouble = changes.length > 0 && this.#trouble?.at === this.commits ? this.#trouble.kind : null;
    if (trouble === 'died after') void super.commit(changes, trimmed);
    if (trouble === 'died before' || trouble === 'died after') {
      this.#isDead = true;
      this.#die();
    }
    if (this.#isDead) return new Promise(() => {});
    if (trouble === null && !this.isFailing && !this.#isRefusing) return super.commit(changes, trimmed);
    // Until the engine has heard of it: a later commit may rest on this one.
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
  readonly clock: VirtualClock;
  readonly tables: MemoryTables;
  store!: UnsteadyStore;
  queue!: EngineQueue;

  constructor(startsAt = 1_700_000_000_000, tables = new MemoryTables(), seed = 1) {
    this.tables = tables;
    this.clock = new VirtualClock(startsAt, seed);
  }

  /** Starts the server, also after a crash: the one before is simply forgotten. */
  async start(
    options: Pick<EngineOptions, 'cacheBytes' | 'idleTopics' | 'topicBytes' | 'scanner'> = {},
  ): Promise<EngineQueue> {
    this.store = new UnsteadyStore(this.tables, this.clock.environment.now);
    const context = { ...this.clock.environment, soon: queueMicrotask, scanner: false as const, ...options };
    this.queue = await EngineQueue.start(this.store, context, silentLogger);
    return this.queue;
  }

  async pass(ms: number): Promise<void> {
    await this.clock.goTo(this.clock.now + ms, () => this.settle());
  }

  /** Lets everything happen that needs no time. */
  async settle(): Promise<void> {
    for (let turn = 0; turn < 60; turn++) await null;
    // A timer of no time runs when the event loop turns.
    await this.clock.turn();
  }
}
