/**
 * The index of active logs lists the logs of each shard that have work. A new owner reads it instead of all
 * checkpoints.
 *
 * An index entry (`pointer` in the code) is one row of the index. The commit that activates a log adds its entry, and the commit
 * that makes it idle deletes it (`record.ts`). So an entry is as durable as its checkpoint, with the same timestamp.
 */
import { KNOBS } from '../../core/knobs.ts';
import { shardOf } from '../../core/message-keys.ts';
import type { KeyOf } from '../tables.ts';
import { batched } from './batching.ts';
import { compareText } from './layout.ts';
import type { Write } from './record.ts';
import type { Connection, Mutation, WideColumnDatabase } from './wide-column.ts';
import { ACTIVE } from './wide-tables.ts';

type Key = KeyOf<'checkpoint'>;

export const compareLogs = (a: Key, b: Key): number => compareText(a.topic, b.topic) || a.tier - b.tier;

export class ActiveLogs {
  readonly #database: WideColumnDatabase;
  /** One writer for each shard, because a shard is one partition. Simultaneous changes share a batch. */
  readonly #write: readonly ((mutation: Mutation) => Promise<void>)[];

  constructor({ database, runtime }: Connection, shards: number) {
    this.#database = database;
    this.#write = Array.from({ length: shards }, () =>
      batched(runtime, KNOBS.batchRows, (mutations: readonly Mutation[]) => database.write(mutations)),
    );
  }

  async page(shard: number, after: Key | null, limit: number): Promise<readonly Key[]> {
    const from = after && [after.topic, after.tier];
    const query = { table: ACTIVE, key: { shard }, from, isInclusive: false, limit, columns: ['topic', 'tier'] };
    return (await this.#database.readRange(query)) as readonly Key[];
  }

  /** Returns the logs that have no index entry. It reads the entries by their keys, one shard after the other. */
  async missing(logs: readonly Key[]): Promise<readonly Key[]> {
    const byShard = new Map<number, Set<string>>();
    for (const { topic } of logs) {
      const shard = shardOf(topic, this.#write.length);
      byShard.set(shard, (byShard.get(shard) ?? new Set<string>()).add(topic));
    }
    const found = new Set<string>();
    for (const [shard, topics] of byShard) {
      const rows = await this.#database.read({ table: ACTIVE, key: { shard, topic: [...topics] } });
      for (const { topic, tier } of rows) found.add(`${tier}/${topic}`);
    }
    return logs.filter(({ topic, tier }) => !found.has(`${tier}/${topic}`));
  }

  write({ cells, time }: Extract<Write, { kind: 'pointer' }>): Promise<void> {
    const { topic, tier } = cells as Key;
    const shard = shardOf(topic, this.#write.length);
    const key = { shard, topic, tier };
    return this.#write[shard]!(
      cells.isActive === 1
        ? { kind: 'put', table: ACTIVE, cells: key, time }
        : { kind: 'delete', table: ACTIVE, key, time },
    );
  }
}
