/**
 * The completion scanner's walk on Cassandra. It divides the token ring into equal slices, one for each shard. The checkpoint
 * table is sorted by token, so each slice holds topics of all shards.
 */
import { type CheckpointPage, type CheckpointWalk, wholeTopics } from '../checkpoint-walk.ts';
import { type Store, StoreUnavailableError } from '../store.ts';
import { type CheckpointRow, isActive, type KeyOf, shardOfRow } from '../tables.ts';
import type { Keyspace } from './keyspace.ts';
import { rowOf } from './layout.ts';
import type { RowBuffer } from './row-buffer.ts';

type Key = KeyOf<'checkpoint'>;

/** The tokens of Murmur3Partitioner are signed 64-bit numbers. No partition has the lowest one. */
const LOWEST_TOKEN = -(2n ** 63n);
const TOKENS = 2n ** 64n - 1n;

export class TokenRangeWalk implements CheckpointWalk {
  readonly #keyspace: Keyspace;
  readonly #buffer: RowBuffer;
  readonly #store: Pick<Store, 'read' | 'commit' | 'owns'>;

  constructor(keyspace: Keyspace, buffer: RowBuffer, store: Pick<Store, 'read' | 'commit' | 'owns'>) {
    this.#keyspace = keyspace;
    this.#buffer = buffer;
    this.#store = store;
  }

  async page(slice: number, after: string | null, limit: number): Promise<CheckpointPage> {
    const { cluster, shards } = this.#keyspace;
    const bound = (index: number): string => String(LOWEST_TOKEN + (TOKENS * BigInt(index)) / BigInt(shards));
    const range = `token(topic, segment) > ${after === null ? '?' : 'token(?, 0)'} AND token(topic, segment) <= ?`;
    const query = `SELECT * FROM ${cluster.keyspace}.checkpoint WHERE ${range} LIMIT ?`;
    const found = await cluster.rows(query, [after ?? bound(slice), bound(slice + 1), limit]);
    const { rows, next } = wholeTopics(
      found.map((row) => rowOf('checkpoint', row) as CheckpointRow),
      limit,
    );
    // The row with tier -1 holds the settings of the topic.
    return { rows: rows.filter(({ tier }) => tier >= 0), next };
  }

  unindexed(logs: readonly Key[]): Promise<readonly Key[]> {
    return this.#buffer.during(async () => {
      const missing = await this.#keyspace.activeLogs.missing(logs.filter((log) => this.#hasNoPendingPointer(log)));
      const rows = await this.#store.read('checkpoint', missing);
      return missing.filter((log, index) => isActiveRow(rows[index]) && this.#hasNoPendingPointer(log));
    });
  }

  /** Whether the log is active in all its buffered states. Otherwise a write of its index entry is still pending. */
  #hasNoPendingPointer(log: Key): boolean {
    const entry = this.#buffer.entry('checkpoint', log);
    return entry === undefined || [entry.written, entry.durable, entry.latest].every(isActiveRow);
  }

  /** Restores an index entry by committing the unchanged checkpoint with it. So the journal fences this write like any other. */
  reindex(log: Key): Promise<void> {
    return this.#buffer.during(async () => {
      const [stored] = await this.#store.read('checkpoint', [log]);
      const row = (this.#buffer.find('checkpoint', log) ?? stored) as CheckpointRow | null;
      if (this.#store.owns?.(shardOfRow('checkpoint', log, this.#keyspace.shards)) === false)
        throw new StoreUnavailableError(`the topic ${log.topic} has another owner`);
      if (row === null) return;
      const committed = this.#store.commit([{ table: 'checkpoint', before: row, after: { ...row } }], []);
      const entry = this.#buffer.entry('checkpoint', log);
      if (entry !== undefined) entry.lacksPointer = true;
      await committed;
    });
  }
}

const isActiveRow = (row: object | null | undefined): boolean => row != null && isActive(row as CheckpointRow);
