/**
 * The checks of the active index and the timer index, for `rescuer.ts`. They read only checkpoints, so they need not
 * load healthy topics.
 */
import { type CheckpointRow, isActive, shardOfRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { entryFault, laneOf, waitingDueAt } from '../parking/index-entries.ts';
import { withTopics } from '../parking/with-topics.ts';
import { isOverdue, type Suspect, type Symptom } from '../scanner-messages.ts';
import { areMarksAhead } from '../state/trim-marks.ts';

/**
 * Finds logs whose index entries are missing or wrong. No server would find the work in such a log.
 * @param suspects logs of shards that this server serves
 */
export async function indexSymptoms(engine: Engine, suspects: readonly Suspect[]): Promise<Symptom[]> {
  const { state, store, shards, timerReader, env } = engine;
  const flagged = suspects.filter(({ isUnindexed }) => isUnindexed);
  const unindexed = flagged.length === 0 ? [] : await store.checkpoints.unindexed(flagged);
  const absent = suspects.filter(({ topic }) => !state.topics.has(topic));
  // Pins the cache, so that a topic that is loaded and changed during the read is not evicted.
  const stored = absent.length === 0 ? [] : await store.read('checkpoint', absent).finally(state.residents.cache.pin());
  const isLost = (row: CheckpointRow): boolean => {
    const shard = shardOfRow('checkpoint', row, store.shards);
    const isTimerSkipped = isOverdue(row.timerAt, env.now()) && timerReader.hasPassed(shard, row.timerAt!);
    const isTimerLate = isOverdue(waitingDueAt(row), env.now()) && isOverdue(env.now(), row.timerAt ?? 0);
    const isTimerLost = isTimerSkipped || isTimerLate;
    // Readers of the active index skip the lanes that the shard's root prefix does not list.
    const root = state.prefixes.rootOf(shard);
    const isLaneSkipped = root !== undefined && row.lane !== null && (root.lanes & (1 << row.lane)) === 0;
    return isActive(row) && (shards.loaded.has(shard) || isTimerLost || isLaneSkipped || entryFault(row) !== null);
  };
  const rows = stored.filter((row) => row !== null);
  // Whether a checkpoint is outdated for a harmless reason, so that correcting it does not count as a repair. Either
  // the clock was ahead, or a new owner loaded the topic before it learned of a prefix's new `ordered` setting.
  const isOutdated = (row: CheckpointRow): boolean =>
    areMarksAhead(row.trimMarks, env.now()) ||
    (entryFault(row) === null &&
      row.ready > 0 &&
      row.lane !== laneOf(row, state.prefixes.settingsOf(`${row.topic}*`).ordered));
  const outdated = rows.filter(isOutdated).map(({ topic }) => topic);
  await withTopics(engine, outdated, (topics) => topics.forEach(engine.indexEntries.correct, engine.indexEntries));
  const lost = rows.filter((row) => !state.topics.has(row.topic) && isLost(row));
  return [
    ...lost.map((log) => symptomOf(engine, log, [log.version])),
    // The evidence must stay the same for as long as the fault lasts. The version of a busy log keeps changing, so the
    // evidence here is the values of its index entries.
    ...unindexed.map((log) => symptomOf(engine, log, [log.lane, log.listedAt, log.timerAt])),
  ];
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
