/**
 * Decides which shards this server holds. Once a second, the server shows by a commit that it is alive, and looks at the others:
 *
 * - A server is presumed dead when its journal is closed, or has had no commit for some time. The others take its shards.
 * - If this server has more than its share, it gives shards away (`plan.ts`).
 * - A server may hold shards only if the others can reach it. So a new server first asks the others to call it. Then it
 *   publishes its address.
 * - If the links between live servers are cut (`links.ts`), those in the minority withdraw their addresses. So they give all their
 *   shards away through the database, and the majority serves all topics. They join again like new servers.
 */
import { randomUUID } from 'node:crypto';
import { type Environment, pause } from '../api/environment.ts';
import { type QueueLogger, throttledWarnings } from '../api/logger.ts';
import type { Server, Shard, View } from '../storage/cassandra/shard-table.ts';
import type { CassandraStore } from '../storage/cassandra/store.ts';
import { FencedError } from '../storage/store.ts';
import { Links } from './link-monitor.ts';
import { PATIENCE_MS, type Peers, PeerUnreachableError } from './peer-client.ts';
import { retryMs } from './retry.ts';
import { plan } from './shard-plan.ts';

const LOOK_MS = 1_000;
/** If a call waits for the next look, it comes after so long. */
const SOON_MS = 50;
/** A server that makes no commit for so long is presumed dead. An idle one makes one each second. */
const DEAD_MS = 6_000;
/** The same, if nothing listens at its address any more. */
const GONE_MS = 2_500;
const TIDY_MS = 60_000;
/** A take-over does not make servers unready, unless a shard has no owner for this time. */
const ORPHANED_MS = 10_000;

const JOIN =
  'failed to join the other servers, so this one holds no topics; will retry. Each server must reach the addresses of all others (--advertise)';

/** How long the revision of a server has stood still, as far as this one could see. */
interface Pulse {
  revision: number;
  stillMs: number;
  isGone: boolean;
  /** It has left a call without an answer since. */
  isSilent: boolean;
}

export interface OwnershipContext {
  readonly store: CassandraStore;
  readonly env: Pick<Environment, 'monotonic' | 'timer' | 'random'>;
  readonly peers: Peers;
  readonly log: QueueLogger;
  /** Takes up the topics of shards that are this server's now. */
  enter(shards: readonly number[]): Promise<void>;
  /** Stops to decide about topics, and then calls back. */
  leave<T>(letGo: () => T): T;
  /** Other servers hold some shards now. */
  changed(): void;
  /** Another server has taken all shards of this one. */
  deposed(): void;
}

export class Ownership {
  readonly secret = randomUUID();
  readonly links: Links;
  readonly #context: OwnershipContext;
  readonly #warn: QueueLogger['warn'];
  readonly #pulses = new Map<string, Pulse>();
  #view: View = { servers: [], shards: [] };
  /** Servers that are alive, this one included. */
  #alive: readonly Server[] = [];
  #address: string | null = null;
  #isAnnounced = false;
  /** The server has withdrawn its address at some time. */
  #hasWithdrawn = false;
  #wasComplete = false;
  /** When all shards last had a live owner, and when this server last saw a new commit of its own. */
  #heldAt: number;
  #committed: { readonly revision: number | null; readonly at: number };
  /** Shards whose last load has failed. */
  readonly #unloadable = new Set<number>();
  /** The trouble that was logged last. */
  #logged: string | null = null;
  /** Background jobs that run, or wait for their next attempt. */
  readonly #jobs = new Map<string, { failures: number; notBefore: number; running: Promise<void> | null }>();
  #isChanging = false;
  /** Shards of this server whose topics are not all in memory yet. */
  readonly #loading = new Set<number>();
  /** How often shards have changed hands because of this server. */
  #changes = 0;
  #lookedAt = Number.NEGATIVE_INFINITY;
  #tidiedAt: number;
  #cancel = (): void => {};
  /** The next look, if a call waits for it and it has not begun. */
  #looking: Promise<void> | null = null;
  /** They come one after the other. */
  #lastLook: Promise<void> = Promise.resolve();
  #isStopped = false;

