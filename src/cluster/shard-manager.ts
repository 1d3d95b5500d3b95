/**
 * The shard manager decides which shards this server owns. The cluster has no leader: once a second, each server polls
 * the shard table and the heartbeats, and acts on them.
 *
 * - **Join.** Only a server that its peers can call may own shards. So a new server asks each peer to call it, and then
 *   announces its address (`greeter.ts`).
 * - **Failover.** The live servers take the shards of a server that the failure detector presumes dead.
 * - **Rebalancing.** A server with more than an even share gives shards away (`shard-plan.ts`).
 * - **Withdrawal.** After a cut between live servers, each server in the minority withdraws its address. It then gives
 *   all its shards away through the database, and tries to join again.
 * - **Clean-up.** Each server deletes the journals of former servers.
 *
 * The poll never waits for these jobs. A job may hang on a dead peer, and only a later poll can detect that death.
 */
import type { Environment } from '../api/environment.ts';
import { type QueueLogger, throttledWarnings } from '../api/logger.ts';
import { KNOBS } from '../core/knobs.ts';
import { PeriodicJob } from '../engine/services/periodic-job.ts';
import type { Service } from '../engine/services/service.ts';
import type { Server, Shard, View } from '../storage/cassandra/shard-table.ts';
import { FencedError } from '../storage/store.ts';
import { FailureDetector } from './failure-detector.ts';
import { Greeter } from './greeter.ts';
import { LinkMonitor } from './link-monitor.ts';
import { PEER_TIMEOUT_MS, type Peers } from './peer-client.ts';
import { ShardMover, type ShardMoverContext } from './shard-mover.ts';
import { plan } from './shard-plan.ts';
import { TriggeredJob } from './triggered-job.ts';

/** The delay before a poll that `refresh` requests. Requests that arrive meanwhile share that poll. */
const REFRESH_MS = 50;
/** How long a shard may lack a live owner before this server reports that it is not ready. */
const ORPHANED_MS = 10_000;

const JOIN_FAILED =
  'failed to join the other servers, so this one owns no topics; will retry. Each server must reach the addresses of all others (--advertise)';

export interface ShardManagerContext extends ShardMoverContext {
  readonly env: Pick<Environment, 'now' | 'monotonic' | 'timer' | 'random' | 'token'>;
  readonly peers: Peers;
  /** Makes the engine commit, if it has not for `idleMs`. */
  heartbeat(idleMs: number): Promise<void>;
  /** Runs when a shard has a new owner, or a peer that lease calls were skipping has recovered. */
  onOwnersChanged(): void;
  /** Runs when this server finds its journal closed. */
  onFenced(): void;
}

/**
 * The states of a server in the cluster, in the order in which it cycles through them:
 * - `joining`: it is writing its address to the database.
 * - `joined`: its address is stored, so it may own shards.
 * - `withdrawing`: it is clearing its address, because it is cut off from other servers.
 * - `withdrawn`: its address is cleared, so it gives its shards away.
 *
 * If the write in `joining` or `withdrawing` fails, it may have applied anyway. So the server stays in that state, and
 * repeats the write.
 */
type JoinState = 'new' | 'joining' | 'joined' | 'withdrawing' | 'withdrawn';

