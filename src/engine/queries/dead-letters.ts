/** Groups the dead letters of many topics by their reason. */

import type { DeadLetterGroup, DeadLetterSummary } from '../../api/queue.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { failureKind } from '../../core/reason.ts';
import type { Engine } from '../engine.ts';
import { taskIdOf } from '../state/task-id.ts';
import type { Topic } from '../state/topic.ts';
import { rankingBelow } from './rank-by-prefix.ts';

/** A summary reads at most this many dead letters in all, and `READ_OF_TOPIC` of one topic. */
const READ = 5_000;
const READ_OF_TOPIC = 1_000;
const GROUPS = 100;
const TOPICS_OF_GROUP = 10;

export async function deadLetterSummary(
  engine: Engine,
  prefix: string,
  only: readonly string[] | null,
): Promise<DeadLetterSummary> {
  const { counts, first } = await rankingBelow(engine, prefix, only);
  const scan = async (): Promise<DeadLetterSummary> => {
    const summaries: DeadLetterSummary[] = [];
    for (const topic of first.dead) {
      if (summaries.reduce((sum, { read }) => sum + read, 0) < READ) summaries.push(await lettersOf(engine, topic));
    }
    return { ...joinLetters(summaries), dead: counts.dead };
  };
  return engine.queryCache.share(`letters of ${prefix}`, scan, only);
}

/** Groups the newest dead letters of a topic by their reason. */
async function lettersOf({ loader, topicScan }: Engine, topic: Topic): Promise<DeadLetterSummary> {
  const log = topic.log(DEAD_TIER).toRow();
  const { completionCursor, nextId, ready, purgedReady } = log;
  const groups = new Map<string, DeadLetterGroup>();
  let read = 0;
  for (let id = Math.max(completionCursor, nextId - READ_OF_TOPIC); id < nextId; ) {
    await topicScan.pause();
    const { rows, to } = await loader.readTasks(log, id, Math.min(KNOBS.stepRows, nextId - id));
    id = to;
    for (const row of rows.filter((row) => row.status === 'ready' && row.era >= topic.era)) {
      const reason = failureKind(row);
      const count = (groups.get(reason)?.count ?? 0) + 1;
      const last = { topic: topic.name, id: taskIdOf(row), at: row.changedAt, reason: row.reason };
      groups.set(reason, { reason, count, topicCount: 1, topics: [{ topic: topic.name, count }], last });
      read++;
    }
  }
  return { dead: ready - purgedReady, read, groups: [...groups.values()] };
}

/** Merges summaries that cover different topics. */
export function joinLetters(summaries: readonly DeadLetterSummary[]): DeadLetterSummary {
  const groups = new Map<string, DeadLetterGroup>();
  for (const group of summaries.flatMap((summary) => summary.groups)) {
    const known = groups.get(group.reason);
    groups.set(group.reason, known === undefined ? group : joinGroups(known, group));
  }
  return {
    dead: summaries.reduce((sum, { dead }) => sum + dead, 0),
    read: summaries.reduce((sum, { read }) => sum + read, 0),
    groups: [...groups.values()].sort((a, b) => b.count - a.count).slice(0, GROUPS),
  };
}

const joinGroups = (a: DeadLetterGroup, b: DeadLetterGroup): DeadLetterGroup => ({
  reason: a.reason,
  count: a.count + b.count,
  topicCount: a.topicCount + b.topicCount,
  topics: [...a.topics, ...b.topics].sort((one, other) => other.count - one.count).slice(0, TOPICS_OF_GROUP),
  last: a.last.at > b.last.at ? a.last : b.last,
});