  constructor(context: OwnershipContext) {
    this.#context = context;
    this.#tidiedAt = this.#heldAt = context.env.monotonic();
    this.#committed = { revision: null, at: this.#heldAt };
    this.links = new Links(context.env, context.peers, context.log);
    this.#warn = throttledWarnings(context.log, context.env.monotonic);
  }

  /** Takes part from now on. Resolves after the first look. */
  async start(): Promise<void> {
    await this.#context.store.shardTable.announce(null, this.secret);
    await this.#look();
    this.#lookLater(LOOK_MS);
  }

  /** Where others reach this server, once it listens. */
  async reachableAt(address: string): Promise<void> {
    this.#address = address;
    await this.look();
    await this.#jobs.get(JOIN)?.running;
  }

  get name(): string {
    return this.#context.store.shardTable.name;
  }

  get servers(): readonly Server[] {
    return this.#alive;
  }

  /** The server that holds a shard. Null: this server knows none that is alive. */
  ownerOf(shard: number): Server | null {
    const owner = this.#view.shards[shard]?.owner;
    return this.#alive.find(({ name }) => name === owner) ?? null;
  }

  /** Servers that hold shards. */
  get owners(): readonly Server[] {
    const names = new Set(this.#view.shards.map(({ owner }) => owner));
    return this.#alive.filter(({ name }) => names.has(name));
  }

  /** This server has left a call without an answer. It is not asked for tasks until it commits and answers pings again. */
  silent(name: string): void {
    const pulse = this.#pulses.get(name);
    if (pulse !== undefined) pulse.isSilent = true;
  }

  isSilent(name: string): boolean {
    return this.#pulses.get(name)?.isSilent ?? false;
  }

  get isLoading(): boolean {
    return this.#loading.size > 0;
  }

  /** Whether every shard has a owner, and this server has loaded its own. */
  get isComplete(): boolean {
    if (this.#isChanging || this.isLoading) return false;
    return this.#view.shards.length > 0 && this.#view.shards.every(({ shard }) => this.ownerOf(shard) !== null);
  }

  /** Why this server cannot serve all topics. Null: it can. */
  get trouble(): string | null {
    const now = this.#context.env.monotonic();
    const { cut } = this.links;
    if (now - this.#committed.at > DEAD_MS) return 'the store does not confirm the commits of this server';
    if (cut.length > 0) return `this server cannot reach other servers: ${cut.join(', ')}`;
    if (this.#address !== null && !this.#isAnnounced) return 'this server has not joined the other servers yet';
    if (this.#unloadable.size > 0) return 'this server failed to load some of its topics';
    this.#wasComplete ||= this.isComplete;
    return this.#wasComplete && now - this.#heldAt <= ORPHANED_MS ? null : 'some topics have no server yet';
  }

  /** Looks soon. Resolves when that is done, also if it failed. */
  look(): Promise<void> {
    this.#looking ??= new Promise((resolve) => {
      this.#cancel();
      this.#context.env.timer(SOON_MS, () => {
        this.#looking = null;
        void this.#look().then(resolve);
        this.#lookLater(LOOK_MS);
      });
    });
    return this.#looking;
  }

  stop(): void {
    this.#isStopped = true;
    this.links.ping([]);
    this.#cancel();
  }

  /** Tells all others that shards have changed hands. */
  tellOthers(): void {
    for (const server of this.#alive) {
      if (server.name !== this.name) this.#context.peers.call(server, 'look', [], PATIENCE_MS).catch(() => {});
    }
  }

  #lookLater(ms: number): void {
    this.#cancel();
    if (this.#isStopped) return;
    this.#cancel = this.#context.env.timer(ms, () => void this.#look().then(() => this.#lookLater(LOOK_MS)));
  }

  #look(): Promise<void> {
    this.#lastLook = this.#lastLook.then(() => this.#lookNow());
    return this.#lastLook;
  }

