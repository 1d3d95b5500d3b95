/**
 * The membership is this server's life cycle in a cluster. It opens the keyspace, and starts a session: a journal, an
 * engine and a shard manager. If peers fence the server, the membership discards the session and starts a new one.
 *
 *     opening ──▶ in session ──fenced──▶ rejoining ──▶ in session ──stop──▶ stopped
 */

import { type Environment, pause, within } from '../api/environment.ts';
import { type QueueLogger, throttledWarnings } from '../api/logger.ts';
import type { Readiness } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import type { ClusterCalls, EngineOptions } from '../engine/engine.ts';
import { EngineQueue } from '../engine/engine-queue.ts';
import { reasonOf } from '../engine/store-errors.ts';
import type { Keyspace } from '../storage/cassandra/keyspace.ts';
import { joinKeyspace } from '../storage/cassandra/open-store.ts';
import type { CassandraStore } from '../storage/cassandra/store.ts';
import { StoreUnavailableError } from '../storage/store.ts';
import { PEER_TIMEOUT_MS, Peers, type PeerTransport } from './peer-client.ts';
import { ShardManager } from './shard-manager.ts';
import { retryMs } from './triggered-job.ts';

const OPEN_AGAIN_MS = 1_000;
/** A start waits at most this long for all shards to have an owner. */
const START_MS = 10_000;
/** The time-out of the store's answer to a readiness check. */
const READY_MS = 3_000;

/** The objects that a server creates when it joins the cluster. They last until the server is fenced or stops. */
export interface Session {
  readonly keyspace: Keyspace;
  readonly store: CassandraStore;
  readonly queue: EngineQueue;
  readonly members: ShardManager;
}

/** The injected dependencies of a server, apart from its database. The simulator injects simulated ones. */
export interface ServerContext {
  readonly env: Environment & Omit<EngineOptions, 'cluster'>;
  readonly log: QueueLogger;
  readonly transport: PeerTransport;
}

export class Membership {
  readonly env: ServerContext['env'];
  readonly peers: Peers;
  /** Logs a throttled warning. */
  readonly warn: QueueLogger['warn'];
  /** Null: the server has not reached the database yet. */
  session: Session | null = null;
  isStopped = false;
  /**
   * Whether `stop` is waiting for running lease calls. Meanwhile the router still retries settlements, so that those
   * calls can release undelivered tasks.
   */
  isDraining = false;
  /** How often this server has seen the owners of shards change. */
  ownerChanges = 0;
  readonly #log: QueueLogger;
  readonly #cluster: () => ClusterCalls;
  readonly #onOwnersChanged: () => void;
  /** The database's clock, which all servers use. Kept here, because the engine needs it before `session` is set. */
  #clock: Keyspace['clock'] | null = null;
  #openFailure = '';
  #address: string | null = null;
  #isRejoining = false;

  /** @param cluster returns the `ClusterQueue`, through which schedules and the completion scanner reach peers */
  constructor({ env, log, transport }: ServerContext, cluster: () => ClusterCalls, onOwnersChanged: () => void) {
    this.env = { ...env, now: () => (this.#clock ?? env).now() };
    this.peers = new Peers(env, transport);
    this.warn = throttledWarnings(log, env.monotonic);
    this.#log = log;
    this.#cluster = cluster;
    this.#onOwnersChanged = () => {
      this.ownerChanges++;
      onOwnersChanged();
    };
  }

  /**
   * Opens the keyspace, and joins the cluster.
   * @param reachMs how long to wait for the database. After that, the server retries in the background, and calls fail
   * with `store-unavailable`. Undefined: the first attempt must succeed
   */
  async start(open: () => Promise<Keyspace>, reachMs: number | undefined): Promise<void> {
    const deadline = this.env.monotonic() + (reachMs ?? 0);
    for (let isLate = false; !isLate;) {
      try {
        await this.#openAndJoin(open);
        await this.#untilComplete(START_MS);
        return;
      } catch (error) {
        isLate = this.env.monotonic() >= deadline;
        const isUnavailable = error instanceof StoreUnavailableError;
        if (!isUnavailable || (isLate && reachMs === undefined)) throw error;
        this.#logOpenFailure(error);
        if (!isLate) await pause(this.env, OPEN_AGAIN_MS);
      }
    }
    void this.#retryOpen(open);
  }

  /** Waits until all shards have an owner, so that the first call finds all tasks. */
  async #untilComplete(ms: number): Promise<void> {
    const deadline = this.env.monotonic() + ms;
    const { members } = this.joined;
    while (!members.isComplete && this.env.monotonic() < deadline) {
      await within(this.env, deadline - this.env.monotonic(), members.refresh(), undefined);
    }
  }

