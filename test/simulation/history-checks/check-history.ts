/**
 * The history checker tests recorded calls and answers against the promises. It shares no code with the queue, so a bug
 * in the queue cannot hide in the checker.
 */

import type { History } from '../history.ts';
import { attemptsCount, drainedIsDrained, finalCounts, neverEarly, neverExpired } from './accounting.ts';
import { cursorsGrow } from './cursors.ts';
import { oneTaskPerMessageId } from './dedup.ts';
import { Facts, name } from './facts.ts';
import { highestFirst, matchesRequest, noMissedTasks, noStarvation } from './fairness.ts';
import { fenced, forgedIsRefused, lostForGood, oneLease } from './fence.ts';
import { limitsEnd, limitsHold, runsAreLimited } from './limits.ts';
import { noPhantomTasks, nothingLost, purgedIsGone } from './loss.ts';
import { firedOnce, firedOnTime } from './schedules.ts';

/** Each rule returns its violations. */
const RULES: readonly ((facts: Facts) => readonly string[])[] = [
  noPhantomTasks,
  nothingLost,
  purgedIsGone,
  oneLease,
  fenced,
  forgedIsRefused,
  lostForGood,
  cursorsGrow,
  oneTaskPerMessageId,
  highestFirst,
  noStarvation,
  noMissedTasks,
  matchesRequest,
  limitsHold,
  limitsEnd,
  runsAreLimited,
  neverEarly,
  neverExpired,
  attemptsCount,
  drainedIsDrained,
  finalCounts,
  firedOnce,
  firedOnTime,
];

export function checkHistory(history: History): readonly string[] {
  // Reports a task from an unknown topic first, because the rules would crash without that topic's settings.
  for (const call of history.calls) {
    if (call.kind !== 'lease' || call.answer?.kind !== 'ok') continue;
    const stray = call.answer.value.find(({ topic }) => !history.settings.has(topic));
    if (stray !== undefined) return [`Q1 nowhere: ${name(call)} got ${stray.id} of the unknown topic ${stray.topic}`];
  }
  const facts = new Facts(history);
  return RULES.flatMap((rule) => rule(facts));
}
