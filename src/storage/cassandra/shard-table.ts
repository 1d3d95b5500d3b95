/**
 * The shard table names the owner of each shard. Each row also has a number, `since`, that rises with each change. A
 * change is conditional on the owner and `since` that the server has read, so two servers cannot both take a shard.
 *
 * A shard moves in one of two ways:
 *
 * - **Take** (failover). The new owner fences the former one by closing its journal, and by raising `since`. It replays
 *   the journal's records into the tables, and then enters its own name. Each step is idempotent.
 * - **Give** (hand-over). The owner stops all work on the shard, waits until the tables have all its rows, and enters
 *   the recipient's name.
 *
 * In the tables, the write with the latest timestamp wins. So a new owner first advances its timestamps past those of
 * all former owners.
 */

import { isDeepStrictEqual } from 'node:util';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { within } from '../../core/runtime.ts';
import { replayPartBytes } from './buffer-limits.ts';
import { writeIf } from './conditional.ts';
import {
  closeJournal,
  hasJournal,
  type Journal,
  type RecordHead,
  readAvailableRevisions,
  readJournal,
  readLastRevision,
  readRecords,
} from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import { shardOfWrite, type Write } from './record.ts';
import { bytesOfWrite, type TableWriter } from './table-writer.ts';
import type { Cells, ConditionalMutation } from './wide-column.ts';
import { JOURNAL, SERVER, SHARD } from './wide-tables.ts';

/** A row of the table `server`, with the state of the server's journal. */
export interface Server {
  /** Also the name of the server's journal. */
  readonly name: string;
  /** The URL at which peers call the server. Null: the server has not announced one. */
  readonly address: string | null;
  /** The server's URL while it waits to join or rejoin. Only peers that also try to join call this URL. */
  readonly candidate: string | null;
  /** Peers must send this secret to the server. */
  readonly secret: string;
  /** The timestamp of the server's last commit, in microseconds. Null: its journal is closed. */
  readonly revision: number | null;
}

export interface Shard {
  readonly shard: number;
  /** The owner's name. Null: the shard has never had an owner. */
  readonly owner: string | null;
  readonly since: number | null;
}

export interface View {
  readonly servers: readonly Server[];
  /** The servers whose journal could not be read (no quorum, or a time-out). `servers` omits them. */
  readonly unreadable: ReadonlySet<string>;
  readonly shards: readonly Shard[];
}

/** The partition key in the tables `shard` and `server`. With one partition, one batch can move several shards. */
const PART = 'all';
/** The key of a marker row, which records the table's last change. It sorts before the shards. */
const MARKER = { part: PART, shard: -1 };
/**
 * How long `cleanUp` keeps the journal of a server that is presumed dead. That server may only be paused. When it
 * resumes, it reads its journal to learn whether its last commit was applied.
 */
const KEEP_JOURNAL_MS = 86_400_000;
/**
 * The shorter time that replaces `KEEP_JOURNAL_MS` when more than `KNOBS.formerServers` servers own no shard. A server
 * in a crash loop leaves a journal at each start, and each poll of the servers must read all those journals.
 */
const CRASH_LOOP_KEEP_MS = 600_000;
/**
 * If a dead server owns no shard, `cleanUp` closes its journal this long after its last commit. A closed journal shows
 * at once that the server is dead. With an open one, each new server must first wait for missed heartbeats.
 */
const KEEP_OPEN_MS = 600_000;

export class ShardTable {
  readonly #keyspace: Keyspace;
  readonly #journal: Journal;
  readonly #writer: TableWriter;
  /** Makes an empty commit, which fails if this server is fenced. */
  readonly #commit: () => Promise<void>;
  /** Maps each shard that this server owns to the version (`since`) of its row. */
  readonly #owned = new Map<number, number>();
  /**
   * The row version (`since`) at which this server released each shard. `accept` uses it to ignore a stale read that
   * still names this server as the owner.
   */
  readonly #given = new Map<number, number>();
  readonly #releases = new Map<number, number>();
  /** Journal replays by shard. If `take` stops waiting for a replay, the next `take` waits for the same replay. */
  readonly #replays = new Map<number, { readonly since: number | null; readonly done: Promise<void> }>();
  /** The rows of the table `shard`, cached until the `MARKER` row changes. Null: nothing is cached. */
  #known: { readonly marker: Cells; readonly shards: readonly Shard[] } | null = null;
  #hadUnreadableJournal = false;

  constructor(keyspace: Keyspace, journal: Journal, writer: TableWriter, commit: () => Promise<void>) {
    this.#keyspace = keyspace;
    this.#journal = journal;
    this.#writer = writer;
    this.#commit = commit;
  }

  /** The name of this server. */
  get name(): string {
    return this.#journal.name;
  }

