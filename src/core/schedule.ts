import { FIRINGS_AT_ONCE, MISSED_COUNTED } from './bounds.ts';
import type { Payload } from './json.ts';

/** The definition of a schedule. Each run of a schedule is called a firing, and enqueues one task. */
export interface ScheduleDefinition {
  readonly topic: string;
  /** A cron pattern of five fields, or of six with seconds first. */
  readonly pattern: string;
  /** The time zone of the pattern, as an IANA name. */
  readonly timeZone: string;
  readonly payload: Payload;
  /** A JSON object of strings. */
  readonly metadata: string | null;
  /** Null: the default of the topic. */
  readonly priority: number | null;
  readonly ttlMs: number | null;
  readonly maxAttempts: number | null;
  /** How late the schedule may enqueue a firing, in milliseconds. See `dueFirings` for older ones. */
  readonly catchUpMs: number;
  /** 1 if the schedule is paused, otherwise 0. A resumed schedule does not catch up on the skipped firings. */
  readonly paused: number;
}

/** A schedule as the API shows it. */
interface ShownSchedule<P> {
  readonly topic: string;
  readonly pattern: string;
  readonly timeZone: string;
  readonly payload: P;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: number | null;
  readonly ttlMs: number | null;
  readonly maxAttempts: number | null;
  readonly catchUpMs: number;
  readonly updatedAt: number;
}

/**
 * Converts a schedule, as the API returns it, into the input that sets it again. The server refuses that input if
 * another call has changed the schedule meanwhile.
 */
export function scheduleInputOf<P>(schedule: ShownSchedule<P>) {
  const { topic, pattern, timeZone, payload, metadata, catchUpMs, priority, ttlMs, maxAttempts } = schedule;
  const limits = Object.entries({ priority, ttlMs, maxAttempts }).filter(([, value]) => value !== null);
  const ifUpdatedAt = schedule.updatedAt;
  return { topic, pattern, timeZone, payload, metadata, catchUpMs, ifUpdatedAt, ...Object.fromEntries(limits) };
}

/** The progress of a schedule. */
export interface ScheduleState {
  /** A ULID that distinguishes this schedule from a deleted schedule of the same name. */
  readonly incarnation: string;
  /** The row version for optimistic locking. A write succeeds only if `incarnation` and `version` are unchanged. */
  readonly version: number;
  readonly createdAt: number;
  /** When the definition last changed. */
  readonly updatedAt: number;
  /** All firings up to this time were enqueued or skipped. */
  readonly firedUpTo: number;
  /**
   * The next firing after `firedUpTo`, computed when the row was stored. Null: the schedule is paused, or never fires
   * again.
   */
  readonly nextAt: number | null;
  /** The scheduled time of the last enqueued firing. */
  readonly lastFiredFor: number | null;
  /** The last firings, as `formatRuns` writes them. */
  readonly lastTasks: string;
  /** The number of enqueued firings. */
  readonly fired: number;
  /** The number of skipped firings. */
  readonly missed: number;
  /** Why the topic refused the last firing. Null: the topic accepted it. */
  readonly refusal: string | null;
}

export interface ScheduleRow extends ScheduleDefinition, ScheduleState {
  readonly name: string;
}

/** The states in which the task of a firing can end. */
export const RUN_OUTCOMES = ['done', 'dead', 'expired', 'cancelled'] as const;

/** A firing that has enqueued a task. */
export interface Run {
  /** The id of the task. */
  readonly task: string;
  /** How the task has ended. Null: no end is recorded yet. */
  readonly outcome: (typeof RUN_OUTCOMES)[number] | null;
}

/** Writes runs as `ID=OUTCOME` or `ID`, the oldest first, with spaces between them. */
export const formatRuns = (runs: readonly Run[]): string =>
  runs.map(({ task, outcome }) => (outcome === null ? task : `${task}=${outcome}`)).join(' ');

export const parseRuns = (text: string): Run[] =>
  (text.match(/\S+/g) ?? []).map((run) => {
    const [task, outcome = null] = run.split('=');
    return { task, outcome } as Run;
  });