  /** Retries opening the store after any kind of error, because an operator may fix the cause meanwhile. */
  async #retryOpen(open: () => Promise<Keyspace>): Promise<void> {
    for (let failures = 1; ; failures++) {
      await pause(this.env, retryMs(this.env, failures));
      if (this.isStopped) return;
      try {
        await this.#openAndJoin(open);
        return;
      } catch (error) {
        this.#logOpenFailure(error);
      }
    }
  }

  #logOpenFailure(error: unknown): void {
    this.#openFailure = `the server has not reached its store yet: ${reasonOf(error)}`;
    this.#log.warn(fieldsOf(error), 'failed to open the store; will retry');
  }

  /** The current session. @throws QueueError `store-unavailable` if the server has not reached the database yet */
  get joined(): Session {
    if (this.session === null) throw new QueueError('store-unavailable', this.#openFailure);
    return this.session;
  }

  async #openAndJoin(open: () => Promise<Keyspace>): Promise<void> {
    const keyspace = await open();
    if (this.isStopped) return keyspace.close();
    this.#clock = keyspace.clock;
    await this.#join(keyspace).catch(async (error: unknown) => {
      await keyspace.close();
      throw error;
    });
  }

  async #join(keyspace: Keyspace): Promise<void> {
    const store = await joinKeyspace(keyspace, this.env.isTenantActive);
    const context = { ...this.env, cluster: this.#cluster() };
    const queue = await EngineQueue.start(store, context, this.#log).catch((error: unknown) => {
      store.close().catch(() => {});
      throw error;
    });
    const members = new ShardManager({
      ...{ store, env: this.env, peers: this.peers, log: this.#log },
      prepare: () => queue.prepareForShards(this.#log),
      enter: (shards) => queue.loadShards(shards),
      leave: (release) => queue.releaseShards(release),
      heartbeat: (idleMs) => queue.heartbeat(idleMs),
      onOwnersChanged: this.#onOwnersChanged,
      onFenced: () => void this.#rejoin(members),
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
    this.#onOwnersChanged();
    if (this.#address !== null && !this.isStopped) await members.reachableAt(this.#address);
    if (this.isStopped) await this.#leave();
  }

  /** Replaces the session after its journal was closed. */
  async #rejoin(members: ShardManager): Promise<void> {
    // Ignores a call from an old or a starting session. A starting session calls again at its next heartbeat.
    if (members !== this.session?.members || this.isStopped) return;
    const { keyspace, queue } = this.session;
    this.#isRejoining = true;
    members.stop();
    this.#log.warn({}, 'other servers presumed this one dead and took its topics; joining again');
    queue.stop().catch(() => {});
    for (let failures = 1; !this.isStopped; failures++) {
      try {
        // Reads the database's time again. If this virtual machine was paused, its local clocks may have stood still.
        await keyspace.clock.sync();
        await this.#join(keyspace);
        return;
      } catch (error) {
        this.#log.warn(fieldsOf(error), 'failed to join the other servers; will retry');
        await pause(this.env, retryMs(this.env, failures));
      }
    }
  }

  /** Sets the address at which peers can call this server, for this session and all later ones. */
  async reachableAt(address: string): Promise<void> {
    this.#address = address;
    await this.session?.members.reachableAt(address);
  }

  ownedShards(): readonly number[] {
    const { store } = this.joined;
    return Array.from({ length: store.shards }, (_, shard) => shard).filter((shard) => store.owns(shard));
  }

  async readiness(): Promise<Readiness> {
    const unready = (reason: string): Readiness => ({ ready: false, reasons: [reason] });
    if (this.isStopped) return unready('the server is shutting down');
    if (this.session === null) return unready(this.#openFailure);
    if (this.#isRejoining) return unready('other servers presumed this one dead; it is joining again');
    const { queue, members } = this.session;
    const late = unready(`the store does not answer: no answer within ${READY_MS} ms`);
    const readiness = await within(this.env, READY_MS, queue.readiness(), late);
    const { unreadyReason } = members;
    return readiness.ready && unreadyReason !== null ? unready(unreadyReason) : readiness;
  }

  /**
   * Leaves the cluster. Running lease calls and forwarded writes get up to `PEER_TIMEOUT_MS` to end.
   * @param untilIdle resolves when all lease calls have ended. The engine keeps running for those calls, because they
   *   may have to release tasks that they cannot deliver
   */
  async stop(untilIdle: () => Promise<void>): Promise<void> {
    this.isStopped = true;
    this.isDraining = true;
    // Keeps leases from running out during the shutdown. The HTTP server is stopping too, so workers' acks no longer
    // arrive.
    this.session?.queue.startLeaseGrace();
    const deadline = this.env.monotonic() + PEER_TIMEOUT_MS;
    await Promise.resolve();
    this.#onOwnersChanged();
    await within(this.env, PEER_TIMEOUT_MS, untilIdle(), undefined);
    this.isDraining = false;
    if (this.session !== null) await this.#leave(deadline - this.env.monotonic());
    await this.peers.close(deadline - this.env.monotonic());
  }

  /** @param graceMs how long the engine may wait for peers */
  async #leave(graceMs = PEER_TIMEOUT_MS): Promise<void> {
    const { keyspace, queue, members, store } = this.joined;
    members.stop();
    // Aborts all RPCs if the engine is still busy after `graceMs`, because it may be waiting for a dead peer. The peers
    // then get no notice of the stop, and find the free shards at their next poll.
    const cancel = this.env.timer(Math.max(0, graceMs), () => {
      if (queue.isBusy) this.peers.close().catch(() => {});
    });
    await queue.stop().finally(cancel);
    await store.shardTable.announce(null, '').catch(() => {});
    members.notifyPeers();
    await keyspace.close();
  }
}

/**
 * The log fields of a failure to open or join. The logger normally omits a QueueError's `detail`, which may quote user
 * input. Here the detail only tells the operator what to fix, so it gets its own field.
 */
const fieldsOf = (error: unknown): object =>
  error instanceof QueueError ? { err: error, detail: error.detail } : { err: error };
