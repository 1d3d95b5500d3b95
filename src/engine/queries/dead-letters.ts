/** Groups the dead letters of many topics by their reason. */

import type { DeadLetterGroup, DeadLetterSummary } from '../../api/queue.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { failureKind } from '../../core/reason.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { ignoreDamage } from '../parking/with-topics.ts';
import { taskIdOf } from '../state/task-id.ts';
import type { Topic } from '../state/topic.ts';
import { rankingBelow } from './rank-by-prefix.ts';

/** The budget of a summary: about how many dead letters it reads. Topics with the most dead letters go first. */
const READ = 5_000;
/** About how many dead letters a summary reads of one topic. */
const READ_OF_TOPIC = 1_000;
/**
 * Once the budget `READ` is spent, a summary still reads this many dead letters of each recently failed topic.
 * Otherwise topics with many old dead letters could use up the budget, and hide a new failure.
 */
const READ_OF_RECENT = 20;
/** Skipping this many discarded or redriven dead letters uses as much of the budget `READ` as reading one letter. */
const GONE_PER_READ = 20;
/**
 * The most groups in a summary. A group holds the dead letters with the same reason, and takes up to 10 KB. A scan that
 * finds too many groups drops the smallest (Q10). If a dropped reason appears again, its count is too low.
 */
const GROUPS = 100;
const TOPICS_OF_GROUP = 10;

type Sample = Pick<DeadLetterSummary, 'read' | 'groups'>;

export async function deadLetterSummary(
  engine: Engine,
  prefix: string,
  only: readonly string[] | null,
): Promise<DeadLetterSummary> {
  const { at, sums, first, lastFailed } = await rankingBelow(engine, prefix, only);
  const scan = async (): Promise<DeadLetterSummary> => {
    let merged: Sample = { read: 0, groups: [] };
    let unspent = READ;
    for (const topic of new Set([...first.dead, ...lastFailed])) {
      if (unspent <= 0 && !lastFailed.includes(topic)) continue;
      const letters = await lettersOf(engine, topic, unspent > 0 ? READ_OF_TOPIC : READ_OF_RECENT).catch(ignoreDamage);
      if (!letters) continue;
      const { gone, ...sample } = letters;
      merged = mergeSamples([merged, sample]);
      unspent -= sample.read + gone / GONE_PER_READ;
    }
    return { at, dead: sums.counts.dead, isLowerBound: sums.isLowerBound, ...merged };
  };
  return engine.queryCache.share(`letters of ${prefix}`, scan, only);
}

/**
 * Reads about `limit` dead letters of a topic, and groups them by reason. It goes backwards from the newest id, through
 * at most `GONE_PER_READ * limit` ids. If that finds too few dead letters, it also reads the oldest ids.
 * @returns the groups, and in `gone` the number of skipped ids that are no longer dead letters
 */
async function lettersOf(
  { loader, topicScan }: Engine,
  topic: Topic,
  limit: number,
): Promise<Sample & { gone: number }> {
  const log = topic.log(DEAD_TIER).toRow();
  const { completionCursor, nextId } = log;
  const groups = new Map<string, DeadLetterGroup>();
  let read = 0;
  const addLetter = (row: TaskRow): void => {
    const reason = failureKind(row);
    const last = { topic: topic.name, id: taskIdOf(row), at: row.changedAt, reason: row.reason };
    const known = groups.get(reason);
    const count = (known?.count ?? 0) + 1;
    const topics = [{ topic: topic.name, count }];
    groups.set(reason, {
      reason,
      count,
      topicCount: 1,
      topics,
      last: known && known.last.at > last.at ? known.last : last,
    });
    read++;
    if (groups.size > 2 * GROUPS) for (const rare of byCount(groups).slice(GROUPS)) groups.delete(rare.reason);
  };
  const readRange = async (from: number, until: number): Promise<void> => {
    for (let id = from; id < until;) {
      const { rows, to } = await loader.readTasks(log, id, Math.min(KNOBS.stepRows, until - id));
      id = to;
      await topicScan.examine(
        log.topic,
        rows.filter((row) => row.status === 'ready' && row.era >= topic.era),
        addLetter,
      );
    }
  };
  const lowest = Math.max(completionCursor, nextId - GONE_PER_READ * limit);
  let newest = nextId;
  while (newest > lowest && read < limit) {
    const until = newest;
    newest = Math.max(lowest, until - Math.max(limit - read, Math.min(limit, KNOBS.stepRows)));
    await readRange(newest, until);
  }
  const gone = nextId - newest - read;
  await readRange(completionCursor, Math.min(newest, completionCursor + Math.max(0, limit - read)));
  return { gone, read, groups: [...groups.values()] };
}

/** Merges summaries that cover different topics. */
export const mergeDeadLetterSummaries = (summaries: readonly DeadLetterSummary[]): DeadLetterSummary => ({
  at: Math.min(...summaries.map(({ at }) => at)),
  dead: summaries.reduce((sum, { dead }) => sum + dead, 0),
  isLowerBound: summaries.some(({ isLowerBound }) => isLowerBound),
  ...mergeSamples(summaries),
});

function mergeSamples(samples: readonly Sample[]): Sample {
  const groups = new Map<string, DeadLetterGroup>();
  for (const group of samples.flatMap((sample) => sample.groups)) {
    const known = groups.get(group.reason);
    groups.set(group.reason, known === undefined ? group : joinGroups(known, group));
  }
  return {
    read: samples.reduce((sum, { read }) => sum + read, 0),
    groups: byCount(groups).slice(0, GROUPS),
  };
}

const byCount = (groups: ReadonlyMap<string, DeadLetterGroup>): readonly DeadLetterGroup[] =>
  [...groups.values()].sort((a, b) => b.count - a.count);

const joinGroups = (a: DeadLetterGroup, b: DeadLetterGroup): DeadLetterGroup => ({
  reason: a.reason,
  count: a.count + b.count,
  topicCount: a.topicCount + b.topicCount,
  topics: [...a.topics, ...b.topics].sort((one, other) => other.count - one.count).slice(0, TOPICS_OF_GROUP),
  last: a.last.at > b.last.at ? a.last : b.last,
});
