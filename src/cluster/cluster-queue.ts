/**
 * The queue on a Cassandra keyspace that several servers share. Each topic belongs to one server, its owner. This class
 * assembles the components of one server, and answers the calls about that server. `routed-queue.ts` has the calls
 * about topics.
 */

import { Keyring } from '../api/keys.ts';
import type { ForwardingKey, Queue, QueueStatus, ServerInfo } from '../api/queue.ts';
import { MetricsRecorder } from '../api/queue-metrics.ts';
import { shardOf } from '../core/message-keys.ts';
import type { PeerAnswers } from '../core/wire.ts';
import { Counters } from '../engine/counters.ts';
import type { ScannedLog } from '../engine/scanner-protocol.ts';
import { PeriodicJob } from '../engine/services/periodic-job.ts';
import type { Keyspace } from '../storage/cassandra/keyspace.ts';
import { LeaseFanOut, type LeaseHere } from './lease-fan-out.ts';
import { Membership, type ServerContext } from './membership.ts';
import { PeerHandler } from './peer-handler.ts';
import { RoutedQueue } from './routed-queue.ts';
import { Router } from './router.ts';
import { sharedKeys } from './shared-keys.ts';

export class ClusterQueue extends RoutedQueue implements Queue {
  readonly keys: Keyring;
  /** Answers calls of other servers. */
  readonly peers: PeerAnswers;
  readonly #self: Membership;
  readonly #router: Router;
  readonly #leasing: LeaseFanOut;
  readonly #startedAt: number;
  #closeListener = async (): Promise<void> => {};
  #revocations: PeriodicJob | null = null;
  #stopped: Promise<void> | null = null;

  private constructor(context: ServerContext) {
    const self = new Membership(
      context,
      () => this,
      () => leasing.changed(),
    );
    const router = new Router(self, null);
    const here: LeaseHere = {
      lease: (request, interrupt) => router.unlessMoved(() => self.joined.queue.leaseUntil(request, interrupt)),
      ready: (request) => self.joined.queue.ready(request),
      listAsWaiting: (request) => self.joined.queue.listAsWaiting(request),
      release: (leaseIds) => this.releaseUndelivered(leaseIds),
    };
    const leasing: LeaseFanOut = new LeaseFanOut(self.env, here, ({ key, topics }) =>
      new Router(self, key ?? null).sourcesOf(topics),
    );
    super(self, router, leasing);
    this.#self = self;
    this.#router = router;
    this.#leasing = leasing;
    this.#startedAt = context.env.now();
    this.peers = new PeerHandler(self, router, this, here.release);
    this.keys = new Keyring(sharedKeys(self, router), self.env);
  }

  /**
   * Starts a queue on a keyspace, which it closes when it stops.
   * @param reachMs see `Membership.start`
   * @throws the errors of `open`
   */
  static async start(open: () => Promise<Keyspace>, context: ServerContext, reachMs?: number): Promise<ClusterQueue> {
    const queue = new ClusterQueue(context);
    await queue.#self.start(open, reachMs);
    return queue;
  }

