/**
 * A schedule enqueues a task at each time of its cron pattern, exactly once. Each such event is a firing.
 *
 * The server first enqueues the task, and then records the firing in the schedule's row. If the server dies in between,
 * the next owner repeats the enqueue, and the message id deduplicates it. That id consists of the schedule's name, the
 * time of the firing, and the schedule's incarnation: a unique id that it gets when it is created.
 */

import { isDeepStrictEqual } from 'node:util';
import { scheduleFault, timetableOf } from '../../api/cron.ts';
import { refusal } from '../../api/enqueue-parts.ts';
import type { QueueLogger } from '../../api/logger.ts';
import type { FullArgs } from '../../api/operations/index.ts';
import type {
  EnqueueResult,
  ScheduleInfo,
  ScheduleInput,
  SchedulePage,
  ScheduleSummary,
  TaskInput,
} from '../../api/queue.ts';
import { checkSchedule, checkScheduleName, checkSchedulesRequest, scheduleNotFound } from '../../api/validate.ts';
import { RUNS_KEPT, SCHEDULE_PAYLOAD_BYTES } from '../../core/bounds.ts';
import { nullIf, QueueError } from '../../core/errors.ts';
import { halvesOf } from '../../core/halves.ts';
import { JsonText } from '../../core/json.ts';
import { KNOBS } from '../../core/knobs.ts';
import { checkTopic, compareNames } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import {
  dueFirings,
  firesAfter,
  firingId,
  firingMetadata,
  formatRuns,
  isAhead,
  parseRuns,
  type ScheduleDefinition,
  type ScheduleRow,
  type ScheduleState,
  stateOf,
} from '../../core/schedule.ts';
import type { TopicSettings } from '../../core/settings.ts';
import { type Page, type PageRow, pagesOf, StoreDamagedError } from '../../storage/store.ts';
import type { KeyOf } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import type { SizedKey } from '../state/cache-miss.ts';
import { withDecoding, withReserved } from '../state/read-budget.ts';
import { isDamageError } from '../state/state.ts';
import { decode, decodedBytes, metadataOf } from '../state/task-content.ts';
import { changed } from '../state/task-row.ts';
import { enqueue } from './enqueue.ts';

/** The number of upcoming firings in the description of a schedule. */
const NEXT = 3;
/** The pause before a schedule tries again to enqueue into a full store or topic. */
const RETRY_MS = 5_000;
const MAY_HAVE_ROOM = 'the topic is full, but its tasks may have expired while the schedule was late; will retry';

class UnreadableScheduleError extends StoreDamagedError {}

const isReadable = (row: ScheduleRow): boolean => scheduleFault(row) === null;

export async function setSchedule(
  engine: Engine,
  name: string,
  input: ScheduleInput,
  log: QueueLogger,
): Promise<ScheduleInfo> {
  const { state, env } = engine;
  checkScheduleName(name);
  const topic = checkTopic(input.topic);
  const settings = await settingsOf(engine, topic);
  // Pausing a schedule must always work. So a pause may keep the schedule's priority, even if the topic no longer
  // allows that priority.
  const hasStoredPriority = (): boolean => state.get('schedule', { name })?.priority === input.priority;
  const isPause = input.paused === true && input.priority !== undefined && (await engine.execute(hasStoredPriority));
  await engine.topicScan.checkedPause(topic);
  const allowed = isPause ? { ...settings, bands: [input.priority!] } : settings;
  const given = checkSchedule(name, input, allowed, env.now(), engine.maxPayloadBytes);
  // Caches the next firings for `infoOf` below. Computing them can be slow, and here that time is charged to the
  // caller's API key.
  nextFirings(given, env.now());
  const seenAt = optionalInteger(input.ifUpdatedAt, '/ifUpdatedAt', 0, Number.MAX_SAFE_INTEGER);
  const change = (): ScheduleRow => {
    const stored = state.get('schedule', { name });
    // Replaces a damaged schedule as if it were new.
    const before = stored !== null && isReadable(stored) ? stored : null;
    // Keeps the stored `paused` unless the caller sets it. So a deployment that sets its schedules again does not undo
    // an operator's pause.
    const definition = input.paused === undefined && stored !== null ? { ...given, paused: stored.paused } : given;
    if (before !== null && isSame(before, definition)) return before;
    // A new or resumed schedule needs a timer, so this checks that the memory has room for one.
    if (before === null || (before.paused && !definition.paused)) engine.memory.checkRoom('new schedules');
    if (seenAt !== null && stored === null) throw scheduleNotFound(name);
    if (seenAt !== null && stored?.updatedAt !== seenAt)
      throw new QueueError('settings-conflict', 'Another call has changed the schedule meanwhile. Try again.');
    const grows = before === null || contentBytesOf(definition) > contentBytesOf(before);
    if (grows && engine.store.isFull()) throw new QueueError('store-full');
    const after = {
      name,
      ...definition,
      ...stateAfterChange(engine, definition, before),
      version: (stored?.version ?? 0) + 1,
    };
    state.put('schedule', stored, after);
    // Sets the timer without waiting for the commit. If this call times out, the commit may still store the schedule.
    state.undo.afterDecision(() => setTimer(engine, after));
    return after;
  };
  const row = await engine.scheduleLocks.run(name, async () => {
    // Enqueues due firings first, so that they still use the old definition.
    await fireLocked(engine, name, log).catch((error: unknown) => {
      if (!(error instanceof UnreadableScheduleError)) throw error;
    });
    return engine.execute(change);
  });
  return infoOf(engine, row);
}

