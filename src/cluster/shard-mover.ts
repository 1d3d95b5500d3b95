/**
 * The shard mover carries out a shard plan: it takes shards from dead servers, gives shards to live ones, and loads the
 * topics of the shards that this server gets. `storage/cassandra/shard-table.ts` describes the steps in the database.
 */
import { type Environment, pause } from '../api/environment.ts';
import type { QueueLogger } from '../api/logger.ts';
import type { Shard } from '../storage/cassandra/shard-table.ts';
import type { CassandraStore } from '../storage/cassandra/store.ts';
import { StoreSealedError } from '../storage/seal.ts';
import { FencedError } from '../storage/store.ts';
import type { Plan } from './shard-plan.ts';
import { retryMs } from './triggered-job.ts';

/**
 * How long a failover waits for a shard's journal records to be written to the tables. After that, it takes the other
 * shards, and leaves the slow shard to a later attempt.
 */
const REPLAY_WAIT_MS = 2_000;

export interface ShardMoverContext {
  readonly store: CassandraStore;
  readonly env: Pick<Environment, 'timer' | 'random'>;
  readonly log: QueueLogger;
  /**
   * Reloads the settings of prefixes. Call it after a shard's former owner has stopped serving the shard, and before
   * this server begins.
   */
  prepare(): Promise<void>;
  /** Makes the engine load the counts and first timers of these shards, and begin to serve them. */
  enter(shards: readonly number[]): Promise<void>;
  /**
   * Makes the engine stop serving shards. The engine sends its pending commit, calls `release`, and then drops the
   * topics of the released shards from memory.
   */
  leave<T>(release: () => T): T;
}

export class ShardMover {
  isMoving = false;
  /** Whether the last attempt to take shards has found that `ebbmark copy` has sealed the keyspace. */
  isSealed = false;
  /** The number of plans that the mover has attempted, including failed ones. */
  moves = 0;
  readonly #context: ShardMoverContext;
  readonly #warn: QueueLogger['warn'];
  readonly #loading = new Set<number>();
  /** Shards whose last load has failed. */
  readonly #failed = new Set<number>();
  /** The functions that cancel the retries of failed loads. */
  readonly #retries = new Set<() => void>();
  #isStopped = false;

  constructor(context: ShardMoverContext, warn: QueueLogger['warn']) {
    this.#context = context;
    this.#warn = warn;
  }

  /** Whether this server owns a shard that the engine has not finished loading. */
  get isLoading(): boolean {
    return this.#loading.size > 0;
  }

  get hasFailedLoads(): boolean {
    return this.#failed.size > 0;
  }

  /** Ends all retries. */
  stop(): void {
    this.#isStopped = true;
    for (const cancel of this.#retries) cancel();
  }

  /**
   * Carries out a plan: takes shards over, and then gives shards to other servers.
   * @returns false if the plan is empty, or if no shard can be given away yet because one is still loading
   */
  async move({ take, give }: Plan): Promise<boolean> {
    const { store, leave, log } = this.#context;
    if (take.length + give.size === 0) return false;
    this.isMoving = true;
    try {
      if (take.length > 0) await this.#assertUnsealed();
      // Tries the shards of every former owner before it throws, so that one failed takeover does not block the others.
      const errors: unknown[] = [];
      for (const shards of take) await this.#take(shards).catch((error: unknown) => errors.push(error));
      if (errors.length > 0) throw errors.at(-1);
      for (const [recipient, shards] of give) {
        // Gives no shard away while any shard is loading. `leave` discards all of the engine's reads in flight. That
        // would break the load, and the loading shard's topics would never be served.
        if (this.isLoading) return false;
        const released = leave(() => store.shardTable.release(shards));
        if (released.length === 0) continue;
        log.info({ shards, recipient }, 'giving topics to another server');
        await this.#give(released, recipient);
      }
      return true;
    } finally {
      this.isMoving = false;
      this.moves++;
    }
  }

  async #take(shards: readonly Shard[]): Promise<void> {
    const { store, prepare, log } = this.#context;
    const from = shards[0]!.owner;
    if (from !== null) log.info({ from }, 'taking over topics of a server that has stopped or is presumed dead');
    const taken = await store.shardTable.take(shards, prepare, REPLAY_WAIT_MS);
    if (taken.length > 0) await this.load(taken);
  }

  /** Throws if `ebbmark copy` has sealed the keyspace since this server started, for example while it was cut off. */
  async #assertUnsealed(): Promise<void> {
    try {
      await this.#context.store.assertUnsealed();
      this.isSealed = false;
    } catch (error) {
      this.isSealed ||= error instanceof StoreSealedError;
      throw error;
    }
  }

  /** Loads the topics of shards that this server owns. After a failure it resolves, and retries in the background. */
  async load(shards: readonly number[], failures = 0): Promise<void> {
    const { enter, env, log } = this.#context;
    for (const shard of shards) this.#loading.add(shard);
    try {
      await enter(shards);
      for (const shard of shards) {
        this.#loading.delete(shard);
        this.#failed.delete(shard);
      }
      log.info({ shards }, 'serving more topics');
    } catch (error) {
      if (this.#isStopped) return;
      log.warn({ err: error, shards }, 'failed to load topics; will retry');
      for (const shard of shards) this.#failed.add(shard);
      const cancel = env.timer(retryMs(env, failures + 1), () => {
        this.#retries.delete(cancel);
        void this.load(shards, failures + 1);
      });
      this.#retries.add(cancel);
    }
  }

  /**
   * Hands the `released` shards over to `recipient`. This server has already stopped serving them, so they are
   * unavailable until the shard table names the recipient. Therefore this method retries after errors.
   * @throws if some rows of these shards cannot be written to the tables. This server then keeps the shards
   */
  async #give(released: readonly Shard[], recipient: string): Promise<void> {
    const { store, env } = this.#context;
    let isFlushed = false;
    for (let failures = 1; !this.#isStopped; failures++) {
      try {
        await store.flushShards(released);
        isFlushed = true;
        return await store.shardTable.give(released, recipient);
      } catch (error) {
        if (error instanceof FencedError) throw error;
        const stalled = store.stalledShards;
        if (!isFlushed && released.some(({ shard }) => stalled.has(shard))) {
          store.shardTable.keep(released);
          throw error;
        }
        if (!this.#isStopped) this.#warn({ err: error }, 'failed to give topics to another server; will retry');
        await pause(env, retryMs(env, failures));
      }
    }
  }
}
