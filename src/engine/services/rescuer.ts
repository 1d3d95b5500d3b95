/**
 * The rescuer runs on a topic's owner. It examines the logs that the completion scanner reports, and repairs them.
 *
 * A symptom is overdue work that no service is handling. A busy or paused server shows symptoms for a moment. So the
 * rescuer examines twice, and repairs only a symptom that has not changed in between.
 *
 * Correct code never needs a repair. The server counts each repair, and logs it with a throttle. The simulator treats
 * a repair as a failure.
 */

import { PartitionUnavailableError, StoreDamagedError } from '../../storage/store.ts';
import { DELAYED_TIER, type KeyOf, shardOfRow, type TaskRow } from '../../storage/tables.ts';
import { loadIsolated } from '../loading/unavailable-topics.ts';
import { ignoreDamage, withTopics } from '../parking/with-topics.ts';
import { isBeforeWakeUp, isOverdue, type ScannedLog, type Symptom } from '../scanner-protocol.ts';
import { SCANNER_WORKING_SECONDS } from '../scheduling/lease-grace.ts';
import type { SystemTimer } from '../scheduling/timer-queue.ts';
import { advanceCursors } from '../state/checkpoints.ts';
import { invariant } from '../state/invariants.ts';
import { inSteps, largeBytesAt } from '../state/steps.ts';
import { dueTime, isOpen } from '../state/task-row.ts';
import type { Log, Topic } from '../state/topic.ts';
import { toQueueError } from '../store-errors.ts';
import { indexSymptoms } from './index-symptoms.ts';
import type { KeyedJob } from './keyed-job.ts';
import { handleDeadline } from './lease-reaper.ts';
import { countRepair } from './scanner-progress.ts';
import type { ServiceContext } from './service.ts';

/**
 * The pause between the rescuer's two checks of a symptom. It must exceed one second, because after a clock jump, a
 * healthy timer may fire that late.
 */
const CONFIRM_MS = 3_000;

const SURPLUS_ROWS = 'found more delayed tasks than the checkpoint counts; skipped the overdue ones. Run ebbmark audit';

/** The services to which the rescuer hands overdue work. */
type Jobs = Readonly<
  Record<
    | 'leaseReaper'
    | 'delayedPromoter'
    | 'taskExpirer'
    | 'logTrimmer'
    | 'purgeFinisher'
    | 'timerReader'
    | 'scheduleLoader'
    | 'scheduleRunner',
    Pick<KeyedJob, 'add' | 'has' | 'systemTimers'>
  >
>;

export class Rescuer {
  readonly #context: ServiceContext;
  readonly #jobs: Jobs;

  constructor(context: ServiceContext, jobs: Jobs) {
    this.#context = context;
    this.#jobs = jobs;
  }