const contentBytesOf = ({ payload, metadata }: ScheduleDefinition): number => payload.length + (metadata?.length ?? 0);

/** The settings of a topic, which another server may own. */
async function settingsOf(engine: Engine, topic: string): Promise<TopicSettings> {
  const { env, state } = engine;
  if (env.cluster === undefined) return engine.execute(() => state.topic(topic).settings);
  const found = await env.cluster.topic(topic).catch(nullIf('topic-not-found'));
  return found?.settings ?? state.prefixes.settingsOf(`${topic}*`);
}

export async function schedule(engine: Engine, name: string): Promise<ScheduleInfo> {
  const row = await engine.execute(() => existingSchedule(engine, name));
  return withDecoding(engine, row.topic, decodedBytes(row), () => infoOf(engine, row));
}

export async function schedules(engine: Engine, request: FullArgs<'schedules'>[0]): Promise<SchedulePage> {
  const { limit, after, prefix } = checkSchedulesRequest(request);
  const isOutside = ({ name }: KeyOf<'schedule'>): boolean => !name.startsWith(prefix);
  const isAtStart = compareNames(after, prefix) < 0;
  // Reads the schedule whose name equals the prefix separately, because `readPage` begins only after that name.
  const first = await engine.execute(() => (isAtStart ? engine.state.get('schedule', sizedKey(prefix)) : null));
  const page: ScheduleSummary[] = first === null ? [] : [summaryOf(first)];
  let from: KeyOf<'schedule'> | null = { name: isAtStart ? prefix : after };
  while (from !== null && !isOutside(from) && page.length < limit) {
    await engine.topicScan.checkedPause(prefix);
    const perStep = Math.ceil((KNOBS.schedulePageRows * engine.steps.rows) / KNOBS.stepRows);
    const count = Math.min(perStep, limit - page.length);
    const start: KeyOf<'schedule'> | null = from.name === '' ? null : from;
    const read = (): Promise<Page<'schedule'>> => engine.store.readPage('schedule', start, count);
    const { rows, last } = await withReserved(
      engine.loader.budget.rows,
      prefix || after,
      count * SCHEDULE_PAYLOAD_BYTES,
      read,
    );
    page.push(...rows.filter((row) => !isOutside(row)).map(summaryOf));
    from = last && { name: last.name };
  }
  return page.length < limit ? { schedules: page } : { schedules: page, after: page.at(-1)!.name };
}

export async function deleteSchedule(engine: Engine, name: string): Promise<void> {
  const { state, schedules, env } = engine;
  await engine.execute(() => {
    state.put('schedule', existingSchedule(engine, name), null);
    state.undo.afterDecision(() => schedules.clear(name));
    // Restores the timer if the deletion is rolled back. The timer is due at once, and `fire` sets the right time.
    state.undo.record(() => schedules.set(name, env.now()));
  });
}

