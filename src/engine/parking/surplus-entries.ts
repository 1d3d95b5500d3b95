/**
 * A surplus entry of the active index names a topic that has no log in the entry's lane. On Cassandra, a deleted entry
 * comes back if a node has missed the deletion, because the table keeps no tombstones. Each later search would load
 * that topic in vain.
 */
import { within } from '../../core/runtime.ts';
import type { ActiveEntry } from '../../storage/indexes.ts';
import type { ParkingContext } from './parking-context.ts';

/** How long a search waits for the deletions. They continue in the background, so a slow partition delays no lease. */
const WAIT_MS = 100;

/**
 * Deletes those `entries` that are surplus. The caller must have just loaded their topics. A failed deletion is
 * ignored, because the next search finds the entry again.
 * @param lanes the lanes from which the entries were read, as a bit set. Default: all
 */
export async function deleteSurplus(
  engine: ParkingContext,
  entries: readonly ActiveEntry[],
  lanes = -1,
): Promise<void> {
  if (!engine.commits.isRemote) return;
  const logs = entries.flatMap(({ topic: name, listedAt }) => {
    const topic = engine.state.topics.get(name);
    // Skips an entry that is already deleted (`listedAt` is 0), or that a commit may have deleted since the topic's
    // load.
    if (listedAt === 0 || topic?.commits !== 0) return [];
    const isListed = topic.logs.some(({ lane }) => lane !== null && lanes & (1 << lane));
    return isListed ? [] : topic.logs.map(({ tier }) => ({ topic: name, tier }));
  });
  const deletions = logs.map((log) => engine.store.checkpoints.reindex(log));
  if (deletions.length > 0) await within(engine.env, WAIT_MS, Promise.allSettled(deletions), []);
}