  /**
   * Examines the scanned logs that this server owns, and repairs their faults. It also checks `#systemTimers`.
   * @param schedules the names of overdue schedules
   */
  async rescue(scannedLogs: readonly ScannedLog[], schedules: readonly string[] = []): Promise<void> {
    const { engine, warn, sleep } = this.#context;
    const first = await this.#examine(scannedLogs, schedules);
    if (first.size === 0) return;
    await sleep(CONFIRM_MS);
    for (const [name, { kind, topic, what, evidence, repair }] of await this.#examine(scannedLogs, schedules)) {
      if (!first.get(name)?.evidence.every((value, index) => value === evidence[index])) continue;
      if ((await Promise.resolve(repair()).catch(this.#skipUnreadable)) === false) continue;
      // Does not count a repair that ended in a quarantine, which has its own log message and alert.
      if (engine.state.topics.get(topic)?.damage) continue;
      // Restarts all system timers (the callbacks that drive timer queues and services). A lost one may have caused
      // this fault.
      for (const [, timer] of this.#systemTimers) timer.rearm();
      warn({ topic, repair: kind, what }, 'repaired a fault that the completion scanner found; please report this bug');
      await countRepair(engine, kind).catch(this.#skipUnreadable);
    }
  }

  /** Returns all symptoms (signs of overdue work), keyed by topic and description. Skips unreadable topics. */
  async #examine(
    scannedLogs: readonly ScannedLog[],
    schedules: readonly string[],
  ): Promise<ReadonlyMap<string, Symptom>> {
    const found = new Map<string, Symptom>();
    const examine = async (some: readonly ScannedLog[]): Promise<void> => {
      for (const symptom of await this.#symptomsOf(some)) found.set(`${symptom.what}\n${symptom.topic}`, symptom);
    };
    await loadIsolated(scannedLogs, ({ topic }) => topic, examine).catch(this.#skipUnreadable);
    for (const symptom of [...this.#systemTimerSymptoms(), ...this.#scheduleSymptoms(schedules)])
      found.set(symptom.what, symptom);
    return found;
  }

  readonly #skipUnreadable = (error: unknown): false => {
    const { warn } = this.#context;
    if (error instanceof StoreDamagedError) warn({ err: error }, 'failed to scan a damaged topic; skipped it');
    else if (error instanceof PartitionUnavailableError)
      warn({ err: toQueueError(error) }, 'failed to scan an unavailable topic; will retry');
    else throw error;
    return false;
  };

  async #symptomsOf(scannedLogs: readonly ScannedLog[]): Promise<readonly Symptom[]> {
    const { engine } = this.#context;
    const { state, store, shards } = engine;
    const isEntered = (log: ScannedLog): boolean => shards.isEntered(shardOfRow('checkpoint', log, store.shards));
    const owned = scannedLogs.filter((scanned) => engine.owns('checkpoint', scanned) && isEntered(scanned));
    const ofIndexes = await indexSymptoms(engine, owned, (shard) => this.#jobs.timerReader.has(String(shard)));
    // Ignores topics below a prefix whose settings are being changed. The feeder gets the new settings only after their
    // commit, so until then it may seem to have missed a topic.
    const symptoms = ofIndexes.filter(({ topic }) => !engine.topicScan.isRescheduling(topic));
    // Loads the topics with a stuck cursor or stalled tasks, because the checks below need them in memory. It skips
    // topics with a symptom in an index, because a load would hide that symptom from the second check.
    const suspicious = owned.filter(({ isCursorStuck, stalledIds }) => isCursorStuck || stalledIds.length > 0);
    const toLoad = new Set(suspicious.map(({ topic }) => topic));
    for (const { topic } of symptoms) toLoad.delete(topic);
    await withTopics(engine, [...toLoad], () => {});
    for (const scanned of owned) {
      // Skips the checks while services are expected to lag: the store is down, or a prefix's settings are changing.
      if (engine.commits.isLate || engine.topicScan.isRescheduling(scanned.topic)) continue;
      if (scanned.hidden) symptoms.push(...(await this.#hiddenSymptoms(scanned.hidden)));
      const log = state.topics.get(scanned.topic)?.find(scanned.tier);
      if (log === undefined || !log.topic.isServed) continue;
      symptoms.push(...this.#timerSymptoms(log.topic), ...this.#wakeUpSymptoms(log), ...this.#retrySymptoms(log));
      symptoms.push(...this.#purgeSymptoms(log.topic));
      if (scanned.isCursorStuck) symptoms.push(...(await this.#cursorSymptoms(log).catch(noneIfDamaged)));
      if (scanned.stalledIds.length > 0)
        symptoms.push(...(await this.#taskSymptoms(log, scanned.stalledIds).catch(noneIfDamaged)));
    }
    return symptoms;
  }

  /**
   * Lists the *system timers* of the engine and its services. A system timer is a callback of `env.timer` or
   * `env.soon` on which a whole timer queue or service depends.
   */
  get #systemTimers(): readonly (readonly [name: string, timer: SystemTimer])[] {
    const ofJobs = Object.entries(this.#jobs).flatMap(([name, { systemTimers }]) =>
      systemTimers.map((timer, at) => [`${name}/${at}`, timer] as const),
    );
    return [...Object.entries(this.#context.engine.systemTimers), ...ofJobs];
  }

  /**
   * Returns a symptom for each overdue system timer. Its `repair` only confirms the fault; `rescue` restarts the
   * timers.
   */
  #systemTimerSymptoms(): readonly Symptom[] {
    return this.#systemTimers.flatMap(([name, queue]): readonly Symptom[] => {
      const timer = queue.overdueSystemTimer;
      if (timer === null) return [];
      const repair = (): boolean => queue.overdueSystemTimer === timer;
      return [{ kind: 'timers', topic: '*', what: `the system timer «${name}»`, evidence: [timer], repair }];
    });
  }

  /**
   * Finds overdue schedules that have no timer. The repair reads the schedule again before it starts the runner,
   * because the schedule may have been paused or deleted meanwhile.
   */
  #scheduleSymptoms(names: readonly string[]): readonly Symptom[] {
    const [{ engine }, { scheduleLoader, scheduleRunner }] = [this.#context, this.#jobs];
    const lacksTimer = (name: string): boolean =>
      engine.shards.isEntered(0) &&
      !scheduleLoader.has('0') &&
      !scheduleRunner.has(name) &&
      !engine.schedules.has(name);
    return names.filter(lacksTimer).map((name) => {
      const repair = async (): Promise<boolean> => {
        const isStalled = await engine.execute(
          () => lacksTimer(name) && isOverdue(engine.state.get('schedule', { name })?.nextAt ?? null, engine.env.now()),
        );
        if (isStalled) scheduleRunner.add([name]);
        return isStalled;
      };
      return { kind: 'timers', topic: '*', what: `the timer of the schedule ${name}`, evidence: [], repair };
    });
  }

  /** Finds overdue delayed tasks, expiries and trims whose timer has not fired. */
  #timerSymptoms(topic: Topic): readonly Symptom[] {
    const { scheduler, env } = this.#context.engine;
    const { delayedPromoter, taskExpirer, logTrimmer } = this.#jobs;
    const delayed = topic.find(DELAYED_TIER);
    const expiries = topic.logs.flatMap(({ wakeAt, scanCursor, nextId }) =>
      scanCursor < nextId ? (wakeAt ?? []) : [],
    );
    const { timers, retention } = scheduler;
    // Ignores delayed tasks without a `wakeAt`, because no timer would help. `#hiddenSymptoms` looks for them.
    const delayedAt = delayed?.delayed ? delayed.wakeAt : null;
    const kinds = [
      ['the timer of delayed tasks', delayedPromoter, timers.delayed, delayedAt],
      ['the timer of expiring tasks', taskExpirer, timers.waiting, Math.min(...expiries)],
      ['the timer of the retention', logTrimmer, timers.trims, retention.nextAt(topic)],
    ] as const;
    return kinds.flatMap(([what, job, queue, at]): readonly Symptom[] => {
      const timer = queue.get(topic.name);
      // Checks the timer as well as the work. In a busy topic, each settlement can move `at` into the future.
      if (at === null || !isOverdue(Math.min(at, timer?.at ?? at), env.now()) || job.has(topic.name)) return [];
      const repair = (): void => {
        queue.clear(topic.name);
        job.add([topic.name]);
      };
      // The timer is the evidence, because each step of the job sets a new one. So a long job that makes progress is
      // not reported as stuck.
      return [{ kind: 'timers', topic: topic.name, what, evidence: [topic, timer ?? at], repair }];
    });
  }

  /**
   * Finds a lost wake-up. The topic has a leasable task, and one of these is true:
   * - The topic is not parked, but missing from the ready topics.
   * - The topic is parked, and the feeder has passed over it.
   * - A worker still waits for the topic.
   *
   * Also finds the opposite fault: a topic without ready tasks is among the ready topics.
   */
  #wakeUpSymptoms(log: Log): readonly Symptom[] {
    const { topic } = log;
    const { scheduler, feeder } = this.#context.engine;
    const symptom = (sleeper: object | null): Symptom => ({
      ...{ kind: 'wakeUps', topic: topic.name, what: 'a wake-up', evidence: [sleeper, ...fingerprintOf(topic)] },
      // Skips the repair if the topic was evicted meanwhile. An evicted `Topic` object must not join the ready topics,
      // because lease calls cannot load its tasks.
      repair: () => topic.isServed && (topic.isParked ? scheduler.admit(topic) : scheduler.offer(topic)),
    });
    if (!topic.hasReady(null)) return scheduler.readyTopics.hasStaleEntry(topic) ? [symptom(null)] : [];
    if (!scheduler.isLeasable(topic, null)) return [];
    const isMissed = topic.isParked
      ? feeder.hasPassedOver(topic.name, log, topic.shard)
      : !scheduler.readyTopics.has(topic);
    if (isMissed) return [symptom(null)];
    const [waiter] = topic.isParked
      ? [feeder.strandedWaiter(topic.name, log)]
      : scheduler.waiters.of(topic.name, topic.readyTiers);
    return waiter != null && topic.hasReady(waiter.request.tiers) ? [symptom(waiter)] : [];
  }

  /** Finds an unfinished purge that no call or service is working on. */
  #purgeSymptoms(topic: Topic): readonly Symptom[] {
    const [{ engine }, { purgeFinisher }, { name }] = [this.#context, this.#jobs, topic];
    const isStalled = () => topic.row?.purging === 1 && !purgeFinisher.has(name) && !engine.purges.has(name);
    const repair = async (): Promise<boolean> => {
      // Waits for a commit, and checks again, to rule out a purge that has only just begun. Until its first commit is
      // durable, such a purge looks stalled too.
      await engine.step(name, () => null);
      if (!isStalled()) return false;
      purgeFinisher.add([name]);
      return true;
    };
    return isStalled() ? [{ kind: 'wakeUps', topic: name, what: 'a purge', evidence: [topic.row], repair }] : [];
  }

  /** Finds ready retries that the log's retry queue has lost. */
  #retrySymptoms(log: Log): readonly Symptom[] {
    const { topic, tier, open } = log;
    if (open === null || log.readyRetries === 0 || open.firstRetry !== null) return [];
    const repair = (): boolean => {
      if (!topic.isServed) return false;
      open.restoreRetries();
      this.#context.engine.scheduler.offer(topic);
      return true;
    };
    return [{ kind: 'stalledTasks', topic: topic.name, what: `the retries of tier ${tier}`, evidence: [open], repair }];
  }

  /**
   * Finds a stuck completion cursor: the row at the cursor is missing or not open. The repair advances the cursor. If
   * the log still lists that task as open, the store has lost a write, and the repair quarantines the topic instead.
   */
  async #cursorSymptoms(log: Log): Promise<readonly Symptom[]> {
    const { engine } = this.#context;
    const { state, scheduler, env } = engine;
    const { topic, tier, completionCursor: id } = log;
    const isStuck = (): boolean => {
      if (!topic.isServed || log.completionCursor !== id || id === log.scanCursor) return false;
      const row = state.get('task', { topic: topic.name, tier, id });
      return row === null || !isOpen(row);
    };
    const advance = (): boolean => {
      if (!isStuck()) return false;
      advanceCursors(state, log);
      invariant(log.completionCursor > id, { topic: topic.name }, `the open task ${tier}.${id} has no open row`);
      scheduler.retention.mark(log, env.now());
      return true;
    };
    if (!(await engine.step(topic.name, isStuck))) return [];
    const what = `the completion cursor of tier ${tier}`;
    return [
      {
        kind: 'completionCursors',
        topic: topic.name,
        what,
        evidence: [id],
        repair: () => engine.step(topic.name, advance),
      },
    ];
  }

  /**
   * Finds a *hidden* delayed task: its due time is before its checkpoint's `wakeAt`. The delayed promoter begins to
   * read at `wakeAt`, so it would miss the task.
   */
  async #hiddenSymptoms(key: KeyOf<'delayed'>): Promise<readonly Symptom[]> {
    const { engine } = this.#context;
    if (!(await engine.step(key.topic, () => this.#logHiding(key)).catch(ignoreDamage))) return [];
    const what = 'the due time of delayed tasks';
    return [{ kind: 'timers', topic: key.topic, what, evidence: [key.uid], repair: () => this.#reveal(key) }];
  }

  /**
   * Returns the log of a delayed task, if the task exists and is *hidden*: due before the log's `wakeAt`. Otherwise
   * returns null. Call it in a decision.
   */
  #logHiding(key: KeyOf<'delayed'>): Log | null {
    const { state } = this.#context.engine;
    const log = state.topic(key.topic).log(DELAYED_TIER);
    return log.topic.damage === null && isBeforeWakeUp(key, log) && state.get('delayed', key) !== null ? log : null;
  }

  /**
   * Lowers a log's `wakeAt` to the due time of the delayed task `key`, so that the delayed promoter finds the task. It
   * does so only if the checkpoint counts all stored delayed tasks.
   * @returns whether `wakeAt` was changed
   */
  async #reveal(key: KeyOf<'delayed'>): Promise<boolean> {
    const { engine, warn } = this.#context;
    const { state, scheduler } = engine;
    const before = await engine.step(key.topic, () => this.#logHiding(key));
    if (before === null) return false;
    const { version } = before;
    const stored = await this.#countDelayed(before);
    return engine.step(key.topic, () => {
      const log = this.#logHiding(key);
      // `stored` is exact only if the log has not changed since the count began. If it has, the scanner's next pass
      // tries again.
      if (log?.version !== version || state.changedTopics.has(log.topic)) return false;
      // Refuses the repair if the store has more rows than the checkpoint counts. A surplus row may be an ended task
      // whose deletion the store has lost, and such a task must not run.
      if (stored > log.delayed) {
        state.undo.afterDecision(() => warn({ topic: key.topic, stored, counted: log.delayed }, SURPLUS_ROWS));
        return false;
      }
      state.edit(log).wakeAt = key.dueAt;
      state.undo.afterDecision(() => scheduler.addDelayed(log.topic, key.dueAt));
      return true;
    });
  }

  /** Counts a topic's stored delayed tasks, without caching them. Stops early if the log changes. */
  async #countDelayed(log: Log): Promise<number> {
    const { loader, steps } = this.#context.engine;
    const { version, topic } = log;
    let count = 0;
    let from: KeyOf<'delayed'> | null = { topic: topic.name, dueAt: 0, uid: '' };
    while (from !== null && log.version === version) {
      const { rows, next } = await loader.readDelayed(log, from, steps.rows);
      count += rows.length;
      from = next;
      await steps.turn();
    }
    return count;
  }

  /** Finds open tasks whose deadline the lease reaper has missed. The repair re-enqueues them, or ends expired ones. */
  async #taskSymptoms(log: Log, ids: readonly number[]): Promise<readonly Symptom[]> {
    const { engine } = this.#context;
    const { state, env, pendingReports } = engine;
    const { leaseReaper } = this.#jobs;
    const { topic, tier } = log;
    const rowsOf = (some: readonly number[]): readonly TaskRow[] =>
      topic.isServed
        ? state
            .all(
              'task',
              some.map((id) => ({ topic: topic.name, tier, id })),
            )
            .filter(isOpen)
        : [];
    const isStalled = (row: TaskRow): boolean => {
      const graceUntil = engine.leaseGrace.until(topic.shard, row, SCANNER_WORKING_SECONDS);
      const hasEnded = isOverdue(dueTime(row), env.now()) && isOverdue(graceUntil, env.now());
      return hasEnded && !pendingReports.has(row, graceUntil) && !leaseReaper.has(topic.name);
    };
    const symptoms: Symptom[] = [];
    for (const step of inSteps(ids, (id) => largeBytesAt(log, id))) {
      if (leaseReaper.has(topic.name)) break;
      for (const { id, version } of await engine.step(topic.name, () => rowsOf(step).filter(isStalled))) {
        const repair = async (): Promise<void> => {
          await engine.step(topic.name, () => rowsOf([id]).map((row) => handleDeadline(engine, log, row, env.now())));
          leaseReaper.add([topic.name]);
        };
        symptoms.push({
          kind: 'stalledTasks',
          topic: topic.name,
          what: `the task ${tier}.${id}`,
          evidence: [log, version],
          repair,
        });
      }
    }
    return symptoms;
  }
}

/**
 * Returns values that show whether a topic has changed between the rescuer's two checks. The rescuer repairs a lost
 * wake-up only if the topic has not changed.
 */
const fingerprintOf = (topic: Topic): readonly unknown[] => [
  topic,
  topic.settings,
  ...topic.logs.map(({ version }) => version),
];

function noneIfDamaged(error: unknown): readonly Symptom[] {
  ignoreDamage(error);
  return [];
}