/** Returns the stored schedule if it still has the version of `row`, and otherwise null. */
function unchanged({ state }: Engine, row: ScheduleRow): ScheduleRow | null {
  const stored = state.get('schedule', { name: row.name });
  return stored?.incarnation === row.incarnation && stored.version === row.version ? stored : null;
}

/**
 * Returns a schedule's key, with the largest possible payload size. A read of the key reserves that much memory, which
 * limits the number of concurrent reads (Q10).
 */
const sizedKey = (name: string): SizedKey<'schedule'> => ({ name, bytes: SCHEDULE_PAYLOAD_BYTES });

function existingSchedule({ state }: Engine, name: string): ScheduleRow {
  const row = state.get('schedule', sizedKey(checkScheduleName(name)));
  if (row === null) throw scheduleNotFound(name);
  return row;
}

/** Enqueues all due firings of a schedule, and sets the timer for the next firing. */
export const fire = (engine: Engine, name: string, log: QueueLogger): Promise<void> =>
  engine.scheduleLocks.run(name, () => fireLocked(engine, name, log));

async function fireLocked(engine: Engine, name: string, log: QueueLogger): Promise<void> {
  const { state, env, counters } = engine;
  // Uses one fixed `now` for the whole loop. Otherwise, on a slow store, new firings could become due faster than the
  // loop enqueues them, and it would never end.
  const now = env.now();
  for (;;) {
    const readAt = env.now();
    const found = await engine.step(name, () => withDueFirings(state.get('schedule', { name }), now));
    if (found === null) return;
    const { row, due } = found;
    if (due.times.length === 0) {
      if (due.nextAt === row.nextAt) return setTimer(engine, row);
      await engine.execute(() => {
        const same = unchanged(engine, row);
        if (same !== null) state.put('schedule', same, changed(same, { nextAt: due.nextAt }));
      });
      continue;
    }
    const enqueuing = enqueueFirings(engine, row, due.times, readAt);
    const answers = await enqueuing.catch((error: unknown): readonly EnqueueResult[] => {
      // Treats a quarantined topic as a refusal of each firing. The schedule records them as missed, and goes on.
      if (!isDamageError(error)) throw error;
      return due.times.map(() => refusal(error as QueueError));
    });
    const refusals = answers.filter((answer) => 'code' in answer);
    const refused = refusals.find(({ code }) => code === 'store-full') ?? refusals[0];
    if (refused !== undefined) {
      log.warn({ schedule: name, code: refused.code }, 'refused to enqueue the task of a schedule');
    }
    const retryReason = refused === undefined ? null : reasonToRetry(refused, row, due.times[0]! < now - RETRY_MS);
    // If a refused firing will be retried, records only the firings before it as done. The retry then begins at the
    // refused firing.
    const results = retryReason === null ? answers : answers.slice(0, answers.indexOf(refused!));
    if (retryReason !== null && results.length === 0) return postpone(engine, row, retryReason);
    const missed = due.missed + results.filter(({ id }) => id === null).length;
    const fired = await engine.execute(() => {
      // If the schedule has changed meanwhile, the loop runs again. Message ids deduplicate the repeated firings.
      const same = unchanged(engine, row);
      if (same === null) return null;
      const enqueued = results.flatMap(({ id }, index) => (id === null ? [] : [{ at: due.times[index]!, id }]));
      const runs = [...parseRuns(row.lastTasks), ...enqueued.map(({ id }) => ({ task: id, outcome: null }))];
      state.put('schedule', same, {
        ...row,
        version: row.version + 1,
        firedUpTo: due.times[results.length - 1]!,
        nextAt: due.times[results.length] ?? due.nextAt,
        lastFiredFor: enqueued.at(-1)?.at ?? row.lastFiredFor,
        lastTasks: formatRuns(runs.slice(-RUNS_KEPT)),
        fired: row.fired + enqueued.length,
        missed: row.missed + missed,
        refusal: refused?.detail ?? null,
      });
      return enqueued.length;
    });
    if (fired === null) continue;
    counters.firings += fired;
    counters.firingsMissed += missed;
  }
}

