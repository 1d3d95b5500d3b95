/** The list of the engine's services, each with its budget. A server runs them for the shards that it owns. */

import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { isRemote } from '../../storage/store.ts';
import { fire, setScheduleTimers } from '../commands/cron-schedules.ts';
import { refreshPrefixes } from '../commands/prefix-settings.ts';
import { finishPurge } from '../commands/purge.ts';
import type { Engine } from '../engine.ts';
import { INTERVAL_MS } from '../history/activity.ts';
import { quarantineDamaged } from '../loading/damaged-topics.ts';
import { TimerLookahead } from '../parking/timer-lookahead.ts';
import type { ScannedLog } from '../scanner-protocol.ts';
import { isDamageError } from '../state/state.ts';
import { TYPICAL_TOPIC_BYTES } from '../state/topic.ts';
import { CompletionScanner, type Rescuers } from './completion-scanner.ts';
import { promoteDelayed } from './delayed-promoter.ts';
import { HistoryRecorder } from './history-recorder.ts';
import { IsolatingJob } from './isolating-job.ts';
import { KeyedJob } from './keyed-job.ts';
import { reapLeases } from './lease-reaper.ts';
import { trimLogs } from './log-trimmer.ts';
import { PeriodicJob } from './periodic-job.ts';
import { cleanPrefix } from './prefix-cleaner.ts';
import { walkPrefix } from './prefix-walker.ts';
import { Rescuer } from './rescuer.ts';
import { recordRuns } from './run-recorder.ts';
import type { Service, ServiceContext } from './service.ts';
import { expireTasks } from './task-expirer.ts';

/**
 * The share of the topic cache that *isolated* topics may fill. A topic is isolated while a service retries it because
 * its rows are unavailable (see `IsolatingJob`). Above this share, the timer reader stops loading topics.
 */
const ISOLATED_SHARE = 1 / 2;
const ISOLATED_ERRORS: readonly string[] = ['store-unavailable', 'not-owner'];
const BACKLOG_PAUSE_MS = 10;

export type Services = ReturnType<typeof createServices>;