  async #lookNow(): Promise<void> {
    if (this.#isStopped) return;
    const { store, env } = this.#context;
    const changes = this.#changes;
    try {
      // Not awaited: a database that does not answer a commit may still answer reads, and the other way round.
      store
        .showLife(LOOK_MS)
        .catch((error: unknown) => this.#failed(error, 'failed to commit a heartbeat; will retry'));
      const before = this.#view;
      const view = await store.shardTable.look();
      const isBack = await this.#feelPulses(view);
      if (this.#isStopped) return;
      this.#view = view;
      this.links.ping(this.#others);
      if (view.shards.every(({ shard }) => this.ownerOf(shard) !== null)) this.#heldAt = env.monotonic();
      const given = store.shardTable.accept(view);
      if (given.length > 0) void this.#enter(given);
      const haveMoved = before.shards.some(({ owner }, index) => owner !== view.shards[index]!.owner);
      if (haveMoved || isBack) this.#context.changed();
      if (!this.#isAnnounced) this.#job(JOIN, () => this.#announce());
      else if (this.links.isInMinority(this.name))
        this.#job('failed to withdraw from the other servers; will retry', () => this.#withdraw());
      // A view from before the last change must not cause another one.
      if (changes === this.#changes)
        this.#job('failed to take topics over, or to give them away; will retry', () => this.#change());
      if (env.monotonic() - this.#tidiedAt > TIDY_MS) {
        this.#tidiedAt = env.monotonic();
        this.#job('failed to delete the journals of former servers; will retry', () => store.shardTable.tidy(view));
      }
    } catch (error) {
      this.#failed(error, 'failed to read the table of shards; will retry');
    }
    this.#logTrouble();
  }

  /** Live peers that have an address. */
  get #others(): readonly Server[] {
    return this.#alive.filter(({ name, address }) => name !== this.name && address !== null);
  }

  /**
   * Starts a job, unless it runs already or backs off after a failure. The look does not wait for it, because only looks can find
   * out that a peer is dead.
   * @param failure the log line for a failure. It also names the job
   */
  #job(failure: string, work: () => Promise<void>): void {
    const { env } = this.#context;
    const job = this.#jobs.get(failure) ?? { failures: 0, notBefore: 0, running: null };
    if (job.running !== null || (job.failures > 0 && env.monotonic() < job.notBefore)) return;
    this.#jobs.set(failure, job);
    job.running = work().then(
      () => void this.#jobs.delete(failure),
      (error: unknown) => {
        job.running = null;
        job.notBefore = env.monotonic() + retryMs(env, ++job.failures);
        this.#failed(error, failure);
      },
    );
  }

  #failed(error: unknown, message: string): void {
    if (this.#isStopped) return;
    if (error instanceof FencedError) this.#context.deposed();
    else this.#warn({ err: error }, message);
  }

  /** Logs each change of readiness after the start. */
  #logTrouble(): void {
    const { log } = this.#context;
    const reason = this.trouble;
    const isStarting = !this.#wasComplete || (!this.#isAnnounced && !this.#hasWithdrawn && this.#address !== null);
    if (reason === this.#logged || isStarting || this.#isStopped) return;
    this.#logged = reason;
    if (reason === null) log.info({}, 'ready again');
    else log.warn({ reason }, 'not ready');
  }

  /**
   * Only time in which this server could read the journals counts. So an outage of the database makes no server look dead.
   * @returns whether a silent server shows life again
   */
  async #feelPulses({ servers }: View): Promise<boolean> {
    const { env } = this.#context;
    const now = env.monotonic();
    const sinceMs = Math.min(now - this.#lookedAt, 2 * LOOK_MS);
    this.#lookedAt = now;
    for (const name of this.#pulses.keys()) {
      if (!servers.some((server) => server.name === name)) this.#pulses.delete(name);
    }
    let isBack = false;
    const alive = servers.map(async (server) => {
      const { name, revision } = server;
      if (name === this.name) {
        if (revision !== this.#committed.revision) this.#committed = { revision, at: now };
        return [server];
      }
      if (revision === null) return [];
      const pulse = this.#pulses.get(name) ?? { revision: 0, stillMs: 0, isGone: false, isSilent: false };
      this.#pulses.set(name, pulse);
      if (pulse.revision !== revision) {
        const isSilent = this.links.isFailing(name);
        isBack ||= pulse.isSilent && !isSilent;
        Object.assign(pulse, { revision, stillMs: 0, isGone: false, isSilent });
      } else pulse.stillMs += sinceMs;
      const silentMs = this.#context.store.now() - revision / 1_000;
      if (silentMs > GONE_MS && !pulse.isGone) pulse.isGone = await this.#isGone(server);
      return pulse.isGone || pulse.stillMs > DEAD_MS ? [] : [server];
    });
    const before = this.#alive;
    this.#alive = (await Promise.all(alive)).flat();
    const names = new Set(this.#alive.map(({ name }) => name));
    for (const { name } of before) if (!names.has(name)) this.#context.peers.giveUp(name);
    return isBack;
  }

  /** Whether nothing listens at the server's address, or another server does. */
  async #isGone(server: Server): Promise<boolean> {
    if (server.address === null) return false;
    try {
      await this.#context.peers.call(server, 'ping', [], SOON_MS);
      return false;
    } catch (error) {
      return error instanceof PeerUnreachableError && !error.wasSent;
    }
  }

  /** Publishes the address of this server, after the other servers have called it there. A server that is alone need not wait. */
  async #announce(): Promise<void> {
    const { store, peers } = this.#context;
    const others = this.#others;
    // If all servers have withdrawn, only one may come back unasked.
    if (this.#address === null || (this.#hasWithdrawn && others.length === 0 && !store.owns(0))) return;
    const self = { name: this.name, address: this.#address, secret: this.secret };
    await Promise.all(others.map((other) => peers.call(other, 'greet', [self], 2 * PATIENCE_MS)));
    if (this.#isStopped) return;
    await store.shardTable.announce(this.#address, this.secret);
    this.#isAnnounced = true;
    // The former owners may have been presumed dead meanwhile. Then a new server is ready only after the take-over.
    this.#wasComplete = false;
    void this.look();
  }

  async #withdraw(): Promise<void> {
    const { store, log } = this.#context;
    log.warn({ cut: this.links.cut }, 'giving all topics away, because this server is cut off from the others');
    await store.shardTable.announce(null, this.secret);
    this.#isAnnounced = false;
    this.#hasWithdrawn = true;
  }

  /** Takes shards that have no owner, or gives some away. */
  async #change(): Promise<void> {
    const { store, leave, log } = this.#context;
    const { take, give } = plan(this.name, this.#view.shards, this.#alive);
    if (take.length + give.size === 0) return;
    this.#isChanging = true;
    try {
      for (const shards of take) {
        const from = shards[0]!.owner;
        if (from !== null) log.info({ from }, 'taking over topics of a server that has stopped or is presumed dead');
        const taken = await store.shardTable.take(shards);
        if (taken.length > 0) await this.#enter(taken);
      }
      for (const [heir, shards] of give) {
        // To leave a shard discards all reads that are under way. Their topics would never be served.
        if (this.isLoading) return;
        const left = leave(() => store.shardTable.leave(shards));
        if (left.length === 0) continue;
        log.info({ shards, heir }, 'giving topics to another server');
        await this.#give(left, heir);
      }
      this.tellOthers();
      void this.look();
    } finally {
      this.#isChanging = false;
      this.#changes++;
    }
  }

  /** These shards have no owner until the row names the heir. So this is repeated until it is certain. */
  async #give(left: readonly Shard[], heir: string): Promise<void> {
    const { store, env } = this.#context;
    for (let failures = 1; !this.#isStopped; failures++) {
      try {
        await store.give(left, heir);
        return;
      } catch (error) {
        if (error instanceof FencedError) throw error;
        this.#failed(error, 'failed to give topics to another server; will retry');
        await pause(env, retryMs(env, failures));
      }
    }
  }

  async #enter(shards: readonly number[], failures = 0): Promise<void> {
    const { enter, env, log } = this.#context;
    for (const shard of shards) this.#loading.add(shard);
    try {
      await enter(shards);
      for (const shard of shards) {
        this.#loading.delete(shard);
        this.#unloadable.delete(shard);
      }
      log.info({ shards }, 'serving more topics');
    } catch (error) {
      if (this.#isStopped) return;
      log.warn({ err: error, shards }, 'failed to load topics; will retry');
      for (const shard of shards) this.#unloadable.add(shard);
      env.timer(retryMs(env, failures + 1), () => void this.#enter(shards, failures + 1));
    }
  }
}