/**
 * Returns why refused firings stay due and are tried again, or null if the schedule skips them.
 * - A full store is tried again until it has room.
 * - A full topic gets one retry if the firings are late. After an outage, it may be full of expired tasks that the task
 *   expirer has not ended yet.
 */
function reasonToRetry(
  { code, detail }: Extract<EnqueueResult, { id: null }>,
  row: ScheduleRow,
  isLate: boolean,
): string | null {
  if (code === 'store-full') return detail;
  return code === 'topic-full' && isLate && row.refusal !== MAY_HAVE_ROOM ? MAY_HAVE_ROOM : null;
}

/**
 * Finds the due firings of a schedule. After a long outage this takes milliseconds, so call it inside a step (Q10).
 * @returns null if the schedule is deleted or paused
 */
function withDueFirings(row: ScheduleRow | null, now: number) {
  if (row === null || row.paused) return null;
  if (!isReadable(row)) throw new UnreadableScheduleError(`the schedule ${row.name} is damaged; set it again`);
  const timetable = timetableOf(row.pattern, row.timeZone);
  const progress = { ...row, firedUpTo: firesAfter(row, now) };
  return { row, due: dueFirings(progress, timetable, now, Math.ceil(KNOBS.stepBytes / firingBytes(row))) };
}

const firingBytes = ({ payload, metadata }: ScheduleRow): number =>
  payload.length + decodedBytes({ payload: 'null', metadata });

/**
 * Enqueues one task for each of `times`. It first reserves memory for the tasks, because many schedules with large
 * payloads can fire at once (Q10).
 * @param readAt when the schedule's row was read. An enqueue that arrives long after this time is refused, because it
 * could be a duplicate
 */
function enqueueFirings(
  engine: Engine,
  row: ScheduleRow,
  times: readonly number[],
  readAt: number,
): Promise<readonly EnqueueResult[]> {
  return withReserved(engine.loader.budget.firings, row.topic, times.length * firingBytes(row), async () => {
    if (firingBytes(row) > KNOBS.smallContentBytes) await engine.steps.turn();
    // Fails at once if the topic has no owner. Waiting would occupy a job slot that other schedules need.
    if (engine.env.cluster?.hasOwner(row.topic) === false) throw new QueueError('not-owner');
    const tasks = times.map((at) => taskOf(row, at));
    const { cluster } = engine.env;
    if (cluster === undefined) return enqueue(engine, row.topic, tasks, {});
    return inFittingParts(tasks, (part) => cluster.enqueue(row.topic, part, { firstTriedAt: readAt }));
  });
}

/** Sends tasks to the topic's owner. If the request body is too large for the owner, sends the tasks in halves. */
async function inFittingParts(
  tasks: readonly TaskInput[],
  send: (part: readonly TaskInput[]) => Promise<readonly EnqueueResult[]>,
): Promise<readonly EnqueueResult[]> {
  const results = await (tasks.length === 1 ? send(tasks) : send(tasks).catch(nullIf('body-too-large')));
  if (results !== null) return results;
  const [first, second] = halvesOf(tasks);
  const head = await inFittingParts(first, send);
  // If the store or topic is full, refuses the second half without sending it. The retry begins at the first refused
  // firing, so it would enqueue the second half again.
  const full = head.find((result) => 'code' in result && ['store-full', 'topic-full'].includes(result.code));
  return [...head, ...(full === undefined ? await inFittingParts(second, send) : second.map(() => full))];
}

/** Sets a timer for the next firing of each schedule. It runs in the background, so it does not delay a failover. */
export async function setScheduleTimers(engine: Engine): Promise<void> {
  for await (const page of pagesOf(engine.store, 'schedule', engine.env)) {
    const now = engine.env.now();
    for (const row of page) setTimer(engine, isAhead(row, now) ? { ...row, nextAt: now } : row);
    await engine.steps.turn();
    if (engine.scheduler.waiters.isStopped || !engine.owns('schedule', {})) return;
  }
}

const setTimer = ({ schedules }: Engine, { name, nextAt }: Pick<ScheduleRow, 'name' | 'nextAt'>): void => {
  if (nextAt !== null) schedules.set(name, nextAt);
};

