/** Lists topics by name from the active index. Calls on a prefix use it to reach topics that are not resident. */
import { minimalPrefixes, narrowPrefix } from '../../core/api-key.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { afterName, compareNames } from '../../core/names.ts';
import { type ActiveEntry, type ActivePage, lanesIn, mergeActivePages } from '../../storage/indexes.ts';
import type { ParkingContext } from './parking-context.ts';

export interface NameRange {
  /** The text with which all names begin. */
  readonly begin: string;
  /** The name after which the range starts. */
  readonly after?: string;
  /** The first name of the range, which need not exist. It overrides `after`. */
  readonly first?: string;
  /** The lanes of the index to read (`storage/indexes.ts`), as a bit set. Default: all. */
  readonly lanes?: number;
  /** The shards to read. Default: all that this server serves. */
  readonly shards?: readonly number[] | undefined;
}

/**
 * Yields the names of active topics from the active index, sorted, in pages. A listed topic may be idle by now, and a
 * page may be empty.
 * @throws QueueError `shutting-down`
 */
export async function* activeNames(engine: ParkingContext, range: NameRange): AsyncGenerator<readonly string[], void> {
  for await (const entries of activeEntries(engine, range)) yield entries.map(({ topic }) => topic);
}

/** Like `activeNames`, but yields the entries of the index. */
export async function* activeEntries(
  engine: ParkingContext,
  { begin, first, after = '', lanes = -1, shards = [...engine.shards.served] }: NameRange,
): AsyncGenerator<readonly ActiveEntry[]> {
  const { commits, topicScan } = engine;
  const limit = Math.max(Math.ceil(KNOBS.indexPageTopics / 10), Math.ceil(KNOBS.indexPageTopics / shards.length));
  let from: string | null = first ?? (compareNames(after, begin) < 0 ? begin : afterName(after));
  if (engine.env.isTenantActive?.()) await commits.flushSoon();
  else commits.flush();
  while (from?.startsWith(begin)) {
    const start: string = from;
    const read = (shard: number) => readUsedLanes(engine, shard, lanes, start, limit);
    const { entries, next }: ActivePage = mergeActivePages(await Promise.all(shards.map(read)));
    const inRange: readonly ActiveEntry[] = entries.filter(({ topic }) => topic.startsWith(begin));
    yield inRange.slice(0, KNOBS.indexPageTopics);
    from = inRange[KNOBS.indexPageTopics]?.topic ?? next;
    if (!from?.startsWith(begin)) return;
    await topicScan.pause(begin);
    // Aborts the listing on shutdown. A listing can take hours, and the server keeps its shards until all calls have
    // ended.
    if (engine.scheduler.waiters.isStopped) throw new QueueError('shutting-down');
  }
}

/**
 * Reads one page of the given lanes of the active index, skipping the lanes that the shard has never used. If a topic
 * moves into a skipped lane during the read, reads the page again.
 */
async function readUsedLanes(
  { store, state }: ParkingContext,
  shard: number,
  lanes: number,
  from: string,
  limit: number,
): Promise<ActivePage> {
  const used = (): number => lanes & (state.prefixes.rootOf(shard)?.lanes ?? 0);
  for (let covered = used(); ; covered |= used()) {
    const page = await store.readActive(shard, lanesIn(covered), from, limit);
    if ((used() & ~covered) === 0) return page;
  }
}

/**
 * Yields the names of the topics that may have dead letters.
 * @param only the prefixes of the caller's API key. Null: all
 */
export async function* topicsWithDeadLetters(
  engine: ParkingContext,
  prefix: string,
  only: readonly string[] | null = null,
  shards?: NameRange['shards'],
): AsyncGenerator<string> {
  for (const begin of rangesOf(prefix, only)) {
    for await (const names of activeNames(engine, { begin, lanes: 1 << DEAD_TIER, shards })) yield* names;
  }
}

/** Intersects a prefix with the prefixes of an API key. @param only the key's prefixes. Null: all topics */
export const rangesOf = (prefix: string, only: readonly string[] | null): readonly string[] =>
  only === null ? [prefix] : minimalPrefixes(narrowPrefix(only, prefix));
