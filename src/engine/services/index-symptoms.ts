/**
 * The checks of the active index and the timer index, for `rescuer.ts`. They read the stored rows directly, so they
 * need not load healthy topics into memory.
 */
import { isDeepStrictEqual } from 'node:util';
import { hasLimits } from '../../core/allowance.ts';
import { DEFAULT_SETTINGS, parseSettings, type TopicSettings } from '../../core/settings.ts';
import { type CheckpointRow, isActive, type KeyOf, shardOfRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { entryFault, laneOf, skipsLane, waitingDueAt } from '../parking/index-entries.ts';
import { ignoreDamage, withTopics } from '../parking/with-topics.ts';
import { isOverdue, type ScannedLog, type Symptom } from '../scanner-protocol.ts';
import { waitsFor } from '../state/ordered-topics.ts';
import { dueTime } from '../state/task-row.ts';
import { areMarksAhead } from '../state/trim-marks.ts';

/**
 * `isUntimed` and `mayBeMissedByFeeder` tolerate a late timer that fires within this time from now. A clock jump can
 * make a timer slightly late without any bug.
 */
const DISTANT_TIMER_MS = 180_000;

/**
 * Finds logs whose work no server would find: their index entries are missing or wrong, or the feeder or the timer
 * reader has missed those entries.
 * @param scannedLogs the logs to check. They belong to shards that this server serves
 * @param readsTimers whether the timer reader is at work on a shard
 */
export async function indexSymptoms(
  engine: Engine,
  scannedLogs: readonly ScannedLog[],
  readsTimers: (shard: number) => boolean,
): Promise<Symptom[]> {
  const { state, store } = engine;
  const flagged = scannedLogs.filter(({ isUnindexed }) => isUnindexed);
  const unindexed = flagged.length === 0 ? [] : await store.checkpoints.unindexed(flagged);
  const absent = scannedLogs.filter(({ topic }) => !state.topics.has(topic));
  // The cache pin keeps a topic resident if a call changes it during the reads. The check below skips resident topics,
  // so it does not judge a stale checkpoint.
  const stored = absent.length === 0 ? [] : await readLogs(engine, absent).finally(state.residents.cache.pin().end);
  const outdated = [
    ...stored.filter((one) => isOutdated(engine, one)).map(({ log }) => log),
    ...committedLogs(engine, scannedLogs).filter((log) => hasOldLane(log, state.topic(log.topic).settings)),
  ].map(({ topic }) => topic);
  const symptoms = stored.flatMap((one) => {
    const { log } = one;
    if (state.topics.has(log.topic) || engine.loader.slowLoads.has(log.topic) || outdated.includes(log.topic))
      return [];
    if (one.hasUntimedTask || isLost(engine, log, readsTimers)) return symptomOf(engine, log, [log.version]);
    // Skips the check of the feeder if the log is missing from the index. The loop below reports that fault.
    if (unindexed.some((other) => isSameLog(other, log))) return [];
    return isMissedByFeeder(engine, one) ? wakeUpSymptomOf(engine, one) : [];
  });
  await withTopics(engine, outdated, (topics) => topics.forEach(engine.indexEntries.correct, engine.indexEntries));
  // The evidence must stay the same between the rescuer's two checks. So this uses the index columns, not the version,
  // which keeps changing in a busy log.
  for (const log of [...unindexed, ...committedLogs(engine, scannedLogs).filter((one) => lacksEntry(engine, one))])
    symptoms.push(symptomOf(engine, log, [log.lane, log.listedAt, log.timerAt]));
  return symptoms;
}

const isSameLog = (a: KeyOf<'checkpoint'>, b: KeyOf<'checkpoint'>): boolean => a.topic === b.topic && a.tier === b.tier;

/**
 * Returns the checkpoints of the scanned logs that are in memory. Skips topics with unsent changes, because their index
 * entries are updated only with the next commit.
 */
const committedLogs = ({ state }: Engine, scannedLogs: readonly ScannedLog[]): readonly CheckpointRow[] =>
  scannedLogs.flatMap(({ topic, tier }) => {
    const log = state.topics.get(topic)?.find(tier);
    return log?.topic.isServed && !state.changedTopics.has(log.topic) ? log.toRow() : [];
  });

/** Whether a checkpoint lacks a lane or a timer, or has a lane that the readers of the index skip. */
function lacksEntry({ state, store }: Engine, log: CheckpointRow): boolean {
  const root = state.prefixes.rootOf(shardOfRow('checkpoint', log, store.shards));
  return entryFault(log) !== null || (root !== undefined && skipsLane(root, log.lane));
}

interface StoredLog {
  readonly log: CheckpointRow;
  settings: TopicSettings;
  /** All checkpoints of the log's topic if `readLogs` has fetched them, otherwise only `log`. */
  logs: readonly CheckpointRow[];
  hasUntimedTask?: boolean;
}

/**
 * Reads the active checkpoints of scanned logs, each with the settings that its topic inherits from prefixes.
 * To save reads, it fetches a topic's own settings and its other checkpoints only if the log looks faulty without them.
 */
async function readLogs(engine: Engine, keys: readonly ScannedLog[]): Promise<readonly StoredLog[]> {
  const { state, store } = engine;
  const logs = (await store.read('checkpoint', keys)).flatMap((log): StoredLog | [] =>
    log !== null && isActive(log) ? { log, logs: [log], settings: state.prefixes.settingsOf(`${log.topic}*`) } : [],
  );
  const doubtful = logs.filter((one) => isOutdated(engine, one) || mayBeMissedByFeeder(engine, one));
  const topics = doubtful.length === 0 ? [] : await engine.loader.readTopics(doubtful.map(({ log }) => log.topic));
  for (const [at, one] of doubtful.entries()) {
    const { row, checkpoints } = topics[at]!;
    // Treats unreadable settings as empty. The engine reports them when it loads the topic.
    one.settings = { ...one.settings, ...parseSettings(row?.settings ?? '{}') };
    one.logs = checkpoints;
  }
  for (const scanned of keys.filter(({ stalledIds }) => stalledIds.length > 0)) {
    const one = logs.find(({ log }) => isSameLog(log, scanned));
    if (one !== undefined) one.hasUntimedTask = await isUntimed(engine, one.log, scanned.stalledIds[0]!);
  }
  return logs;
}

/**
 * Whether a task is overdue, although its log's timer is far in the future. It reads the task again, because the
 * scanner may have seen an older version.
 */
async function isUntimed({ loader, env }: Engine, log: CheckpointRow, id: number): Promise<boolean> {
  if (log.timerAt === null || log.timerAt < env.now() + DISTANT_TIMER_MS || id < log.completionCursor) return false;
  const range = await loader.readTasks(log, id, 1).catch(ignoreDamage);
  return range?.rows.some((task) => isOverdue(dueTime(task), env.now())) ?? false;
}

/**
 * Whether a checkpoint needs a correction that is not due to a bug, and so does not count as a repair. Two cases:
 * - Its `trimMarks` (the times from which retention counts) lie in the future, because the clock was ahead.
 * - Its `lane` is out of date (`hasOldLane`).
 */
const isOutdated = ({ env }: Engine, { log, settings }: StoredLog): boolean =>
  areMarksAhead(log.trimMarks, env.now()) || hasOldLane(log, settings);

/** Whether a log's `lane` is out of date, because a prefix has changed the setting `ordered`. */
const hasOldLane = (log: CheckpointRow, { ordered }: TopicSettings): boolean =>
  log.ready > 0 && log.lane !== laneOf(log, ordered) && entryFault(log) === null;

/** Whether the server would miss the work of an evicted log, because its index entries are wrong or were skipped. */
function isLost(engine: Engine, log: CheckpointRow, readsTimers: (shard: number) => boolean): boolean {
  const { store, shards, timerReader, env } = engine;
  const shard = shardOfRow('checkpoint', log, store.shards);
  const isTimerMissed =
    isOverdue(log.timerAt, env.now()) &&
    (timerReader.hasPassed(shard, log.timerAt!) || !(readsTimers(shard) || timerReader.willRetry(shard)));
  const isTimerLate = isOverdue(waitingDueAt(log), env.now()) && isOverdue(env.now(), log.timerAt ?? 0);
  return shards.loaded.has(shard) || isTimerMissed || isTimerLate || lacksEntry(engine, log);
}

/**
 * A first guess at `isMissedByFeeder`, before the topic's own settings are read. It assumes that those settings lift
 * all limits that the topic inherits. It keeps the limits only if a prefix pauses the topic, or if a timer will soon
 * load the topic anyway.
 */
function mayBeMissedByFeeder(engine: Engine, stored: StoredLog): boolean {
  const { log, settings } = stored;
  const isLoadedSoon = log.timerAt !== null && log.timerAt < engine.env.now() + DISTANT_TIMER_MS;
  return isMissedByFeeder(engine, isLoadedSoon || settings.paused ? stored : { ...stored, settings: DEFAULT_SETTINGS });
}

/** Whether the feeder or a waiting call has missed the leasable tasks of an evicted log. */
function isMissedByFeeder({ feeder, store, env }: Engine, stored: StoredLog): boolean {
  const { log, settings } = stored;
  if (settings.paused || waitsFor(stored) !== null || mayAwaitTimer(stored, env.now())) return false;
  const shard = shardOfRow('checkpoint', log, store.shards);
  return feeder.hasPassedOver(log.topic, log, shard) || feeder.strandedWaiter(log.topic, log) !== null;
}

/**
 * Whether the log's tasks may be waiting for a limit of the topic, with `log.timerAt` set to wake the topic. Example: a
 * topic has a cooldown of one minute, and no leases. A timer in 30 seconds may be the end of the cooldown, so the
 * result is true. A timer in a day must be for something else, such as expiry, so the result is false.
 */
function mayAwaitTimer({ log, settings }: StoredLog, now: number): boolean {
  const { blockedUntil, minIntervalMs, cooldownMs, rate } = settings;
  if (log.timerAt === null || !hasLimits(settings)) return false;
  if (log.leased > 0 || (blockedUntil ?? 0) > now) return true;
  const longestMs = Math.max(minIntervalMs ?? 0, cooldownMs ?? 0, rate?.perMs ?? 0);
  return !isOverdue(now + longestMs, log.timerAt);
}

function wakeUpSymptomOf(engine: Engine, { log, logs, settings }: StoredLog): Symptom {
  const { state, scheduler } = engine;
  const repair = (): Promise<boolean> =>
    withTopics(engine, [log.topic], ([topic]) => {
      if (topic === undefined || !scheduler.isLeasable(topic, null)) return false;
      state.undo.afterDecision(() => scheduler.admit(topic));
      // Counts no repair if the topic has changed since the check, because that change may have made it leasable.
      const hasChanged = logs.some(({ tier, version }) => topic.find(tier)?.version !== version);
      return !hasChanged && isDeepStrictEqual(topic.settings, settings);
    });
  return { kind: 'wakeUps', topic: log.topic, what: 'the wake-up of the feeder', evidence: [log.version], repair };
}

function symptomOf(engine: Engine, log: CheckpointRow, evidence: readonly unknown[]): Symptom {
  const { state, store } = engine;
  const repair = async (): Promise<boolean> => {
    const missing = await store.checkpoints.unindexed([log]);
    for (const row of missing) await store.checkpoints.reindex(row);
    const isLoaded = await withTopics(engine, [log.topic], ([topic]) => {
      if (topic === undefined) return false;
      engine.indexEntries.correct(topic);
      state.undo.afterDecision(() => engine.scheduler.admit(topic));
      return true;
    });
    return isLoaded || missing.length > 0;
  };
  return { kind: 'indexEntries', topic: log.topic, what: `the index entries of tier ${log.tier}`, evidence, repair };
}