/** Only the state of a row, without its definition. */
export const stateOf = (row: ScheduleState): ScheduleState => ({
  incarnation: row.incarnation,
  version: row.version,
  createdAt: row.createdAt,
  updatedAt: row.updatedAt,
  firedUpTo: row.firedUpTo,
  nextAt: row.nextAt,
  lastFiredFor: row.lastFiredFor,
  lastTasks: row.lastTasks,
  fired: row.fired,
  missed: row.missed,
  refusal: row.refusal,
});

/** The times at which a pattern fires, in milliseconds since 1970. */
export interface Timetable {
  /** The first time after `after`. Null: there is none. */
  next(after: number): number | null;
  /** The last time before `before`. Null: there is none. */
  previous(before: number): number | null;
}

/** The firings of a schedule that are due. */
export interface DueFirings {
  /** Firings to enqueue now, in this order. */
  readonly times: readonly number[];
  /** The number of skipped firings. Counting stops at MISSED_COUNTED. */
  readonly missed: number;
  /** The firing after the last of `times`. It may be due as well. */
  readonly nextAt: number | null;
}

/**
 * Selects the due firings that are at most `catchUpMs` late. If there are none, selects the latest missed firing.
 * @param limit the most firings to select
 */
export function dueFirings(
  { firedUpTo, catchUpMs }: Pick<ScheduleRow, 'firedUpTo' | 'catchUpMs'>,
  timetable: Timetable,
  now: number,
  limit = FIRINGS_AT_ONCE,
): DueFirings {
  const since = now - catchUpMs;
  let at = timetable.next(firedUpTo);
  let last: number | null = null;
  let missed = 0;
  while (at !== null && at < since) {
    if (missed === MISSED_COUNTED) {
      last = timetable.previous(since);
      at = timetable.next(since - 1);
      break;
    }
    missed++;
    last = at;
    at = timetable.next(at);
  }
  const times: number[] = [];
  const most = Math.min(limit, FIRINGS_AT_ONCE);
  for (; at !== null && at <= now && times.length < most; at = timetable.next(at)) times.push(at);
  if (times.length > 0 || last === null) return { times, missed, nextAt: at };
  return { times: [last], missed: missed - 1, nextAt: at };
}

/** The assumed maximum clock skew between two servers. */
const CLOCKS_DIFFER_MS = 60_000;

/** Whether `firedUpTo` is over `CLOCKS_DIFFER_MS` in the future, as after a fast clock is set back. */
export const isAhead = ({ firedUpTo }: Pick<ScheduleState, 'firedUpTo'>, now: number): boolean =>
  firedUpTo > now + CLOCKS_DIFFER_MS;

/**
 * Returns the time after which to look for a schedule's next firing. Usually that is `firedUpTo`.
 *
 * If `firedUpTo` is far in the future, the search starts at `now` instead. The clock may have been fast at the last
 * firing, and the schedule must not stall until `firedUpTo`.
 *
 * The row still keeps `firedUpTo` until the next firing, because the current clock may be the wrong one. If it is
 * corrected before that firing, no firing is repeated.
 */
export function firesAfter(row: Pick<ScheduleState, 'firedUpTo' | 'nextAt'>, now: number): number {
  const { firedUpTo, nextAt } = row;
  if (nextAt !== null && nextAt < firedUpTo && now < firedUpTo) return Math.min(now, nextAt - 1);
  return isAhead(row, now) ? now : firedUpTo;
}

/**
 * Metadata that the queue adds to each task of a schedule: the schedule's name, and the time of the firing (ISO 8601).
 */
export const firingMetadata = (name: string, at: number): Readonly<Record<string, string>> => ({
  'ebbmark-schedule': name,
  'ebbmark-fired-for': new Date(at).toISOString(),
});

/** The message id of a firing. It is the same on every server and for every retry, so each firing creates one task. */
export const firingId = ({ name, incarnation }: Pick<ScheduleRow, 'name' | 'incarnation'>, at: number): string =>
  `${FIRING}${name}:${incarnation}:${at}`;

const FIRING = 'schedule:';
const FIRING_ID = /:[0-9A-HJKMNP-TV-Z]{26}:\d+$/;

/** Whether a message id belongs to a firing. */
export const isFiringId = (messageId: string): boolean => messageId.startsWith(FIRING) && FIRING_ID.test(messageId);
