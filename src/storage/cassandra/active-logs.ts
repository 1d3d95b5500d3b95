/**
 * The index of active logs lists the logs of each shard that have work. A new owner reads it instead of all
 * checkpoints.
 *
 * An index entry (`pointer` in the code) is one row of the index. The commit that activates a log adds its entry, and the commit
 * that makes it idle deletes it (`record.ts`). So an entry is as durable as its checkpoint, with the same timestamp.
 */
import { shardOf } from '../../core/message-keys.ts';
import type { KeyOf } from '../tables.ts';
import type { Cluster, Statement } from './client.ts';
import { numberOf } from './client.ts';
import { compareText } from './layout.ts';
import type { Write } from './record.ts';
import { batched } from './request-limits.ts';

type Key = KeyOf<'checkpoint'>;

const WRITE_ROWS = 200;

export const compareLogs = (a: Key, b: Key): number => compareText(a.topic, b.topic) || a.tier - b.tier;

export class ActiveLogs {
  readonly #cluster: Cluster;
  /** One writer for each shard, because a shard is one partition. Simultaneous changes share a batch. */
  readonly #write: readonly ((statement: Statement) => Promise<void>)[];

  constructor(cluster: Cluster, shards: number) {
    this.#cluster = cluster;
    this.#write = Array.from({ length: shards }, () =>
      batched(WRITE_ROWS, (statements: readonly Statement[]) => cluster.write(statements)),
    );
  }

  async page(shard: number, after: Key | null, limit: number): Promise<readonly Key[]> {
    const start = after === null ? '' : ' AND (topic, tier) > (?, ?)';
    const values = after === null ? [] : [after.topic, after.tier];
    const query = `SELECT topic, tier FROM ${this.#cluster.keyspace}.active WHERE shard = ?${start} LIMIT ?`;
    const rows = await this.#cluster.rows(query, [shard, ...values, limit]);
    return rows.map(({ topic, tier }) => ({ topic: topic as string, tier: numberOf(tier) }));
  }

  /** Returns the logs that have no index entry. It reads the entries by their keys, one shard after the other. */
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
    const key = [shard, topic, tier];
    const insert = `INSERT INTO ${table} (shard, topic, tier) VALUES (?, ?, ?) USING TIMESTAMP ?`;
    const remove = `DELETE FROM ${table} USING TIMESTAMP ? WHERE shard = ? AND topic = ? AND tier = ?`;
    return this.#write[shard]!(
      cells.isActive === 1 ? { query: insert, params: [...key, time] } : { query: remove, params: [time, ...key] },
    );
  }
}
