/**
 * Which server holds a shard. The row of a shard has the name of the owner's journal, and a number `since` that rises with each
 * change. A change succeeds only if `since` is still the number that the server has read. So two servers cannot both take a shard.
 *
 * A server gets a shard in one of two ways:
 *
 * - **Take.** The new owner closes the journal of the former one, so that no commit can follow. Then it writes the records of
 *   the journal to the tables, and takes the shards. Each step is safe to repeat.
 * - **Give.** The owner stops all work on the shard, waits until the tables have all of its rows, and names the new owner.
 *
 * Rows have times, and the latest wins. They come from the revisions of journals. So a new owner first advances its own time
 * past the times of all owners before.
 */

import { definite } from './conditional.ts';
import { closeJournal, type Journal, readJournal, readRevisions } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import { shardOfWrite } from './record.ts';
import { bigint, bigintOrNull, numberOrNull } from './values.ts';

/** A server that uses this keyspace, or did until lately. */
export interface Server {
  /** The name of its journal. */
  readonly name: string;
  /** The address for peers. Null: it has none. */
  readonly address: string | null;
  /** Peers must send this secret to the server. */
  readonly secret: string;
  /** It rises with each commit. Null: the journal is closed. */
  readonly revision: number | null;
}

export interface Shard {
  readonly shard: number;
  /** The name of the owner's journal. Null: the shard never had a owner. */
  readonly owner: string | null;
  readonly since: number | null;
}

export interface View {
  readonly servers: readonly Server[];
  readonly shards: readonly Shard[];
}

/** All rows are in one partition. So one statement can read all, or change several. */
const PART = 'all';
/**
 * The journal of a dead server is kept for this time. If the server was only paused, it still needs it to learn whether
 * its last commit was applied.
 */
const ASKS_MS = 86_400_000;

export class Shards {
  readonly #keyspace: Keyspace;
  readonly #journal: Journal;
  /** An empty commit. It proves that this server's journal is open. */
  readonly #commit: () => Promise<void>;
  /** The shards of this server, each with its `since`. */
  readonly #held = new Map<number, number>();
  /**
   * Shards that this server gave away, each with the `since` of that change. An older answer may still name this
   * server.
   */
  readonly #given = new Map<number, number>();

  constructor(keyspace: Keyspace, journal: Journal, commit: () => Promise<void>) {
    this.#keyspace = keyspace;
    this.#journal = journal;
    this.#commit = commit;
  }

  /** The name of this server. */
  get name(): string {
    return this.#journal.name;
  }

  holds(shard: number): boolean {
    return this.#held.has(shard);
  }

