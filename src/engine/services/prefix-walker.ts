/**
 * The prefix walker corrects the index entries of all topics below a prefix, after its `ordered` or `retentionMs` has
 * changed. Each such change raises the prefix's *revision*.
 *
 * The walker stores its position after each page, so it can go on after a restart or a failover. A prefix has at most
 * one walk, however often it changes (Q10). A new revision restarts that walk at the first name.
 */
import { afterName, compareNames } from '../../core/names.ts';
import type { KeyOf } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { activeNames } from '../parking/active-names.ts';
import { withTopics } from '../parking/with-topics.ts';

/**
 * Corrects the index entries of the next page of topics below `prefix`. It covers only this server's shards, and skips
 * the shards whose walk is finished.
 * @returns whether more pages may follow
 */
export async function walkPrefix(engine: Engine, prefix: string): Promise<boolean> {
  const { state, indexEntries, commits } = engine;
  const row = state.prefixes.rowOf(prefix);
  if (row === null || row.revision === 0) return false;
  const [begin, { slot, revision }, { handovers }] = [prefix.slice(0, -1), row, state.residents];
  const keysOf = (shards: Iterable<number>) => Array.from(shards, (shard) => ({ slot, shard }));
  const placeOf = (key: KeyOf<'prefixWalk'>): string | null => {
    const walk = state.get('prefixWalk', key);
    return walk?.revision === revision ? walk.nextTopic : begin;
  };
  const unfinished = await engine.execute(
    () => {
      const keys = keysOf(engine.shards.served);
      state.need('prefixWalk', keys);
      return keys.flatMap((key) => (placeOf(key) === null ? [] : { shard: key.shard, place: placeOf(key)! }));
    },
    () => false,
  );
  const [first] = unfinished.map(({ place }) => place).sort(compareNames);
  if (first === undefined) return false;
  const shards = unfinished.map(({ shard }) => shard);
  const names = await firstPage(activeNames(engine, { begin, first, shards }));
  const nextTopic = names.length === 0 ? null : afterName(names.at(-1)!);
  await withTopics(engine, names, (topics) => {
    if (revision !== state.prefixes.revisionOf(prefix) || handovers !== state.residents.handovers) return;
    state.need('prefixWalk', keysOf(shards));
    for (const key of keysOf(shards)) {
      const walk = state.get('prefixWalk', key);
      state.put('prefixWalk', walk, { ...key, version: (walk?.version ?? 0) + 1, revision, nextTopic });
    }
    state.undo.afterDecision(() => topics.forEach(indexEntries.correct, indexEntries));
  });
  await commits.join();
  return true;
}

/** Returns the first page that has a name, or an empty list. */
async function firstPage(pages: AsyncIterable<readonly string[]>): Promise<readonly string[]> {
  for await (const names of pages) if (names.length > 0) return names;
  return [];
}
