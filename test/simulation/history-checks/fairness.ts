/**
 * Q5, Q7 and Q8: servers deliver ready tasks promptly, by priority, and fairly across topics. All rules but
 * `matchesRequest` skip histories with faults.
 */
import type { Call } from '../history.ts';
import { type Facts, name, wasLeasedUnseen } from './facts.ts';
import { type ReadyInterval, readyIntervals, steadyTopics } from './readiness.ts';

/** The time that the scheduler may take to notice a ready task. */
const KNOWN_AFTER_MS = 1_000;
/**
 * The rule `noStarvation` ignores tasks that have been ready for less than this. It is shorter than `KNOWN_AFTER_MS`,
 * because few tasks wait a whole second, and the rule would check almost none.
 */
const KNOWN_WHEN_CALM_MS = 150;

/** Q7: within a topic, a lease takes from the highest priority that has a ready task. */
export function highestFirst(facts: Facts): readonly string[] {
  if (!facts.history.calm) return [];
  const violations: string[] = [];
  // Includes topics with limits, because a limit holds back all priorities alike.
  const ready = readyIntervals(facts, steadyTopics(facts));
  for (const delivery of facts.deliveries) {
    const settings = facts.settings(delivery.topic);
    if (settings.bands !== null || settings.buckets !== null || settings.tierShare !== null) continue;
    const { call } = delivery;
    const passed = ready.find(
      (other) =>
        other.task.topic === delivery.topic &&
        other.priority > delivery.task.priority &&
        (call.args.priorities === undefined || call.args.priorities.includes(other.priority)) &&
        other.from + KNOWN_AFTER_MS < call.began.at &&
        other.to > call.ended!.at &&
        !wasLeasedUnseen(facts, other.task.id, call),
    );
    if (passed !== undefined) {
      violations.push(
        `Q7: ${name(call)} got ${delivery.task.id} of priority ${delivery.task.priority}, while ${passed.task.id} of priority ${passed.priority} was ready since ${passed.from.toFixed(0)}`,
      );
    }
  }
  return violations;
}

/**
 * Q8: while a topic has a ready task, at most `maxSkips` round-robin lease calls in a row serve only other topics.
 * `maxSkips` allows about one round over all topics for each server.
 */
export function noStarvation(facts: Facts): readonly string[] {
  if (!facts.history.calm) return [];
  // In one round over all topics, each topic gets as many turns as its weight.
  const turns = [...facts.history.settings.values()].reduce((sum, { weight }) => sum + weight, 0);
  // Evicted topics get only every second turn, which doubles a round. Adds 4 turns per server as a margin for
  // concurrent lease calls.
  const maxSkips = facts.history.servers * (turns * (facts.history.evicts ? 2 : 1) + 4);
  const leases = facts
    .calls('lease')
    .filter((call) => served(call).length > 0)
    .sort((a, b) => a.ended!.at - b.ended!.at);
  return readyIntervals(facts).flatMap(({ task, from, to }) => {
    // The calls that skipped the topic since its last lease. A lease of any of its tasks resets the list, because Q8
    // promises turns to topics, not to tasks.
    let skippedBy: Call<'lease'>[] = [];
    for (const call of leases) {
      if (call.ended!.at >= to) break;
      if (served(call).some(({ topic }) => topic === task.topic)) skippedBy = [];
      else if (
        isRoundRobin(call) &&
        call.began.at > from + KNOWN_WHEN_CALM_MS &&
        !wasLeasedUnseen(facts, task.id, call)
      )
        skippedBy.push(call);
      if (skippedBy.length <= maxSkips) continue;
      return [
        `Q8: ${skippedBy.length} leases skipped ${task.topic} while ${task.id} was ready in it (${name(skippedBy[0]!)} …)`,
      ];
    }
    return [];
  });
}

const served = (call: Call<'lease'>) => (call.answer?.kind === 'ok' ? call.answer.value : []);

/** True if the call leases round robin from all topics. */
const isRoundRobin = ({ args }: Call<'lease'>): boolean =>
  args.topics === undefined && args.priorities === undefined && args.order !== 'priority';

/**
 * Q5: a lease call must not return empty if a matching task has been ready for `KNOWN_AFTER_MS`. After a delay or an
 * expired lease, readiness.ts allows extra time before it counts the task as ready.
 */
export function noMissedTasks(facts: Facts): readonly string[] {
  if (!facts.history.calm) return [];
  const ready = readyIntervals(facts);
  return facts.calls('lease').flatMap((call) => {
    if (call.answer?.kind !== 'ok' || call.answer.value.length > 0) return [];
    // Skips the `Hoarder` actor. Its API key fills its lease quota (Q10), and then gets nothing despite ready tasks.
    if (call.actor === 'hoarder') return [];
    const ended = call.ended!;
    const lastSecond = { began: { ...ended, at: ended.at - KNOWN_AFTER_MS }, ended };
    const missed = ready.find(
      (one) =>
        one.from < lastSecond.began.at &&
        one.to > ended.at &&
        asksFor(facts, call, one) &&
        !wasLeasedUnseen(facts, one.task.id, lastSecond),
    );
    if (missed === undefined) return [];
    const { task, from, why } = missed;
    return [
      `Q5: ${name(call)} got nothing at ${ended.at.toFixed(0)}, though ${task.id} of ${task.topic} was ready since ${from.toFixed(0)} (${why})`,
    ];
  });
}

function asksFor(facts: Facts, { args }: Call<'lease'>, { task, priority }: ReadyInterval): boolean {
  const { bands, buckets } = facts.settings(task.topic);
  if (args.priorities !== undefined && (bands !== null || buckets !== null || !args.priorities.includes(priority)))
    return false;
  return selects(args, task.topic);
}

/** True if a lease call selects a topic, by its name or by a prefix. */
const selects = ({ topics }: Call<'lease'>['args'], topic: string): boolean =>
  topics?.some((text) => (text.endsWith('*') ? topic.startsWith(text.slice(0, -1)) : text === topic)) ?? true;

/** A lease call returns only the requested topics and priorities, and no more than `max` and `maxPerTopic` tasks. */
export function matchesRequest(facts: Facts): readonly string[] {
  return facts.calls('lease').flatMap((call) => {
    if (call.answer?.kind !== 'ok') return [];
    const { args } = call;
    const got = call.answer.value;
    const faults: string[] = [];
    if (got.length > (args.max ?? 1)) faults.push(`${got.length} tasks`);
    const perTopic = new Map<string, number>();
    for (const { topic } of got) perTopic.set(topic, (perTopic.get(topic) ?? 0) + 1);
    for (const [topic, count] of perTopic) {
      if (count > (args.maxPerTopic ?? Number.POSITIVE_INFINITY)) faults.push(`${count} tasks of ${topic}`);
      if (!selects(args, topic)) faults.push(`tasks of ${topic}`);
    }
    for (const { topic, priority } of got) {
      const { bands, buckets, ordered } = facts.settings(topic);
      // In these topics, tasks of several priorities share a log.
      if (bands !== null || buckets !== null || ordered) continue;
      if (args.priorities?.includes(priority) === false) faults.push(`a task of priority ${priority}`);
    }
    return faults.map((fault) => `lease: ${name(call)} got ${fault}, which it did not request`);
  });
}