  /**
   * Returns how often this server has released a shard, or null if it does not own the shard now. Two calls return the
   * same number only if the server has owned the shard all the time in between.
   */
  tenureOf(shard: number): number | null {
    return this.owns(shard) ? (this.#releases.get(shard) ?? 0) : null;
  }

  /** Returns a check of whether this server has owned the shards without a break, from this call on. */
  watchOwnership(shards: readonly number[]): () => boolean {
    const tenures = shards.map((shard) => this.tenureOf(shard));
    return () => shards.every((shard, at) => tenures[at] !== null && tenures[at] === this.tenureOf(shard));
  }

  /** Whether this server has released a shard, and has become its owner again after the timestamp `since`. */
  hasRegainedAfter(since: number): boolean {
    return [...this.#releases.keys()].some((shard) => (this.#owned.get(shard) ?? 0) > since);
  }

  owns(shard: number): boolean {
    return this.#owned.has(shard);
  }

  /** Publishes this server's address and secret. An empty secret tells `cleanUp` that the server has left. */
  async announce(address: string | null, secret: string, candidate: string | null = null): Promise<void> {
    const cells = { part: PART, server: this.name, address, candidate, secret };
    // Uses the journal's rising timestamp, so a delayed announcement cannot overwrite a newer one.
    await this.#keyspace.database.write([{ kind: 'put', table: SERVER, cells, time: this.#journal.nextTime() }]);
  }

  /** Reads all servers and all shards. */
  async view(): Promise<View> {
    const [servers, shards] = await Promise.all([
      serversOf(this.#keyspace, this.#hadUnreadableJournal),
      this.#readIfChanged(),
    ]);
    this.#hadUnreadableJournal = servers.unreadable.size > 0;
    return { ...servers, shards };
  }

  /**
   * Takes shards that all have the same former owner.
   * @param prepare runs when the former owner is fenced, and the tables have its rows
   * @param waitMs how long to wait for the replay of a shard. Default: until it ends
   * @returns the taken shards, or none if another server was faster. It omits shards whose replay failed or still runs
   */
  async take(wanted: readonly Shard[], prepare?: () => Promise<void>, waitMs?: number): Promise<readonly number[]> {
    let shards = wanted;
    const owner = shards[0]!.owner;
    await this.#commit();
    if (owner !== null) {
      await closeJournal(this.#keyspace, owner);
      const { revision, heads } = await readJournal(this.#keyspace, owner);
      this.#journal.advancePast(revision);
      if (heads.length > 0) shards = await this.#fenceHandOvers(shards, revision);
      shards = await this.#replay(shards, heads, waitMs);
      if (shards.length === 0) return [];
    }
    await prepare?.();
    for (const { since } of shards) this.#journal.advancePast(since ?? 0);
    // An empty commit stores the advanced timestamp in this server's journal. If this server dies, the next owner
    // starts its timestamps above that one.
    await this.#commit();
    const since = await this.#setOwner(this.#journal.name, shards);
    if (since === null) return [];
    for (const { shard } of shards) this.#owned.set(shard, since);
    return shards.map(({ shard }) => shard);
  }

  /**
   * Raises each shard's `since` to an odd number, so that a delayed `give` of the former owner fails. Call it before
   * the replay of that owner's journal, or the recipient of the `give` could serve outdated rows.
   *
   * It skips a shard that is fenced already, and one whose owner has not committed since it got the shard. An owner
   * always commits before a `give`.
   * @returns the new rows of the shards, or none if another server has changed one of them
   */
  async #fenceHandOvers(shards: readonly Shard[], revision: number): Promise<readonly Shard[]> {
    const unfenced = new Set(shards.filter(({ since }) => since! <= revision && since! % 2 === 0));
    if (unfenced.size === 0) return shards;
    const raised = ({ since }: Shard): number => since! + 1;
    if ((await this.#setOwner(shards[0]!.owner!, [...unfenced], raised)) === null) return [];
    return shards.map((shard) => (unfenced.has(shard) ? { ...shard, since: raised(shard) } : shard));
  }

  /**
   * Replays a former owner's journal into the tables, for the given shards. The replay skips writes older than the
   * shard's `since`, the time at which that owner last got the shard. Example: A writes a row, and gives the shard to
   * B. B deletes the row, and gives the shard back. Once Cassandra has purged the tombstone, a replay of A's old write
   * would restore the row.
   * @returns the shards whose writes all succeeded within `waitMs`
   * @throws the error of a read or a write, if no shard is replayed
   */
  async #replay(shards: readonly Shard[], heads: readonly RecordHead[], waitMs?: number): Promise<readonly Shard[]> {
    const unstarted = shards.filter(({ shard, since }) => this.#replays.get(shard)?.since !== since);
    const started = this.#startReplays(unstarted, heads);
    for (const [index, { shard, since }] of unstarted.entries())
      this.#replays.set(shard, { since, done: started.then((replays) => replays[index]) });
    const replays = shards.map(async ({ shard }) => {
      const ending = Promise.allSettled([this.#replays.get(shard)!.done]).then(([outcome]) => outcome);
      const outcome = await (waitMs === undefined ? ending : within(this.#keyspace.runtime, waitMs, ending, null));
      if (outcome !== null) this.#replays.delete(shard);
      return outcome;
    });
    const outcomes = await Promise.all(replays);
    const replayed = shards.filter((_, index) => outcomes[index]?.status === 'fulfilled');
    const failure = outcomes.find((outcome) => outcome?.status === 'rejected');
    if (replayed.length === 0 && failure !== undefined) throw failure.reason;
    return replayed;
  }

  /**
   * Starts to copy a journal's records to the tables. It reads about `replayPartBytes` at a time, to bound memory
   * (Q10). It reads the next part as soon as memory is free, even if earlier writes still run. So a shard whose writes
   * hang delays other shards only if its rows fill that memory.
   * @returns one promise for each shard, as soon as all records are read. Each resolves when the tables have that
   *   shard's writes
   */
  async #startReplays(shards: readonly Shard[], heads: readonly RecordHead[]): Promise<readonly Promise<void>[]> {
    const memory = new FairSemaphore(replayPartBytes());
    const replays = shards.map(() => Promise.resolve());
    const failed = new Set<number>();
    const sinceOf = new Map(shards.map(({ shard, since }) => [shard, since]));
    const append = (index: number, writes: readonly Write[]): void => {
      const bytes = writes.reduce((sum, write) => sum + bytesOfWrite(write), 0);
      // Reserves `bytes` by releasing a negative amount. Unlike `reserve`, that never waits, and may exceed the limit.
      // Waiting would save nothing, because `writes` is already in memory.
      memory.release(-bytes);
      replays[index] = replays[index]!.then(() => this.#writer.writeAll(writes));
      void replays[index].catch(() => failed.add(index)).then(() => memory.release(bytes));
    };
    for (const unread = [...heads]; unread.length > 0;) {
      await memory.reserve('', 0);
      if (failed.size === shards.length) break;
      const all = await readRecords(this.#keyspace, shards[0]!.owner!, unread);
      const byShard = Map.groupBy(all, (write) => {
        const shard = shardOfWrite(write, this.#keyspace.shards);
        return write.time < (sinceOf.get(shard) ?? 0) ? null : shard;
      });
      for (const [index, { shard }] of shards.entries()) append(index, byShard.get(shard) ?? []);
    }
    return replays;
  }

  /** Accepts and returns the shards that peers have given to this server since the last call. */
  accept({ shards }: View): readonly number[] {
    const given = shards.filter(
      ({ shard, owner, since }) =>
        owner === this.#journal.name && !this.#owned.has(shard) && since! > (this.#given.get(shard) ?? 0),
    );
    for (const { shard, since } of given) {
      this.#journal.advancePast(since!);
      this.#owned.set(shard, since!);
    }
    return given.map(({ shard }) => shard);
  }

  /** Ends this server's ownership in memory. The table names this server until `give` has run. */
  release(shards: readonly number[]): readonly Shard[] {
    return shards.flatMap((shard) => {
      const since = this.#owned.get(shard);
      if (since === undefined) return [];
      this.#owned.delete(shard);
      this.#releases.set(shard, (this.#releases.get(shard) ?? 0) + 1);
      // Records the release, so that `accept` does not take the shard back. The table `shard` still names this server
      // as the owner, which `accept` would mistake for a new hand-over.
      this.#given.set(shard, since);
      return [{ shard, owner: this.#journal.name, since }];
    });
  }

  /**
   * Undoes `release`, so that `accept` returns the shards again. Never call it after `give`: even a `give` that has
   * thrown may have changed the owner.
   */
  keep(released: readonly Shard[]): void {
    for (const { shard, since } of released) this.#given.set(shard, since! - 1);
  }

  /** Makes `recipient` the owner of released shards. The tables must already have all their rows. */
  async give(shards: readonly Shard[], recipient: string): Promise<void> {
    const since = await this.#setOwner(recipient, shards);
    if (since !== null) for (const { shard } of shards) this.#given.set(shard, since);
  }

  /**
   * Deletes the journals of former servers that own no shard, and their rows in the table `server`.
   * @param presumedDead the servers whose open journals may be closed. The age of the last commit is not enough,
   * because even new commits look old after the database's clock was set back
   */
  async cleanUp(presumedDead: readonly string[] = []): Promise<void> {
    const { servers } = await serversOf(this.#keyspace, this.#hadUnreadableJournal);
    // Reads the owners after the servers. In the other order, a server that takes a shard in between would seem to own
    // none, and could lose a journal that a failover needs.
    const shards = await this.#read();
    const { database, clock } = this.#keyspace;
    const owners = new Set(shards.map(({ owner }) => owner));
    const others = servers.filter(({ name }) => !owners.has(name));
    const keepMs = others.length > KNOBS.formerServers ? CRASH_LOOP_KEEP_MS : KEEP_JOURNAL_MS;
    for (const { name, secret, revision } of others) {
      if (revision !== null) {
        // The journal is still open. A failover never closes it, because its server owns no shard. So this call closes
        // the journal of a dead server, and a later `cleanUp` deletes it.
        const isOld = clock.now() - revision / 1_000 >= KEEP_OPEN_MS;
        if (isOld && presumedDead.includes(name)) await closeJournal(this.#keyspace, name);
        continue;
      }
      const last = (await readLastRevision(this.#keyspace, name)) / 1_000;
      const hasLeft = secret === '';
      if (!hasLeft && clock.now() - last < keepMs) continue;
      const time = this.#journal.nextTime();
      await database.write([{ kind: 'delete', table: JOURNAL, key: { server: name }, time }]);
      // A journal survives the deletion if its timestamps are later than `time`. The row in `server` then stays, so
      // that a later `cleanUp` tries again.
      if (await hasJournal(this.#keyspace, name)) continue;
      await database.write([{ kind: 'delete', table: SERVER, key: { part: PART, server: name }, time }]);
    }
  }

  /**
   * Sets the owner of all these shards in one conditional batch.
   * @param sinceOf the new `since` of a shard. Default: the time of this change
   * @returns the time of this change. Null: another server changed one of the rows first
   */
  async #setOwner(owner: string, shards: readonly Shard[], sinceOf?: (shard: Shard) => number): Promise<number | null> {
    const since = this.#journal.nextTime();
    const mutations = shards.map(
      (shard): ConditionalMutation => ({
        kind: 'put',
        table: SHARD,
        cells: { part: PART, shard: shard.shard, owner, since: sinceOf?.(shard) ?? since },
        expect: { owner: shard.owner, since: shard.since },
      }),
    );
    mutations.push({
      kind: 'put',
      table: SHARD,
      cells: { ...MARKER, owner: this.name, since, changed: shards.length },
    });
    const wasApplied = async (): Promise<boolean> => {
      const found = await this.#read(true);
      // Checks every shard, because a peer's `#fenceHandOvers` may have given some of them the same values.
      return shards.every(
        (one) => found[one.shard]!.owner === owner && found[one.shard]!.since === (sinceOf?.(one) ?? since),
      );
    };
    return (await writeIf(this.#keyspace, mutations, wasApplied)) ? since : null;
  }

  /**
   * Returns the rows of the table `shard`, from the cache if the `MARKER` row is unchanged. That saves reading the
   * whole table in each poll, which is costly with many shards.
   */
  async #readIfChanged(): Promise<readonly Shard[]> {
    const known = this.#known;
    if (known === null) return this.#read();
    const [marker] = await this.#keyspace.database.read({ table: SHARD, key: MARKER });
    return isDeepStrictEqual(marker, known.marker) ? known.shards : this.#read();
  }

  async #read(serial = false): Promise<readonly Shard[]> {
    const { database, shards: length } = this.#keyspace;
    const rows = await database.read({ table: SHARD, key: { part: PART }, serial });
    const stored = new Map(rows.map((row) => [row.shard, row]));
    const shards = Array.from({ length }, (_, shard) => {
      const { owner = null, since = null } = stored.get(shard) ?? {};
      return { shard, owner, since } as Shard;
    });
    // Caches the rows only if they show all of the table's last change, because a replica can have the new marker but
    // old shard rows. The marker says how many shards that change has touched.
    const marker = stored.get(MARKER.shard);
    const isCurrent =
      marker !== undefined && shards.filter(({ since }) => since === marker.since).length === marker.changed;
    this.#known = isCurrent ? { marker, shards } : null;
    return shards;
  }
}

/** Reads all servers, with the state of their journals. See `readAvailableRevisions`. */
export async function serversOf(
  keyspace: Keyspace,
  expectsStraggler = false,
): Promise<Pick<View, 'servers' | 'unreadable'>> {
  const rows = await keyspace.database.read({ table: SERVER, key: { part: PART } });
  const names = rows.map(({ server }) => server as string);
  const revisions = await readAvailableRevisions(keyspace, names, expectsStraggler);
  const servers = rows.flatMap(({ server: name, address, candidate, secret }) => {
    const revision = revisions.get(name as string);
    return revision === undefined ? [] : [{ name, address, candidate, secret, revision } as Server];
  });
  return { servers, unreadable: new Set(names.filter((name) => !revisions.has(name))) };
}