export class ShardManager {
  readonly name: string;
  /** Peers must send this secret with each call. */
  readonly secret: string;
  readonly links: LinkMonitor;
  readonly detector: FailureDetector;
  readonly greeter: Greeter;
  readonly #context: ShardManagerContext;
  readonly #warn: QueueLogger['warn'];
  readonly #mover: ShardMover;
  readonly #services: Readonly<Record<string, Service>>;
  readonly #jobs: Readonly<Record<'join' | 'withdraw' | 'accept' | 'rebalance' | 'cleanUp', TriggeredJob>>;
  #view: View = { servers: [], unreadable: new Set(), shards: [] };
  /** The servers, live or dead, that the last poll has passed to `detector.observe`. */
  #observed: readonly Server[] = [];
  /** Each owner's term, by server name: the last time that the owner got one of its shards. See `termOf`. */
  readonly #terms = new Map<string | null, number>();
  #address: string | null = null;
  #state: JoinState = 'new';
  /** Whether `isComplete` has been true at least once since the server joined. */
  #wasComplete = false;
  /** The last time at which all `#availableShards` had a live owner, and this server had loaded its own shards. */
  #allOwnedAt: number;
  /**
   * The time since which at least one shard has had no live owner. Null: every shard has one. This covers all shards,
   * also those whose owner's journal is unreadable.
   */
  #ownerlessSince: number | null = null;
  /** When `#cleanUp` last began, in monotonic time, and the servers that were presumed dead then. */
  #cleaned = { at: Number.NEGATIVE_INFINITY, dead: [] as readonly string[] };
  #cancelPoll = (): void => {};
  /** The poll that `refresh` has scheduled, until it begins. */
  #refreshing: Promise<void> | null = null;
  /** The latest poll. Each poll waits for the previous one. */
  #lastPoll: Promise<void> = Promise.resolve();
  #isStopped = false;

