/**
 * The rescuer is the owner's half of the completion scanner. It examines the logs that the walk suspects, and repairs them.
 *
 * A symptom is overdue work that no service is handling. A busy or paused server shows symptoms for a moment. So the
 * rescuer examines twice, and repairs only a symptom that has not changed in between. Correct code never needs a repair. The
 * server logs and counts each repair, and the simulator treats a repair as a failure.
 */
import { DELAYED_TIER, isActive, type KeyOf, shardOfRow, type TaskRow } from '../../storage/tables.ts';
import { advanceCursors } from '../state/checkpoints.ts';
import { inSteps } from '../state/steps.ts';
import { dueTime, isOpen, isSettled } from '../state/task-row.ts';
import type { Log, Topic } from '../state/topic.ts';
import { NO_REPAIRS, type Repairs, type Suspect } from '../suspect.ts';
import type { KeyedJob } from './keyed-job.ts';
import { handleDeadline } from './lease-reaper.ts';
import type { ServiceContext } from './service.ts';

/** How long after its due time work counts as overdue. */
const OVERDUE_MS = 1_000;
/** The pause between the two examinations. After a jump of the clock, a timer needs up to a second to notice. */
const CONFIRM_MS = 3_000;

export const isOverdue = (at: number | null, now: number): boolean => at !== null && at + OVERDUE_MS <= now;

interface Symptom {
  readonly kind: keyof Repairs;
  readonly topic: string;
  /** Identifies the symptom within its topic. It also appears in the log message. */
  readonly what: string;
  /** Two examinations have seen the same symptom if these values are identical. */
  readonly evidence: readonly unknown[];
  repair(): unknown;
}

/** The services to which the rescuer hands overdue work. */
type Jobs = Readonly<
  Record<'leaseReaper' | 'delayedPromoter' | 'taskExpirer' | 'logTrimmer' | 'purgeFinisher', KeyedJob>
>;

export class Rescuer {
  readonly #context: ServiceContext;
  readonly #jobs: Jobs;

  constructor(context: ServiceContext, jobs: Jobs) {
    this.#context = context;
    this.#jobs = jobs;
  }

  /** Repairs the suspects that this server owns, and ignores the others. */
  async rescue(suspects: readonly Suspect[]): Promise<Repairs> {
    const { engine, warn, sleep } = this.#context;
    const repairs = { ...NO_REPAIRS };
    const first = await this.#examine(suspects);
    if (first.size === 0) return repairs;
    await sleep(CONFIRM_MS);
    for (const [name, { kind, topic, what, evidence, repair }] of await this.#examine(suspects)) {
      if (!first.get(name)?.evidence.every((value, index) => value === evidence[index])) continue;
      await repair();
      repairs[kind]++;
      engine.counters.repairs++;
      warn({ topic, repair: kind, what }, 'repaired a fault that the completion scanner found; please report this bug');
    }
    return repairs;
  }

