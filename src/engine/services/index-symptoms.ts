/** The rescuer's checks of the two indexes. They need only checkpoints, so they load no healthy topic. */
import { type CheckpointRow, isActive, shardOfRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { entryFault, laneOf } from '../parking/index-entries.ts';
import { withTopics } from '../parking/with-topics.ts';
import { areMarksAhead } from '../state/trim-marks.ts';
import { isOverdue, type Suspect, type Symptom } from '../suspect.ts';

/**
 * Finds logs that the indexes lack, so that no server would find their work.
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
    const isTimerLost = isOverdue(row.timerAt, env.now()) && timerReader.hasPassed(shard, row.timerAt!);
    return isActive(row) && (shards.loaded.has(shard) || isTimerLost || entryFault(row) !== null);
  };
  const rows = stored.filter((row) => row !== null);
  // Whether a checkpoint is outdated without a bug, so that its correction is no repair. Either the clock was ahead, or
  // a new owner loaded the topic before it learned of a prefix's new `ordered` setting.
  const isOutdated = (row: CheckpointRow): boolean =>
    areMarksAhead(row.trimMarks, env.now()) ||
    (entryFault(row) === null &&
      row.ready > 0 &&
      row.lane !== laneOf(row, state.prefixes.settingsOf(`${row.topic}*`).ordered));
  const outdated = rows.filter(isOutdated).map(({ topic }) => topic);
  await withTopics(engine, outdated, (topics) => topics.forEach(engine.indexEntries.correct, engine.indexEntries));
  const lost = rows.filter((row) => !state.topics.has(row.topic) && isLost(row));
  return [...lost, ...unindexed].map((log) => ({
    ...{ kind: 'indexEntries', topic: log.topic, what: `the index entries of tier ${log.tier}` },
    evidence: ['version' in log ? log.version : null],
    repair: async () => {
      for (const missing of await store.checkpoints.unindexed([log])) await store.checkpoints.reindex(missing);
      await withTopics(engine, [log.topic], ([topic]) => {
        if (topic === undefined) return;
        engine.indexEntries.correct(topic);
        state.undo.afterDecision(() => engine.scheduler.admit(topic));
      });
    },
  }));
}