export function createServices(context: ServiceContext) {
  const { engine, log, warn, run } = context;
  const { env, store, memory, loader } = engine;
  // Whether an error may affect only some topics (see `IsolatingJob`). That is possible only on a remote store.
  const isolates = (error: unknown): boolean =>
    engine.commits.isRemote && error instanceof QueueError && ISOLATED_ERRORS.includes(error.code);
  /**
   * If the error is about a damaged row, quarantines the topic and swallows the error. Otherwise the job would retry
   * the topic for ever, and keep a slot occupied. Rethrows other errors.
   */
  const dropIfDamaged = (error: unknown): void => {
    if (!quarantineDamaged(engine.state, error) && !isDamageError(error)) throw error;
  };
  /**
   * Returns a function that creates jobs keyed by topic or by schedule. The jobs skip keys that another server owns.
   */
  const jobFor =
    (table: 'topic' | 'schedule') =>
    (action: string, concurrency: number, step: (engine: Engine, key: string) => Promise<unknown>) => {
      const stepIfOwned = async (key: string) =>
        engine.owns(table, { topic: key }) && run(() => step(engine, key)).catch(dropIfDamaged);
      return new IsolatingJob({ action, concurrency, step: stepIfOwned }, isolates, env, warn);
    };
  const [perTopic, perSchedule] = [jobFor('topic'), jobFor('schedule')];
  const every = (pauseMs: number, action: string, step: () => Promise<unknown>) =>
    new PeriodicJob({ action, pauseMs, step }, env, warn);
  const { file } = store;
  const ofTopics = {
    leaseReaper: perTopic('end leases and retry tasks', KNOBS.jobSlots, reapLeases),
    delayedPromoter: perTopic('move delayed tasks that are due', KNOBS.jobSlots, promoteDelayed),
    taskExpirer: perTopic('expire tasks', KNOBS.jobSlots, expireTasks),
    logTrimmer: perTopic('delete settled tasks', KNOBS.jobSlots, trimLogs),
    purgeFinisher: perTopic('finish a purge', KNOBS.jobSlots, finishPurge),
  };
  const topicJobs = Object.values(ofTopics);
  const sumOf = (count: 'backlog' | 'isolatedBacklog') => topicJobs.reduce((sum, job) => sum + job[count], 0);
  const topicsInMemory = engine.state.residents.limits.topicBytes / TYPICAL_TOPIC_BYTES;
  const maxIsolated = Math.max(KNOBS.serviceBacklog, ISOLATED_SHARE * topicsInMemory);
  /** Whether the timer reader must pause, because too many topics that it has loaded still wait for services (Q10). */
  const isBacklogged = (): boolean =>
    sumOf('backlog') > (memory.isOverfull(true) || memory.isTightOnDueWork ? 0 : KNOBS.serviceBacklog) ||
    sumOf('isolatedBacklog') > maxIsolated ||
    engine.timerReader.loadingCount > KNOBS.serviceBacklog;
  const isBusy = (topic: string): boolean =>
    loader.slowLoads.isRunning(topic) || topicJobs.some((job) => job.has(topic));
  const canPostpone = (topic: string): boolean =>
    sumOf('backlog') > (memory.isTightOnDueWork ? 0 : KNOBS.shedBacklog) &&
    !topicJobs.some((job) => job.hasBegun(topic));
  const withdraw = (topic: string): void => {
    for (const job of topicJobs) job.withdraw(topic);
  };
  const lookahead = new TimerLookahead(engine, isBusy);
  const stepOrPause = async () => (await run(() => lookahead.step())) || context.sleep(KNOBS.lookaheadMs);
  const timerLookahead = new KeyedJob(
    { action: 'read ahead of the timers', concurrency: 1, step: stepOrPause },
    env,
    warn,
  );
  const lookAheadIfLate = (): void => timerLookahead.add(engine.timerReader.lagMs > KNOBS.lookaheadMs ? ['all'] : []);
  const readTimers = async (shard: string): Promise<boolean> => {
    while (isBacklogged()) {
      engine.timerReader.notePause();
      lookAheadIfLate();
      await context.sleep(BACKLOG_PAUSE_MS);
    }
    const isBehind = await run(() => engine.timerReader.step(Number(shard)));
    if (isBehind) lookAheadIfLate();
    return isBehind;
  };
  const walk = (prefix: string) => run(() => walkPrefix(engine, prefix));
  const clean = (prefix: string) => run(() => cleanPrefix(engine, prefix));
  const jobs = {
    ...ofTopics,
    timerReader: new IsolatingJob(
      { action: 'read the timers in the store', concurrency: 8, step: readTimers },
      isolates,
      env,
      warn,
    ),
    timerLookahead,
    prefixWalker: new KeyedJob({ action: 'apply the settings of a prefix', concurrency: 2, step: walk }, env, warn),
    prefixCleaner: new KeyedJob({ action: 'release an empty prefix', concurrency: 20, step: clean }, env, warn),
    scheduleLoader: perSchedule('read the schedules', 1, setScheduleTimers),
    scheduleRunner: perSchedule('fire a schedule', KNOBS.jobSlots, (engine, name) => fire(engine, name, log)),
  };
  const rescuer = new Rescuer(context, jobs);
  const rescueHere = (scannedLogs: readonly ScannedLog[]) => run(() => rescuer.rescue(scannedLogs));
  const rescuers: Rescuers = {
    rescue: (scannedLogs) => env.cluster?.rescue(scannedLogs) ?? rescueHere(scannedLogs),
    checkTimers: () => rescueHere([]),
  };
  const recorder = new HistoryRecorder(context);
  const periodic = {
    historyRecorder: env.recordsHistory ? every(INTERVAL_MS, 'record the history', () => recorder.step()) : null,
    runRecorder: env.recordsHistory
      ? every(KNOBS.runRecorderMs, 'record the runs of schedules', () => recordRuns(context, rescuer))
      : null,
    completionScanner: env.scanner === false ? null : new CompletionScanner(context, env.scanner ?? {}, rescuers),
    prefixRefresher: isRemote(store)
      ? every(KNOBS.prefixRefreshMs, 'read the settings of prefixes', () => run(() => refreshPrefixes(engine, log)))
      : null,
    // Not wrapped in `run`: a stopping queue need not wait for `reclaim`, because closing the store aborts it.
    spaceReclaimer: file === null ? null : every(60_000, 'free the space of deleted tasks', () => file.reclaim()),
  };
  const all: readonly Service[] = [...Object.values(jobs), ...Object.values(periodic)].filter((one) => one !== null);
  return { ...jobs, rescuer, all, canPostpone, withdraw };
}
