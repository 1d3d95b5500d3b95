/** While a commit is slow, memory is ahead of the tables. The completion scanner must not take that for a fault. */
import { expect, test, vi } from 'vitest';
import { inCluster } from './story.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';

const budgets = { cacheBytes: 0, spareTopics: 0, scanner: { intervalMs: 2_000, rowsPerSecond: 3_500 } };

test('the scanner repairs nothing while the commit that resumes a prefix is slow', () =>
  inCluster({ servers: 2, shards: 2, timeScale: 1, topicBytes: 0, budgets }, async ({ queue, loop }) => {
    await queue.pause('p/*');
    for (const name of 'abcdef') await queue.enqueue(`p/${name}`, { payload: 1 });
    await loop.sleep(15_000);
    await queue.lease({ topics: ['p/*'] });
    await loop.sleep(15_000);
    const { writeIf } = SimulatedConnection.prototype;
    const writes = vi.spyOn(SimulatedConnection.prototype, 'writeIf');
    writes.mockImplementation(async function (this: SimulatedConnection, mutations) {
      if (mutations.some((one) => one.kind === 'put' && String(one.cells.record).includes('"table":"prefix"')))
        await loop.sleep(5_900);
      return writeIf.call(this, mutations);
    });
    await queue.resume('p/*');
    await loop.sleep(10_000);
    // `inCluster` fails if the scanner has logged a repair.
    expect(await queue.lease({ topics: ['p/*'], max: 10 })).toHaveLength(6);
  }));