  constructor(context: ShardManagerContext) {
    const { store, env, peers, log } = context;
    this.name = store.shardTable.name;
    this.secret = env.token();
    this.links = new LinkMonitor(this.name, env, peers, log);
    this.detector = new FailureDetector(this.name, env, peers, this.links);
    this.greeter = new Greeter(env, peers, this.links);
    this.#context = context;
    this.#warn = throttledWarnings(log, env.monotonic);
    this.#mover = new ShardMover(context, this.#warn);
    this.#allOwnedAt = env.monotonic();
    const every = (pauseMs: number, action: string, step: () => Promise<unknown>): Service =>
      new PeriodicJob({ pauseMs, action, step }, env, (fields, line) =>
        this.#fail((fields as { err: unknown }).err, line),
      );
    this.#services = {
      heartbeat: every(KNOBS.heartbeatMs, 'commit a heartbeat', () => context.heartbeat(KNOBS.heartbeatMs)),
      // The step does not wait for the answers, so a frozen peer does not delay the pings to the others.
      pinger: every(KNOBS.pingMs, 'ping the peers', async () => void this.links.pingAll()),
    };
    const job = (run: () => Promise<void>, line: string) =>
      new TriggeredJob(env, run, (error) => this.#fail(error, line));
    this.#jobs = {
      join: job(() => this.#join(), JOIN_FAILED),
      withdraw: job(() => this.#withdraw(), 'failed to withdraw from the other servers; will retry'),
      accept: job(() => this.#accept(), 'failed to accept topics from another server; will retry'),
      rebalance: job(() => this.#rebalance(), 'failed to take topics over, or to give them away; will retry'),
      cleanUp: job(() => this.#cleanUp(), 'failed to delete the journals of former servers; will retry'),
    };
  }

  /** Registers the server without an address, and starts the services. Resolves after the first poll. */
  async start(): Promise<void> {
    await this.#context.store.shardTable.announce(null, this.secret);
    for (const service of Object.values(this.#services)) service.start();
    await this.#poll();
    this.#schedulePoll();
  }

  stop(): void {
    this.#isStopped = true;
    for (const service of Object.values(this.#services)) service.stop();
    this.#mover.stop();
    this.links.watch([]);
    this.#cancelPoll();
  }

  /** Sets the address at which peers can call this server, and makes the first attempt to join. */
  async reachableAt(address: string): Promise<void> {
    this.#address = address;
    await this.refresh();
    await this.#jobs.join.running;
  }

  /** The live servers, including this one. */
  get servers(): readonly Server[] {
    return this.detector.alive;
  }

  /** Returns the owner of a shard. Null: the shard has no live owner. */
  ownerOf(shard: number): Server | null {
    const owner = this.#view.shards[shard]?.owner;
    return this.servers.find(({ name }) => name === owner) ?? null;
  }

  /** The live servers that own shards. */
  get owners(): readonly Server[] {
    return this.servers.filter(({ name }) => this.#terms.has(name));
  }

  /**
   * Returns a server's *term*: the latest `since` timestamp among its rows in the table `shard`, as of the last poll.
   * Forwarded writes carry the term, so that the server can refuse a write that arrives late (`write-fence.ts`).
   */
  termOf(name: string | null): number {
    return this.#terms.get(name) ?? 0;
  }

  /** How long some shard has been without a live owner. */
  get ownerlessMs(): number {
    return this.#ownerlessSince === null ? 0 : this.#context.env.monotonic() - this.#ownerlessSince;
  }

  get isLoading(): boolean {
    return this.#mover.isLoading;
  }

  /** Whether each shard has a live owner, and this server has loaded its own shards. */
  get isComplete(): boolean {
    return !this.#mover.isMoving && !this.isLoading && this.#isAllOwned;
  }

  /** Why this server is not ready. Null: it is ready. */
  get unreadyReason(): string | null {
    const { cut } = this.links;
    if (this.detector.isSelfOverdue) return 'the store does not confirm the commits of this server';
    if (cut.length > 0) return `this server cannot reach other servers: ${cut.join(', ')}`;
    if (this.#address !== null && !this.#isAnnounced) return 'this server has not joined the other servers yet';
    const [owner, other] = this.owners;
    if (owner?.address === null && owner.name !== this.name && other === undefined)
      return 'the owner of the topics takes no calls: it is still starting, or is a command such as ebbmark audit';
    if (this.#mover.hasFailedLoads) return 'this server failed to load some of its topics';
    this.#wasComplete ||= this.isComplete;
    const orphanedMs = this.#context.env.monotonic() - this.#allOwnedAt;
    if (this.#wasComplete && orphanedMs <= ORPHANED_MS) return null;
    if (this.#mover.isSealed) return 'ebbmark copy has sealed the keyspace; see the log';
    return orphanedMs > ORPHANED_MS && this.#isFailoverStuck ? null : 'some topics have no server yet';
  }

  /** Polls soon. Resolves after that poll, also if it failed. */
  refresh(): Promise<void> {
    this.#refreshing ??= new Promise((resolve) => {
      this.#cancelPoll();
      this.#context.env.timer(REFRESH_MS, async () => {
        // Waits for the running poll. Otherwise polls would pile up whenever one takes longer than `REFRESH_MS`.
        await this.#lastPoll;
        this.#refreshing = null;
        void this.#poll().then(resolve);
        this.#schedulePoll();
      });
    });
    return this.#refreshing;
  }

  /** Asks all peers to poll now, because shards have moved. */
  notifyPeers(): void {
    for (const server of this.servers) {
      if (server.name !== this.name) this.#context.peers.call(server, 'refresh', [], PEER_TIMEOUT_MS).catch(() => {});
    }
  }

  get #isAnnounced(): boolean {
    return this.#state === 'joined' || this.#state === 'withdrawing';
  }

  /**
   * The name of each shard's live owner, in one string. The poll compares this string to detect that a shard has moved,
   * or that an owner is presumed dead or has recovered.
   */
  get #liveOwners(): string {
    return this.#view.shards.map(({ shard }) => this.ownerOf(shard)?.name).join();
  }

  /**
   * All shards, except those whose owner's journal is unreadable. Such a shard cannot move until a quorum of the
   * journal's replicas answers again. So the readiness check and the shard plan ignore the shard. Otherwise this server
   * would stay "not ready", and the plan would wait for that shard's failover instead of rebalancing the other shards.
   */
  get #availableShards(): readonly Shard[] {
    const { shards, unreadable } = this.#view;
    return shards.filter(({ owner }) => owner === null || !unreadable.has(owner));
  }

  get #isAllOwned(): boolean {
    const shards = this.#availableShards;
    return shards.length > 0 && shards.every(({ shard }) => this.ownerOf(shard) !== null) && !this.#awaitsShards;
  }

  /**
   * Whether a failover seems stuck: most shards have a live owner, but the rest still belong to dead servers with
   * closed journals. This happens if the new owner cannot write a dead server's journal records to the tables.
   *
   * During a stuck failover, this server reports that it is ready. Without this exception, every server would report
   * "not ready", and even the healthy shards would get no traffic.
   */
  get #isFailoverStuck(): boolean {
    const { servers, shards } = this.#view;
    const orphans = this.#availableShards.filter(({ shard }) => this.ownerOf(shard) === null);
    const isFenced = ({ owner }: Shard) => servers.some(({ name, revision }) => name === owner && revision === null);
    const owned = this.#availableShards.length - orphans.length;
    return !this.isLoading && !this.#awaitsShards && 2 * owned > shards.length && orphans.every(isFenced);
  }

  /** Whether the shard table assigns a shard to this server that it is not serving: not yet, or no longer. */
  get #awaitsShards(): boolean {
    return this.#view.shards.some(({ shard, owner }) => owner === this.name && !this.#context.store.owns(shard));
  }

  get #mustWithdraw(): boolean {
    return this.links.mustWithdraw && !this.greeter.isSettling;
  }

  get #announcedPeers(): readonly Server[] {
    return this.servers.filter(({ name, address }) => name !== this.name && address !== null);
  }

  /** The names of the servers that the last poll has presumed dead. */
  get #presumedDead(): readonly string[] {
    const alive = new Set(this.servers.map(({ name }) => name));
    return this.#view.servers.map(({ name }) => name).filter((name) => !alive.has(name));
  }