/** Records why the due firings of a schedule were refused, and sets the timer for another try. */
async function postpone(engine: Engine, row: ScheduleRow, detail: string): Promise<void> {
  await engine.execute(() => {
    const same = unchanged(engine, row);
    if (same !== null && same.refusal !== detail)
      engine.state.put('schedule', same, changed(same, { refusal: detail }));
  });
  engine.schedules.set(row.name, engine.env.now() + RETRY_MS);
}

/** The state of a schedule after a change of its definition. A new pattern applies from now on, not to past times. */
function stateAfterChange(
  { env }: Engine,
  { topic, pattern, timeZone, paused }: ScheduleDefinition,
  row: ScheduleRow | null,
): Omit<ScheduleState, 'version'> {
  const now = env.now();
  const timetable = timetableOf(pattern, timeZone);
  if (row === null) {
    return {
      ...{ incarnation: env.ulid(now), createdAt: now, updatedAt: now },
      ...{ firedUpTo: now, nextAt: paused ? null : timetable.next(now), lastFiredFor: null, lastTasks: '' },
      ...{ fired: 0, missed: 0, refusal: null },
    };
  }
  const keepsTimes = row.pattern === pattern && row.timeZone === timeZone && !row.paused;
  const after = keepsTimes ? firesAfter(row, now) : Math.max(firesAfter(row, now), now);
  const firedUpTo = Math.max(row.firedUpTo, after);
  const nextAt = paused ? null : timetable.next(after);
  // Forgets the last runs if the schedule's topic changes, because a task id is valid only in its own topic.
  const lastTasks = row.topic === topic ? row.lastTasks : '';
  // A pause, or a new pattern or time zone, cancels the retry of refused firings. They then count as missed.
  const skipped = row.refusal === null || (keepsTimes && !paused) ? undefined : withDueFirings(row, now)?.due;
  const missed = row.missed + (skipped === undefined ? 0 : skipped.missed + skipped.times.length);
  const changes = { updatedAt: now, firedUpTo, nextAt, lastTasks, missed, refusal: null };
  return { ...stateOf(row), ...changes };
}

/** The task of a firing. Its metadata has the name of the schedule and the time of the firing. */
function taskOf(row: ScheduleRow, at: number): TaskInput {
  const own = firingMetadata(row.name, at);
  return {
    // `JsonText` passes the stored JSON on unparsed, because parsing could be slow (Q10).
    payload: typeof row.payload === 'string' ? (new JsonText(row.payload) as never) : row.payload,
    messageId: firingId(row, at),
    metadata: { ...metadataOf(row), ...own },
    ...(row.priority === null ? {} : { priority: row.priority }),
    ...(row.ttlMs === null ? {} : { ttlMs: row.ttlMs }),
    ...(row.maxAttempts === null ? {} : { maxAttempts: row.maxAttempts }),
  };
}

function infoOf({ env }: Engine, row: ScheduleRow): ScheduleInfo {
  const next = row.paused ? [] : nextFirings(row, Math.max(firesAfter(row, env.now()), env.now()));
  return { ...summaryOf(row), payload: decode(row.payload), metadata: metadataOf(row), next };
}

function nextFirings({ pattern, timeZone }: ScheduleDefinition, after: number): readonly number[] {
  const [timetable, times] = [timetableOf(pattern, timeZone), [] as number[]];
  while (times.length < NEXT) {
    const at = timetable.next(times.at(-1) ?? after);
    if (at === null) break;
    times.push(at);
  }
  return times;
}

function summaryOf(row: PageRow<'schedule'> & Partial<ScheduleRow>): ScheduleSummary {
  const {
    incarnation: _incarnation,
    version: _version,
    payload: _payload,
    metadata: _metadata,
    paused,
    lastTasks,
    ...summary
  } = row;
  return { ...summary, paused: paused === 1, lastRuns: parseRuns(lastTasks) };
}

const isSame = (row: ScheduleRow, definition: ScheduleDefinition): boolean =>
  isDeepStrictEqual({ ...row, ...definition }, { ...row });