  onBehalfOf(key: ForwardingKey): RoutedQueue {
    return new RoutedQueue(this.#self, new Router(this.#self, key), this.#leasing);
  }

  /**
   * Asks the owners to repair the logs that the completion scanner has reported. A log is skipped if its shard has no
   * owner, or moves meanwhile. The scanner's next pass finds that log again.
   */
  readonly rescue = (scannedLogs: readonly ScannedLog[]) => {
    const { members, store } = this.#self.joined;
    const owned = scannedLogs.filter(({ topic }) => this.hasOwner(topic));
    const byOwner = Map.groupBy(owned, ({ topic }) => members.ownerOf(shardOf(topic, store.shards))?.name);
    return Promise.all([...byOwner.values()].map((some) => this.#router.of(some[0]!.topic, 'rescue', [some])));
  };

  hasOwner(topic: string): boolean {
    const { members, store } = this.#self.joined;
    const shard = shardOf(topic, store.shards);
    return store.owns(shard) || members.ownerOf(shard) !== null;
  }

  endLeasesOfKeys: Queue['endLeasesOfKeys'] = async (ids) => this.#self.session?.queue.endLeasesOfKeys(ids);
  backup: Queue['backup'] = () => this.#self.joined.queue.backup();

  status(): QueueStatus {
    if (this.#self.session === null) {
      return {
        ...{ startedAt: this.#startedAt, store: 'not reached yet', space: null, activeTopics: 0 },
        ...{ residentTopics: 0, topicMemory: 0, timerLagMs: 0 },
        ...{ shards: { owned: 0, total: 0 }, servers: 1, ready: 0, delayed: 0, leased: 0, dead: 0 },
        ...{ oldestReadyMs: null, waiting: 0, ...new Counters() },
      };
    }
    const { queue, members, store } = this.#self.joined;
    return {
      ...queue.status(),
      shards: { owned: this.#self.ownedShards().length, total: store.shards },
      servers: members.servers.length,
      waiting: this.#leasing.waiting,
    };
  }

  async servers(): Promise<readonly ServerInfo[]> {
    if (this.#self.session === null) return [{ name: 'this server', address: null, shards: [], status: this.status() }];
    const { members, store } = this.#self.joined;
    const owners = Array.from({ length: store.shards }, (_, shard) => members.ownerOf(shard)?.name);
    return Promise.all(
      members.servers.map(async (server) => ({
        ...{ name: server.name, address: server.address },
        shards: owners.flatMap((name, shard) => (name === server.name ? [shard] : [])),
        status:
          server.name === members.name ? this.status() : await this.#router.tryCall<QueueStatus>(server, 'status', []),
      })),
    );
  }

  metrics() {
    return this.#self.session?.queue.metrics() ?? new MetricsRecorder();
  }

  leasedCount(mostPerKey?: number): number {
    return this.#self.session?.queue.leasedCount(mostPerKey) ?? 0;
  }

  busiest: Queue['busiest'] = async () => this.#self.joined.queue.busiest();

  /**
   * Starts a listener for the calls of peers, and a job that ends the leases of revoked API keys. An embedded queue
   * needs both, because it has no HTTP server to do this work.
   */
  async listen(host: string, port: number): Promise<void> {
    const { listenForPeers } = await import('./embedded-rpc-server.ts');
    const { url, close } = await listenForPeers(this.peers, host, port, this.#self.warn);
    this.#closeListener = close;
    const step = async () => this.leasedCount() > 0 && this.endLeasesOfKeys(await this.keys.ended());
    const job = { action: 'release the leases of revoked keys', pauseMs: 1_000, step };
    this.#revocations = new PeriodicJob(job, this.#self.env, this.#self.warn);
    this.#revocations.start();
    await this.reachableAt(url);
  }

  reachableAt = (address: string) => this.#self.reachableAt(address);
  readiness = () => this.#self.readiness();
  storeTimerPositions = async () => this.#self.session?.queue.storeTimerPositions();

  /** Whether a shard still lacks an owner, or this server is catching up with its own shards. */
  get isCatchingUp(): boolean {
    const { session } = this.#self;
    return session !== null && (!session.members.isComplete || session.queue.isCatchingUp);
  }

  stop(): Promise<void> {
    return this.stopAfter(Promise.resolve());
  }

  /**
   * Stops the queue. The engine can still release undelivered tasks until `delivered` resolves, but for at most
   * `PEER_TIMEOUT_MS`.
   * @param delivered resolves when the HTTP server has sent or released all tasks that it has leased
   */
  stopAfter(delivered: Promise<void>): Promise<void> {
    this.#revocations?.stop();
    const untilIdle = () => delivered.then(() => this.#leasing.untilIdle());
    // Closes the RPC listener last, so that peers still receive the answers to their running lease calls.
    this.#stopped ??= this.#self.stop(untilIdle).finally(this.#closeListener);
    return this.#stopped;
  }
}
