/** Mutants of eviction, the indexes and the feeder (docs/adr/0020-memory-is-a-cache.md). */
import { type Mutant, one } from './define.ts';

const BY_SLOW_LOADS = { test: 'test/simulation/slow-loads.test.ts' };
const BY_TEST = { test: 'test/engine/parking.test.ts' };

export const PARKING_MUTANTS: readonly Mutant[] = [
  one(
    'start-loads-all',
    'a start loads all topics, however many there are',
    'topics * TYPICAL_TOPIC_BYTES <= state.residents.limits.topicBytes',
    'true',
    BY_TEST,
  ),
  one(
    'rotation-forgotten',
    'an eviction resets the rotation of tiers and buckets',
    'Math.max(0, ...checkpoints.map(({ lastLeaseCall }) => lastLeaseCall))',
    '0',
    BY_TEST,
  ),
  one(
    'lane-late',
    'a busy log that gets a ready task stays in its old lane',
    '!(isExact || this.isMisplaced(log))',
    '!isExact',
  ),
  one(
    'timer-late',
    'a busy log keeps its timer, although it has earlier work',
    '(timerAt > stored && !isExact && log.isActive)',
    '(!isExact && log.isActive && stored !== NEVER)',
    BY_TEST,
  ),
  one(
    'prefix-not-walked',
    'a shorter retention of a prefix does not reach the timers of its parked topics',
    'own.ordered !== before.ordered || own.retentionMs !== before.retentionMs',
    'own.ordered !== before.ordered',
  ),
  one('retry-without-timer', 'the back-off of a parked retry has no timer', 'log.open?.earliest() ?? NEVER,', ''),
  one(
    'limit-without-timer',
    'the end of a limit does not load its topic',
    'includesLimits && tier < TIERS',
    'false && tier < TIERS',
  ),
  one(
    'retention-without-timer',
    'the settled tasks of a parked topic are never deleted',
    'this.#engine.scheduler.retention.trimAt(log),',
    '',
  ),
  one(
    'fired-timer-passed',
    'the stored position of the timer reader passes a timer that was not replaced',
    'from = Math.min(from, timerAt);',
    '',
  ),
  one(
    'timer-behind-reader',
    'the stored position stays ahead of a new timer after the clock was set back',
    'timerAt < (root.timersFrom ?? NEVER)',
    'timerAt !== NEVER && root.timersFrom === null',
    { profile: 'clocks' },
  ),
  one(
    'complete-after-eviction',
    'a feed stays complete when a topic with ready tasks is evicted',
    'for (const feed of this.#feedsMissing(topic)) feed.invalidate(topic.shard);',
    '',
  ),
  one(
    'complete-after-resume',
    'a feed stays complete when a prefix is resumed',
    'for (const shard of shards.served) feed.invalidate(shard);',
    '',
    BY_TEST,
  ),
  one(
    'round-from-the-start',
    'each restart begins the round at the first name',
    'stored?.selection === this.name',
    'false',
    BY_TEST,
  ),
  one(
    'round-without-end',
    'rising names keep a round from ending',
    'at > round.startedAt + LISTED_LATER_MS',
    'false',
    BY_TEST,
  ),
  one(
    'line-after-ready-topics',
    'parked topics get a turn only if no other topic is ready',
    'isLineNext ? [parked, topics] : [topics, parked]',
    '[topics, parked]',
    BY_TEST,
  ),
  one(
    'sums-not-stored',
    'a purge does not change the stored sums of its prefixes',
    'state.editPrefixes(topic).add(name, -counts[name]);',
    ';',
  ),
  one(
    'slow-topic-starves',
    'a feed skips a topic with a slow load in each round',
    'this.#onSkipped(error, round)',
    'engine.backOff(error)',
    BY_SLOW_LOADS,
  ),
  one(
    'slow-timer-repeats',
    'the timer reader returns for ever to a topic with a slow load',
    'if (!(await load)) this.#skip(',
    'this.#skip(',
    BY_SLOW_LOADS,
  ),
  one(
    'timers-dropped-early',
    'a partition of timers is dropped while the reader is still in it',
    'periodOf(after.timersFrom) - first',
    'periodOf(after.timersFrom) - first + 1',
    { store: 'cassandra' },
  ),
  one(
    'unwritten-timers-missed',
    'the timer reader does not see the timers that the write-behind has yet to write',
    '[...entries, ...unwritten]',
    '[...entries]',
    { store: 'cassandra' },
  ),
  one(
    'unwritten-entries-missed',
    'the feeder does not see the entries that the write-behind has yet to write',
    '[...pages, activePage(entries.slice(0, limit), limit)]',
    'pages',
    { store: 'cassandra' },
  ),
];