  /**
   * Whether to delete the journals of former servers now. The clean-up runs at the start, at a fixed interval, and
   * whenever one more server is presumed dead. Without the last trigger, the journals of short-lived programs would
   * pile up between two intervals.
   */
  get #isCleanUpDue(): boolean {
    const { at, dead } = this.#cleaned;
    const isPeriodOver = this.#context.env.monotonic() >= at + KNOBS.journalCleanerMs;
    return isPeriodOver || this.#presumedDead.some((name) => !dead.includes(name));
  }

  #schedulePoll(): void {
    this.#cancelPoll();
    if (this.#isStopped) return;
    this.#cancelPoll = this.#context.env.timer(
      KNOBS.shardPollMs,
      () => void this.#poll().then(() => this.#schedulePoll()),
    );
  }

  #poll(): Promise<void> {
    this.#lastPoll = this.#lastPoll.then(async () => {
      if (this.#isStopped) return;
      await this.#readAndAct().catch((error) => this.#fail(error, 'failed to read the table of shards; will retry'));
      if (this.#isAnnounced && !this.#mover.hasFailedLoads) this.#wasComplete ||= this.isComplete;
    });
    return this.#lastPoll;
  }

  async #readAndAct(): Promise<void> {
    const { store, env, onOwnersChanged } = this.#context;
    const [owners, moves] = [this.#liveOwners, this.#mover.moves];
    const view = await store.shardTable.view();
    // A server whose journal is unreadable keeps its last known revision, as if it had sent no heartbeat.
    this.#observed = [...view.servers, ...this.#observed.filter(({ name }) => view.unreadable.has(name))];
    const hasRecovered = await this.detector.observe(this.#observed);
    if (this.#isStopped) return;
    this.#view = view;
    const stuck = view.shards.length - this.#availableShards.length;
    if (stuck > 0)
      this.#warn({ shards: stuck }, 'failed to read the journal of a server; its topics wait for a quorum');
    this.#terms.clear();
    for (const { owner, since } of view.shards) this.#terms.set(owner, Math.max(this.termOf(owner), since ?? 0));
    this.links.watch(this.#announcedPeers);
    if (this.#isAllOwned && !this.isLoading) this.#allOwnedAt = env.monotonic();
    const isAnyOwnerless = view.shards.some(({ shard }) => this.ownerOf(shard) === null);
    this.#ownerlessSince = isAnyOwnerless ? (this.#ownerlessSince ?? env.monotonic()) : null;
    if (this.#awaitsShards) this.#jobs.accept.trigger();
    if (hasRecovered || this.#liveOwners !== owners) onOwnersChanged();
    if (!this.#isAnnounced) this.#jobs.join.trigger();
    else if (this.#state === 'withdrawing' || this.#mustWithdraw) this.#jobs.withdraw.trigger();
    // Rebalances only if no shard move has ended since this poll began. After such a move, `view` may be out of date.
    if (moves === this.#mover.moves) this.#jobs.rebalance.trigger();
    if (this.#isCleanUpDue) this.#jobs.cleanUp.trigger();
  }

  async #join(): Promise<void> {
    const { store, prepare } = this.#context;
    if (this.#address === null || (this.#state === 'withdrawn' && this.#awaitsFirstJoin)) return;
    // Calls `prepare` as a test: it throws if this server cannot read the settings and counts of prefixes, which it
    // needs to load shards. Without the test, this server could join, receive shards, and then fail to serve them.
    if (this.#state !== 'joining' && this.#announcedPeers.length > 0) await prepare();
    if (this.#state !== 'joining') await this.#greet(this.#address);
    if (this.#isStopped) return;
    this.#state = 'joining';
    await store.shardTable.announce(this.#address, this.secret);
    this.#state = 'joined';
    // Reports not ready until each shard has a live owner again, because an owner may have died during the join.
    this.#wasComplete = false;
    void this.refresh();
  }

  /**
   * Whether this server must wait for another server to rejoin the cluster first. After a network partition, all
   * servers may have withdrawn their addresses. The first server in `owners` then rejoins first. The other servers wait
   * until a peer has announced an address.
   */
  get #awaitsFirstJoin(): boolean {
    const [first] = this.owners;
    // Waits only for a server that is trying to join, which its `candidate` address shows. `first` could also be a CLI
    // command that runs with `--store`, and such a command never joins.
    return this.#announcedPeers.length === 0 && first?.name !== this.name && first?.candidate !== null;
  }

  /**
   * Tests the links to the peers in both directions (`greeter.ts`), and throws if this server may not join yet. Before
   * it throws, it stores this server's address in the column `candidate`. Other joining servers call that address to
   * ask for this server's vote.
   */
  async #greet(address: string): Promise<void> {
    const { name, secret } = this;
    try {
      await this.greeter.greet({ name, address, secret }, this.servers);
    } catch (error) {
      const isCandidate = this.servers.some((server) => server.name === name && server.candidate === address);
      if (!isCandidate && !this.#isStopped) await this.#context.store.shardTable.announce(null, secret, address);
      throw error;
    }
  }

  async #withdraw(): Promise<void> {
    const { store, log } = this.#context;
    log.warn({ cut: this.links.cut }, 'giving all topics away, because this server is cut off from the others');
    this.#state = 'withdrawing';
    await store.shardTable.announce(null, this.secret, this.#address);
    this.#state = 'withdrawn';
  }

  async #accept(): Promise<void> {
    const { store, prepare, onOwnersChanged } = this.#context;
    const view = this.#view;
    await prepare();
    const received = this.#isStopped ? [] : store.shardTable.accept(view);
    if (received.length === 0) return;
    void this.#mover.load(received);
    onOwnersChanged();
  }

  async #rebalance(): Promise<void> {
    const servers = this.servers.filter(({ name }) => !this.#view.unreadable.has(name));
    let stalled: ReadonlySet<number> | undefined;
    const mayGive = (shard: number): boolean => {
      stalled ??= this.#context.store.stalledShards;
      return !stalled.has(shard);
    };
    if (!(await this.#mover.move(plan(this.name, this.#availableShards, servers, mayGive)))) return;
    this.notifyPeers();
    void this.refresh();
  }

  #cleanUp(): Promise<void> {
    const { store, env } = this.#context;
    this.#cleaned = { at: env.monotonic(), dead: this.#presumedDead };
    return store.shardTable.cleanUp(this.#cleaned.dead);
  }

  #fail(error: unknown, line: string): void {
    if (this.#isStopped) return;
    if (error instanceof FencedError) this.#context.onFenced();
    else this.#warn({ err: error }, line);
  }
}