  /**
   * Tells peers the address of this server. An empty secret means that the server has left and needs its journal no
   * more.
   */
  async announce(address: string | null, secret: string): Promise<void> {
    const { cluster } = this.#keyspace;
    const query = `INSERT INTO ${cluster.keyspace}.server (part, server, address, secret) VALUES (?, ?, ?, ?)`;
    await cluster.write([{ query, params: [PART, this.#journal.name, address, secret] }]);
  }

  /** Reads all servers and all shards. */
  async look(): Promise<View> {
    const [servers, shards] = await Promise.all([serversOf(this.#keyspace), this.#read()]);
    return { servers, shards };
  }

  /**
   * Takes shards from one former owner.
   * @returns the shards that this server holds now: none if another server was faster
   */
  async take(shards: readonly Shard[]): Promise<readonly number[]> {
    const { cluster, tables } = this.#keyspace;
    const owner = shards[0]!.owner;
    await this.#commit();
    if (owner !== null) {
      await closeJournal(cluster, owner);
      const { revision, writes: all } = await readJournal(cluster, owner);
      // Other shards of that journal may have had new owners for a long time.
      const taken = new Set(shards.map(({ shard }) => shard));
      const writes = all.filter((write) => taken.has(shardOfWrite(write, this.#keyspace.shards)));
      await tables.writeAll(writes);
      this.#journal.advancePast(revision);
    }
    for (const { since } of shards) this.#journal.advancePast(since ?? 0);
    // The next owner reads this revision. It must be above all times that were written before.
    await this.#commit();
    const since = await this.#name(this.#journal.name, shards);
    if (since === null) return [];
    for (const { shard } of shards) this.#held.set(shard, since);
    return shards.map(({ shard }) => shard);
  }

  /** Shards that other servers have given to this one since the last call. */
  accept({ shards }: View): readonly number[] {
    const given = shards.filter(
      ({ shard, owner, since }) =>
        owner === this.#journal.name && !this.#held.has(shard) && since! > (this.#given.get(shard) ?? 0),
    );
    for (const { shard, since } of given) {
      this.#journal.advancePast(since!);
      this.#held.set(shard, since!);
    }
    return given.map(({ shard }) => shard);
  }

  /** Stops all reads and changes of these shards on this server. */
  leave(shards: readonly number[]): readonly Shard[] {
    return shards.flatMap((shard) => {
      const since = this.#held.get(shard);
      if (since === undefined) return [];
      this.#held.delete(shard);
      // Only the change that names the new owner will have a later `since`.
      this.#given.set(shard, since);
      return [{ shard, owner: this.#journal.name, since }];
    });
  }

  /** Names the new owner of shards that this server has left. Call it only when the tables have all of their rows. */
  async give(shards: readonly Shard[], heir: string): Promise<void> {
    const since = await this.#name(heir, shards);
    if (since !== null) for (const { shard } of shards) this.#given.set(shard, since);
  }

  /** Deletes the rows and journals of servers that are no longer needed. */
  async tidy({ servers, shards }: View): Promise<void> {
    const { cluster, clock } = this.#keyspace;
    const { keyspace } = cluster;
    const named = new Set(shards.map(({ owner }) => owner));
    for (const { name, secret, revision } of servers) {
      if (named.has(name)) continue;
      if (revision !== null) {
        // No take-over closes the journal of a server that died without shards. The next call deletes it.
        if (clock.now() - revision / 1_000 >= ASKS_MS) await closeJournal(cluster, name);
        continue;
      }
      const last = (await readJournal(cluster, name)).revision / 1_000;
      const isGone = secret === '';
      if (!isGone && clock.now() - last < ASKS_MS) continue;
      await cluster.write([{ query: `DELETE FROM ${keyspace}.journal WHERE server = ?`, params: [name] }]);
      await cluster.write([
        { query: `DELETE FROM ${keyspace}.server WHERE part = ? AND server = ?`, params: [PART, name] },
      ]);
    }
  }

  /**
   * Names the owner of all these shards, or of none.
   * @returns the new `since`. Null: another server has changed a row
   */
  async #name(owner: string, shards: readonly Shard[]): Promise<number | null> {
    const { cluster } = this.#keyspace;
    const since = this.#journal.nextTime();
    const query = `UPDATE ${cluster.keyspace}.shard SET owner = ?, since = ? WHERE part = ? AND shard = ? IF owner = ? AND since = ?`;
    const statements = shards.map((shard) => ({
      query,
      params: [owner, bigint(since), PART, shard.shard, shard.owner, bigintOrNull(shard.since)],
    }));
    const isThere = async (): Promise<boolean> => {
      const found = (await this.#read(true))[shards[0]!.shard]!;
      return found.owner === owner && found.since === since;
    };
    return (await definite(cluster, statements, isThere)) ? since : null;
  }

  async #read(serial = false): Promise<readonly Shard[]> {
    const { cluster, shards } = this.#keyspace;
    const query = `SELECT shard, owner, since FROM ${cluster.keyspace}.shard WHERE part = ?`;
    const rows = await cluster.rows(query, [PART], { serial });
    const known = new Map(rows.map((row) => [row.shard as number, row]));
    return Array.from({ length: shards }, (_, shard) => {
      const row = known.get(shard);
      return { shard, owner: (row?.owner as string | undefined) ?? null, since: numberOrNull(row?.since) };
    });
  }
}

export async function serversOf({ cluster }: Keyspace): Promise<readonly Server[]> {
  const query = `SELECT server, address, secret FROM ${cluster.keyspace}.server WHERE part = ?`;
  const rows = await cluster.rows(query, [PART]);
  const names = rows.map(({ server }) => server as string);
  const revisions = await readRevisions(cluster, names);
  return rows.map(({ address, secret }, index) => ({
    name: names[index]!,
    address: (address as string | null) ?? null,
    secret: secret as string,
    revision: revisions.get(names[index]!) ?? null,
  }));
}
