/**
 * Baselines for Cassandra: the cost of storing each task as one row, without a queue. The rows have the columns of a
 * new task, and the connection has the same driver settings as the store.
 */
import { monotonicFactory } from 'ulid';
import type { CqlClient } from '../../src/storage/cassandra/cql/client.ts';
import { PAYLOAD } from './payload.ts';
import { together } from './rounds.ts';

const CALLERS = 128;

export interface CqlBaselines {
  /** Writes each task with a plain INSERT, and returns tasks a second. */
  plain(tasks: number): Promise<number>;
  /** Writes each task with INSERT … IF NOT EXISTS, and returns tasks a second. */
  conditional(tasks: number): Promise<number>;
}

export async function cqlBaselines(cluster: CqlClient): Promise<CqlBaselines> {
  const ulid = monotonicFactory();
  const payload = Buffer.from(JSON.stringify(PAYLOAD));
  const define = (name: string) =>
    cluster.define(
      `CREATE TABLE ${cluster.keyspace}.${name} (uid text PRIMARY KEY, topic text, status text, version int, ` +
        "priority int, enqueued_at bigint, payload text) WITH compaction = {'class': 'LeveledCompactionStrategy'}",
    );
  await define('baseline_plain');
  await define('baseline_conditional');
  const insert = (name: string) =>
    `INSERT INTO ${cluster.keyspace}.${name} (uid, topic, status, version, priority, enqueued_at, payload) ` +
    "VALUES (?, ?, 'ready', 1, ?, ?, ?)";
  const plain = insert('baseline_plain');
  const conditional = `${insert('baseline_conditional')} IF NOT EXISTS`;
  const rate = async (tasks: number, write: (params: readonly unknown[]) => Promise<unknown>): Promise<number> => {
    let left = tasks;
    const start = performance.now();
    await together(CALLERS, async () => {
      while (left-- > 0) {
        const at = Date.now();
        await write([ulid(at), 'bench', 5, at, payload]);
      }
    });
    return (tasks * 1000) / (performance.now() - start);
  };
  return {
    plain: (tasks) => rate(tasks, (params) => cluster.write([{ query: plain, params }])),
    conditional: (tasks) => rate(tasks, (params) => cluster.conditional([{ query: conditional, params }])),
  };
}
