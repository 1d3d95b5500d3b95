/**
 * The prefix cleaner frees the row of a prefix that has no settings left, for example after a pause and a resume. That
 * releases the prefix's memory on all servers, and its part of the API key's quota (Q10).
 *
 * The cleaner first waits for `KNOBS.emptyPrefixMs`, so that the emptied row can reach the other servers.
 */
import type { PrefixRow } from '../../storage/tables.ts';
import { cleanLater, putSlot } from '../commands/prefix-settings.ts';
import type { Engine } from '../engine.ts';
import { FREE_SLOT } from '../state/prefix-slots.ts';

export async function cleanPrefix(engine: Engine, prefix: string): Promise<void> {
  const { state, emptyPrefixes } = engine;
  const empty = state.prefixes.emptyRowOf(prefix);
  if (empty === null || emptyPrefixes.has(prefix)) return;
  if (engine.owns('prefix', empty) && (await isWalked(engine, empty))) {
    await engine.execute(() => {
      if (state.get('prefix', { slot: empty.slot })?.version === empty.version) putSlot(engine, empty.slot, FREE_SLOT);
    });
  }
  // Tries again later if the row still exists. Every server does so, because any of them may own the row by then.
  cleanLater(engine, prefix);
}

/** Whether the prefix walker has finished in all shards. Until then, a restart needs the row to resume the walk. */
async function isWalked({ store }: Engine, { slot, revision }: PrefixRow): Promise<boolean> {
  if (revision === 0) return true;
  const keys = Array.from({ length: store.shards }, (_, shard) => ({ slot, shard }));
  const walks = await store.read('prefixWalk', keys);
  return walks.every((walk) => walk?.revision === revision && walk.nextTopic === null);
}
