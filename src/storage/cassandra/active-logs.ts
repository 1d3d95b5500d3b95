/**
 * The index of active logs. A server that takes a shard reads only this index to find its work.
 *
 * A row of the index is a pointer. The commit that makes a log active adds its pointer, and the commit that brings the log
 * to rest deletes it (`writes.ts`). So pointers are in the journal, and have the time of their commit.
 */
import { shardOf } from '../../core/message.ts';
import type { KeyOf } from '../tables.ts';
import type { Cluster, Statement } from './client.ts';
import { compareText } from './layout.ts';
import type { Write } from './record.ts';
import { batched } from './request-limits.ts';
import { bigint, numberOf } from './values.ts';

type Key = KeyOf<'checkpoint'>;

const WRITE_ROWS = 200;

export const compareLogs = (a: Key, b: Key): number => compareText(a.topic, b.topic) || a.tier - b.tier;

export class ActiveLogs {
  readonly #cluster: Cluster;
  /** One writer for each shard. Pointers that change at the same time share a batch. */
  readonly #write: readonly ((statement: Statement) => Promise<void>)[];

  constructor(cluster: Cluster, shards: number) {
    this.#cluster = cluster;
    this.#write = Array.from({ length: shards }, () =>
      batched(WRITE_ROWS, (statements: readonly Statement[]) => cluster.write(statements)),
    );
  }

  async page(shard: number, after: Key | null, limit: number): Promise<readonly Key[]> {
    const start = after === null ? '' : ' AND (topic, tier) > (?, ?)';
    const values = after === null ? [] : [after.topic, bigint(after.tier)];
    const query = `SELECT topic, tier FROM ${this.#cluster.keyspace}.active WHERE shard = ?${start} LIMIT ?`;
    const rows = await this.#cluster.rows(query, [shard, ...values, limit]);
    return rows.map(({ topic, tier }) => ({ topic: topic as string, tier: numberOf(tier) }));
  }

  /** The logs that have no pointer. It reads pointers by their keys, one shard after the other. */
  async missing(logs: readonly Key[]): Promise<readonly Key[]> {
    const query = `SELECT topic, tier FROM ${this.#cluster.keyspace}.active WHERE shard = ? AND topic IN ?`;
    const byShard = new Map<number, Set<string>>();
    for (const { topic } of logs) {
      const shard = shardOf(topic, this.#write.length);
      byShard.set(shard, (byShard.get(shard) ?? new Set<string>()).add(topic));
    }
    const found = new Set<string>();
    for (const [shard, topics] of byShard) {
      for (const row of await this.#cluster.rows(query, [shard, [...topics]]))
        found.add(`${numberOf(row.tier)}/${row.topic}`);
    }
    return logs.filter(({ topic, tier }) => !found.has(`${tier}/${topic}`));
  }

  write({ cells, time }: Extract<Write, { kind: 'pointer' }>): Promise<void> {
    const { topic, tier } = cells as unknown as Key;
    const table = `${this.#cluster.keyspace}.active`;
    const shard = shardOf(topic, this.#write.length);
    const key = [shard, topic, bigint(tier)];
    const insert = `INSERT INTO ${table} (shard, topic, tier) VALUES (?, ?, ?) USING TIMESTAMP ?`;
    const remove = `DELETE FROM ${table} USING TIMESTAMP ? WHERE shard = ? AND topic = ? AND tier = ?`;
    return this.#write[shard]!(
      cells.isActive === 1
        ? { query: insert, params: [...key, bigint(time)] }
        : { query: remove, params: [bigint(time), ...key] },
    );
  }
}