  async #examine(suspects: readonly Suspect[]): Promise<ReadonlyMap<string, Symptom>> {
    const { engine } = this.#context;
    const { state, store, loadedShards } = engine;
    const isLoaded = (log: Suspect): boolean => loadedShards.has(shardOfRow('checkpoint', log, store.shards));
    const owned = suspects.filter((suspect) => engine.owns('checkpoint', suspect) && isLoaded(suspect));
    const symptoms = await this.#ofIndex(owned);
    // Services normally lag while the store is down, or while prefix settings change. So these checks are skipped then.
    for (const suspect of engine.commits.isLate || engine.topicScan.isRescheduling ? [] : owned) {
      const log = state.topics.get(suspect.topic)?.find(suspect.tier);
      if (log === undefined || !isServed(log.topic)) continue;
      symptoms.push(...this.#ofTimers(log.topic), ...this.#ofWakeUps(log.topic));
      if (suspect.isCursorStuck) symptoms.push(...(await this.#ofCursor(log)));
      if (suspect.stalledIds.length > 0) symptoms.push(...(await this.#ofTasks(log, suspect.stalledIds)));
    }
    return new Map(symptoms.map((symptom) => [`${symptom.what}\n${symptom.topic}`, symptom]));
  }

  /** Finds active logs that the index lacks, or whose topic the server has not loaded. */
  async #ofIndex(suspects: readonly Suspect[]): Promise<Symptom[]> {
    const { engine } = this.#context;
    const { state, store } = engine;
    const flagged = suspects.filter(({ isUnindexed }) => isUnindexed);
    const unindexed = flagged.length === 0 ? [] : await store.checkpoints.unindexed(flagged);
    const absent = suspects.filter(({ topic }) => !state.topics.has(topic));
    // Pins the cache, so that a topic that becomes idle during the read is not evicted.
    const unpin = state.residents.cache.pin();
    const rows = await (absent.length === 0 ? Promise.resolve([]) : store.read('checkpoint', absent)).finally(unpin);
    const unloaded = rows.filter((row) => row !== null && isActive(row) && !state.topics.has(row.topic));
    return [...(unloaded as readonly KeyOf<'checkpoint'>[]), ...unindexed].map(({ topic, tier }) => ({
      ...{ kind: 'indexEntries', topic, what: `the index entry of tier ${tier}`, evidence: [] },
      repair: async () => {
        for (const log of await store.checkpoints.unindexed([{ topic, tier }])) await store.checkpoints.reindex(log);
        const { row } = await engine.execute(() => state.topic(topic));
        if (row?.purging === 1) this.#jobs.purgeFinisher.add([topic]);
      },
    }));
  }

  /** Finds delayed tasks, expiries and deletions whose timer has not fired. */
  #ofTimers(topic: Topic): readonly Symptom[] {
    const { scheduler, env } = this.#context.engine;
    const { delayedPromoter, taskExpirer, logTrimmer } = this.#jobs;
    const delayed = topic.find(DELAYED_TIER);
    const expiries = topic.logs.flatMap(({ wakeAt, scanCursor, nextId }) =>
      scanCursor < nextId ? (wakeAt ?? []) : [],
    );
    const timers = [
      ['the timer of delayed tasks', delayedPromoter, delayed?.delayed ? (delayed.wakeAt ?? 0) : null],
      ['the timer of expiring tasks', taskExpirer, Math.min(...expiries)],
      ['the timer of the retention', logTrimmer, scheduler.retention.nextAt(topic)],
    ] as const;
    return timers
      .filter(([, job, at]) => isOverdue(at, env.now()) && !job.has(topic.name))
      .map(([what, job, at]) => ({
        // A change of the topic does not renew its timer for delayed tasks. So this symptom counts even if the topic has
        // changed.
        ...{
          kind: 'timers',
          topic: topic.name,
          what,
          evidence: job === delayedPromoter ? [topic, at] : stateOf(topic),
        },
        repair: () => job.add([topic.name]),
      }));
  }

  /** Finds a lost wake-up: a topic with a leasable task is missing from the ready topics, or a worker still waits for it. */
  #ofWakeUps(topic: Topic): readonly Symptom[] {
    const { scheduler, env } = this.#context.engine;
    if (!topic.hasReady(null) || topic.allowance(env).allowed < 1) return [];
    const symptom = (sleeper: object | null): Symptom => ({
      ...{ kind: 'wakeUps', topic: topic.name, what: 'a wake-up', evidence: [sleeper, ...stateOf(topic)] },
      repair: () => scheduler.offer(topic),
    });
    if (!scheduler.readyTopics.has(topic)) return [symptom(null)];
    for (const waiter of scheduler.waiters.of(topic.name)) {
      // Skips calls that only prefetch (`ahead >= max`). They can rightly wait, because some ready tasks cannot be
      // prefetched.
      const { tiers, ahead, max } = waiter.request;
      if (ahead < max && topic.hasReady(tiers)) return [symptom(waiter)];
    }
    return [];
  }

  /** Finds a completion cursor that points at a settled task. */
  async #ofCursor(log: Log): Promise<readonly Symptom[]> {
    const { engine } = this.#context;
    const { state, scheduler, env } = engine;
    const { topic, tier, completionCursor: id } = log;
    const isStuck = (): boolean => {
      if (!isServed(topic) || log.completionCursor !== id || id === log.scanCursor) return false;
      const row = state.get('task', { topic: topic.name, tier, id });
      return row === null || isSettled(row);
    };
    const advance = (): void => {
      if (!isStuck()) return;
      advanceCursors(state, log);
      scheduler.retention.mark(log, env.now());
    };
    if (!(await engine.step(isStuck))) return [];
    const what = `the completion cursor of tier ${tier}`;
    return [
      { kind: 'completionCursors', topic: topic.name, what, evidence: [log, id], repair: () => engine.step(advance) },
    ];
  }

  /** Finds open tasks whose deadline the lease reaper has missed. The repair re-enqueues them, or ends expired ones. */
  async #ofTasks(log: Log, ids: readonly number[]): Promise<readonly Symptom[]> {
    const { engine } = this.#context;
    const { state, env, writeAhead } = engine;
    const { leaseReaper } = this.#jobs;
    const { topic, tier } = log;
    const rowsOf = (some: readonly number[]): readonly TaskRow[] =>
      isServed(topic)
        ? state
            .all(
              'task',
              some.map((id) => ({ topic: topic.name, tier, id })),
            )
            .filter(isOpen)
        : [];
    const isStalled = (row: TaskRow): boolean =>
      isOverdue(dueTime(row), env.now()) && !writeAhead.isReported(row) && !leaseReaper.has(topic.name);
    const symptoms: Symptom[] = [];
    for (const step of inSteps(ids, (id) => log.largeBytesAt(id))) {
      if (leaseReaper.has(topic.name) || !isOverdue(engine.leaseGraceUntil, env.now())) break;
      for (const { id, version } of await engine.step(() => rowsOf(step).filter(isStalled))) {
        const repair = async (): Promise<void> => {
          await engine.step(() => rowsOf([id]).map((row) => handleDeadline(engine, log, row, env.now())));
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

/** Whether this server serves the topic: it is neither quarantined nor handed over to another server. */
const isServed = (topic: Topic): boolean => topic.damage === null && !topic.isHandedOver;

/** A fingerprint that shows whether a topic has changed. Any change would have set its timers and woken waiting calls. */
const stateOf = (topic: Topic): readonly unknown[] => [
  topic,
  topic.settings,
  ...topic.logs.map(({ version }) => version),
];
