/**
 * Decides which shards this server holds. Once a second, the server shows by a commit that it is alive, and looks at the others:
 *
 * - A server is presumed dead when its journal is closed, or has had no commit for some time. The others take its shards.
 * - If this server has more than its share, it gives shards away (`plan.ts`).
 * - A server may hold shards only if the others can reach it. So a new server first asks another one to call it. Then it
 *   publishes its address.
 */
import { randomUUID } from 'node:crypto';
import { QueueError } from '../core/errors.ts';
import { type Environment, pause } from '../queue/environment.ts';
import type { QueueLogger } from '../queue/logger.ts';
import type { Server, Shard, View } from '../storage/cassandra/shards.ts';
import type { CassandraStore } from '../storage/cassandra/store.ts';
import { DeposedError, StoreUnavailableError } from '../storage/store.ts';
import { type Peers, PeerUnreachableError } from './peers.ts';
import { plan } from './plan.ts';

const LOOK_MS = 1_000;
/** If a call waits for the next look, it comes after so long. */
const SOON_MS = 50;
/** A server that makes no commit for so long is presumed dead. An idle one makes one each second. */
const DEAD_MS = 6_000;
/** The same, if nothing listens at its address any more. */
const GONE_MS = 2_500;
const TIDY_MS = 60_000;

/** How long the revision of a server has stood still, as far as this one could see. */
interface Pulse {
  revision: number;
  stillMs: number;
  isGone: boolean;
  /** It has left a call without an answer since. */
  isSilent: boolean;
}

export interface MembersContext {
  readonly store: CassandraStore;
  readonly env: Pick<Environment, 'monotonic' | 'timer'>;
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

export class Members {
  readonly secret = randomUUID();
  readonly #context: MembersContext;
  readonly #pulses = new Map<string, Pulse>();
  #view: View = { servers: [], shards: [] };
  /** Servers that are alive, this one included. */
  #alive: readonly Server[] = [];
  #address: string | null = null;
  #isAnnounced = false;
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

  constructor(context: MembersContext) {
    this.#context = context;
    this.#tidiedAt = context.env.monotonic();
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
  }

  get name(): string {
    return this.#context.store.shardTable.name;
  }

  get servers(): readonly Server[] {
    return this.#alive;
  }

  /** The server that holds a shard. Null: this server knows none that is alive. */
  holderOf(shard: number): Server | null {
    const holder = this.#view.shards[shard]?.holder;
    return this.#alive.find(({ name }) => name === holder) ?? null;
  }

  /** Servers that hold shards. */
  get holders(): readonly Server[] {
    const names = new Set(this.#view.shards.map(({ holder }) => holder));
    return this.#alive.filter(({ name }) => names.has(name));
  }

  /** This server has left a call without an answer. It is not asked for tasks until it makes a commit again. */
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

  /** Whether every shard has a holder, and this server has loaded its own. */
  get isComplete(): boolean {
    if (this.#isChanging || this.isLoading) return false;
    return this.#view.shards.length > 0 && this.#view.shards.every(({ shard }) => this.holderOf(shard) !== null);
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
    this.#cancel();
  }

  /** Tells all others that shards have changed hands. */
  tellOthers(): void {
    for (const server of this.#alive) {
      if (server.name !== this.name) this.#context.peers.call(server, 'look', []).catch(() => {});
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
      store.showLife(LOOK_MS).catch((error: unknown) => this.#failed(error));
      const before = this.#view;
      const view = await store.shardTable.look();
      const isBack = await this.#feelPulses(view);
      this.#view = view;
      const given = store.shardTable.accept(view);
      if (given.length > 0) void this.#enter(given);
      const haveMoved = before.shards.some(({ holder }, nth) => holder !== view.shards[nth]!.holder);
      if (haveMoved || isBack) this.#context.changed();
      await this.#announce();
      // A view from before the last change must not cause another one.
      if (!this.#isChanging && changes === this.#changes) void this.#change();
      if (env.monotonic() - this.#tidiedAt > TIDY_MS) {
        this.#tidiedAt = env.monotonic();
        await store.shardTable.tidy(view);
      }
    } catch (error) {
      this.#failed(error);
    }
  }

  #failed(error: unknown): void {
    if (error instanceof DeposedError && !this.#isStopped) this.#context.deposed();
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
      if (name === this.name) return [server];
      if (revision === null) return [];
      const pulse = this.#pulses.get(name) ?? { revision: 0, stillMs: 0, isGone: false, isSilent: false };
      this.#pulses.set(name, pulse);
      if (pulse.revision !== revision) {
        isBack ||= pulse.isSilent;
        Object.assign(pulse, { revision, stillMs: 0, isGone: false, isSilent: false });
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
      await this.#context.peers.call(server, 'ping', [], AbortSignal.timeout(SOON_MS));
      return false;
    } catch (error) {
      return error instanceof PeerUnreachableError && !error.wasSent;
    }
  }

  /** Publishes the address of this server, after another server has called it there. A server that is alone need not wait. */
  async #announce(): Promise<void> {
    const { store, peers, log } = this.#context;
    if (this.#isAnnounced || this.#address === null) return;
    const others = this.#alive.filter(({ name, address }) => name !== this.name && address !== null);
    const self = { name: this.name, address: this.#address, secret: this.secret };
    try {
      if (others.length > 0) await peers.call(others[0]!, 'greet', [self]);
      await store.shardTable.announce(this.#address, this.secret);
      this.#isAnnounced = true;
      void this.look();
    } catch (error) {
      if (error instanceof DeposedError) throw error;
      const why = error instanceof QueueError ? error.detail : (error as Error).message;
      log.warn(
        { address: this.#address, peer: others[0]?.address, why },
        'failed to join the other servers, so this one holds no topics; will retry. Each server must reach the addresses of all others (--advertise)',
      );
    }
  }

  /** Takes shards that have no holder, or gives some away. */
  async #change(): Promise<void> {
    const { store, leave, log } = this.#context;
    const { take, give } = plan(this.name, this.#view.shards, this.#alive);
    if (take.length + give.size === 0) return;
    this.#isChanging = true;
    try {
      for (const shards of take) {
        const from = shards[0]!.holder;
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
    } catch (error) {
      this.#failed(error);
      if (!this.#isStopped && !(error instanceof DeposedError || error instanceof StoreUnavailableError))
        log.warn({ err: error }, 'failed to take topics over, or to give them away; will retry');
    } finally {
      this.#isChanging = false;
      this.#changes++;
    }
  }

  /** These shards have no holder until the row names the heir. So this is repeated until it is certain. */
  async #give(left: readonly Shard[], heir: string): Promise<void> {
    const { store, env, log } = this.#context;
    while (!this.#isStopped) {
      try {
        await store.give(left, heir);
        return;
      } catch (error) {
        if (error instanceof DeposedError) throw error;
        if (!(error instanceof StoreUnavailableError))
          log.warn({ err: error, heir }, 'failed to give topics to another server; will retry');
        await pause(env, LOOK_MS);
      }
    }
  }

  async #enter(shards: readonly number[]): Promise<void> {
    const { enter, env, log } = this.#context;
    for (const shard of shards) this.#loading.add(shard);
    try {
      await enter(shards);
      for (const shard of shards) this.#loading.delete(shard);
      log.info({ shards }, 'serving more topics');
    } catch (error) {
      if (this.#isStopped) return;
      log.warn({ err: error, shards }, 'failed to load topics; will retry');
      env.timer(LOOK_MS, () => void this.#enter(shards));
    }
  }
}
