/** Servers that take the shards of each other, two at a time, while the former owner writes at full speed. */
import { describe, expect, it } from 'vitest';
import { FencedError, type Store } from '../../../src/storage/store.ts';
import type { TopicRow } from '../../../src/storage/tables.ts';
import { database, openStore, sharedKeyspace } from './support/keyspace.ts';

const ROUNDS = 12;
const KEY = { topic: 'counted' };

describe.skipIf(database === null)('the shards of a server that is presumed dead', () => {
  const address = sharedKeyspace();

  it('go to one new owner, which finds all acknowledged commits', async () => {
    /** For each version, the server whose commit of it succeeded. */
    const acknowledged = new Map<number, number>();
    const stores: Store[] = [];
    const writers: Promise<void>[] = [];
    /** Raises the version of one row, until another server has the shards. */
    const write = async (store: Store, server: number): Promise<void> => {
      let [row] = await store.read('topic', [KEY]);
      for (;;) {
        const version: number = (row?.version ?? 0) + 1;
        const next: TopicRow = {
          ...KEY,
          version,
          settings: `{"by":${server}}`,
          era: 0,
          purging: 0,
          generation: 0,
          purgeKey: null,
        };
        try {
          await store.commit([{ table: 'topic', before: row ?? null, after: next }], []);
        } catch (error) {
          expect(error).toBeInstanceOf(FencedError);
          return;
        }
        expect(acknowledged.get(version), `version ${version} was acknowledged twice`).toBeUndefined();
        acknowledged.set(version, server);
        row = next;
      }
    };
    for (let round = 0; round < ROUNDS; round++) {
      const before = acknowledged.size;
      const successors = await Promise.all([openStore(address), openStore(address)]);
      for (const successor of successors) writers.push(write(successor, stores.push(successor)));
      while (acknowledged.size < before + 20) await new Promise((resolve) => setTimeout(resolve, 10));
    }
    const last = await openStore(address);
    await Promise.all(writers);
    const [row] = await last.read('topic', [KEY]);
    // Cassandra may have applied one more commit without confirming it.
    expect(row!.version).toBeGreaterThanOrEqual(Math.max(...acknowledged.keys()));
    expect(acknowledged.size).toBeGreaterThan(ROUNDS * 20);
    await Promise.all([...stores, last].map((store) => store.close()));
  });
});
