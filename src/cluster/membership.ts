/** Connects this server to a keyspace, and keeps it a member. If peers presume it dead and take its shards, it joins again. */

import { type Environment, pause, within } from '../api/environment.ts';
import { type QueueLogger, throttledWarnings } from '../api/logger.ts';
import type { Queue, Readiness } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import type { TlsSource } from '../core/tls.ts';
import { reasonOf } from '../engine/errors.ts';
import { EngineQueue } from '../engine/queue.ts';
import type { Keyspace } from '../storage/cassandra/keyspace.ts';
import { joinKeyspace } from '../storage/cassandra/open-store.ts';
import type { CassandraStore } from '../storage/cassandra/store.ts';
import { StoreUnavailableError } from '../storage/store.ts';
import { Peers } from './peer-client.ts';
import { retryMs } from './retry.ts';
import { Ownership } from './shard-manager.ts';

const OPEN_AGAIN_MS = 1_000;
/** A start waits this long until all topics have a owner. After that, calls wait for it. */
const START_MS = 10_000;
/** A server is not ready if its store takes longer to answer. */
const READY_MS = 3_000;

/** The parts that this server has from one join until it loses its shards. */
export interface Session {
  readonly keyspace: Keyspace;
  readonly store: CassandraStore;
  readonly queue: EngineQueue;
  readonly members: Ownership;
}

export class Membership {
  readonly env: Environment;
  readonly peers: Peers;
  /** Logs a warning that may come with each call. */
  readonly warn: QueueLogger['warn'];
  /** Null: the database was not reached yet. */
  session: Session | null = null;
  isStopped = false;
  readonly #log: QueueLogger;
  readonly #everywhere: Queue;
  readonly #changed: () => void;
  #unreached = '';
  #address: string | null = null;
  #isRejoining = false;

  /** @param changed is called when shards have changed hands */
  constructor(env: Environment, log: QueueLogger, tls: TlsSource, everywhere: Queue, changed: () => void) {
    // One clock for all servers: the database's.
    this.env = { ...env, now: () => this.session?.keyspace.clock.now() ?? env.now() };
    this.peers = new Peers(env, tls, log);
    this.warn = throttledWarnings(log, env.monotonic);
    this.#log = log;
    this.#everywhere = everywhere;
    this.#changed = changed;
  }

  /**
   * @param reachMs how long to wait for the database. After that, the server keeps trying in the background, and calls fail
   * with `store-unavailable`. Absent: the database must answer at once
   */
  async start(open: () => Promise<Keyspace>, reachMs: number | undefined): Promise<void> {
    const deadline = this.env.monotonic() + (reachMs ?? 0);
    for (let isLate = false; !isLate; ) {
      try {
        await this.#begin(open);
        await this.#untilComplete(START_MS);
        return;
      } catch (error) {
        isLate = this.env.monotonic() >= deadline;
        const isAway = error instanceof StoreUnavailableError;
        if (!isAway || (isLate && reachMs === undefined)) throw error;
        this.#tellUnreached(error);
        if (!isLate) await pause(this.env, OPEN_AGAIN_MS);
      }
    }
    void this.#reach(open);
  }

  /** Waits for all shards, so that a call right after the start finds all tasks. */
  async #untilComplete(ms: number): Promise<void> {
    const deadline = this.env.monotonic() + ms;
    const { members } = this.joined;
    while (!members.isComplete && this.env.monotonic() < deadline) {
      await within(this.env, deadline - this.env.monotonic(), members.look(), undefined);
    }
  }

  /** Tries until the database answers. An operator may mend the cause of any error meanwhile. */
  async #reach(open: () => Promise<Keyspace>): Promise<void> {
    for (let failures = 1; !this.isStopped; failures++) {
      await pause(this.env, retryMs(this.env, failures));
      try {
        await this.#begin(open);
        return;
      } catch (error) {
        this.#tellUnreached(error);
      }
    }
  }

  #tellUnreached(error: unknown): void {
    this.#unreached = `the server has not reached its store yet: ${reasonOf(error)}`;
    this.#log.warn({ err: error }, 'failed to open the store; will retry');
  }

  /** @throws QueueError `store-unavailable` */
  get joined(): Session {
    if (this.session === null) throw new QueueError('store-unavailable', this.#unreached);
    return this.session;
  }

  async #begin(open: () => Promise<Keyspace>): Promise<void> {
    const keyspace = await open();
    await this.#join(keyspace).catch(async (error: unknown) => {
      await keyspace.close();
      throw error;
    });
  }

  async #join(keyspace: Keyspace): Promise<void> {
    const store = await joinKeyspace(keyspace);
    const context = { ...this.env, soon: setImmediate, everywhere: this.#everywhere };
    const queue = await EngineQueue.start(store, context, this.#log).catch((error: unknown) => {
      store.close().catch(() => {});
      throw error;
    });
    const members = new Ownership({
      ...{ store, env: this.env, peers: this.peers, log: this.#log },
      enter: (shards) => queue.enter(shards),
      leave: (letGo) => queue.leave(letGo),
      changed: this.#changed,
      deposed: () => void this.#renew(members),
    });
    try {
      await members.start();
    } catch (error) {
      members.stop();
      queue.stop().catch(() => {});
      throw error;
    }
    this.session = { keyspace, store, queue, members };
    this.#isRejoining = false;
    if (this.#address !== null) await members.reachableAt(this.#address);
    if (this.isStopped) await this.#leave();
  }

  /** Another server has taken the shards of this one, which forgets all and takes part again. */
  async #renew(members: Ownership): Promise<void> {
    const { keyspace, queue, members: present } = this.joined;
    if (members !== present || this.isStopped) return;
    this.#isRejoining = true;
    members.stop();
    this.#log.warn({}, 'other servers presumed this one dead and took its topics; joining again');
    queue.stop().catch(() => {});
    for (let failures = 1; !this.isStopped; failures++) {
      try {
        await this.#join(keyspace);
        return;
      } catch (error) {
        this.#log.warn({ err: error }, 'failed to join the other servers; will retry');
        await pause(this.env, retryMs(this.env, failures));
      }
    }
  }

  /** Other servers reach this one here from now on. */
  async reachableAt(address: string): Promise<void> {
    this.#address = address;
    await this.session?.members.reachableAt(address);
  }

  /** The shards that this server holds. */
  held(): readonly number[] {
    const { store } = this.joined;
    return Array.from({ length: store.shards }, (_, shard) => shard).filter((shard) => store.owns(shard));
  }

  async readiness(): Promise<Readiness> {
    const not = (reason: string): Readiness => ({ ready: false, reasons: [reason] });
    if (this.isStopped) return not('the server is shutting down');
    if (this.session === null) return not(this.#unreached);
    if (this.#isRejoining) return not('other servers presumed this one dead; it is joining again');
    const { queue, members } = this.session;
    const late = not(`the store does not answer: no answer within ${READY_MS} ms`);
    const readiness = await within(this.env, READY_MS, queue.readiness(), late);
    const { trouble } = members;
    return readiness.ready && trouble !== null ? not(trouble) : readiness;
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.resolve();
    this.#changed();
    if (this.session !== null) await this.#leave();
    await this.peers.close();
  }

  async #leave(): Promise<void> {
    const { keyspace, queue, members, store } = this.joined;
    members.stop();
    await queue.stop();
    await store.shardTable.announce(null, '').catch(() => {});
    members.tellOthers();
    await keyspace.close();
  }
}
