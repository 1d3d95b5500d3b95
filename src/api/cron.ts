import { Cron } from 'croner';
import { LRUCache } from 'lru-cache';
import { SCHEDULE_PATTERN_CHARACTERS } from '../core/bounds.ts';
import { invalid } from '../core/errors.ts';
import type { Timetable } from '../core/schedule.ts';

/** A date falls on the same weekday again within 40 years, even February 29. */
const HORIZON_YEARS = 40;

/** Parsed patterns. Schedules with the same pattern share one. */
const timetables = new LRUCache<string, Timetable>({ max: 1_000 });

/**
 * The times at which a cron pattern fires in a time zone. Changes of summer time matter only for fixed times, such as 2:30:
 *
 * - If the clock skips the time, the schedule fires right after the gap.
 * - If the time comes twice, the schedule fires the first time.
 *
 * Patterns with a wildcard or a step in seconds, minutes or hours go on: every half hour stays every half hour.
 *
 * @throws QueueError `invalid-input` if the pattern or the time zone is invalid, or the pattern never fires
 */
export function timetableOf(pattern: unknown, timeZone: unknown): Timetable {
  const key = `${timeZone} ${pattern}`;
  let timetable = timetables.get(key);
  if (timetable === undefined) {
    timetable = parse(pattern, checkTimeZone(timeZone));
    timetables.set(key, timetable);
  }
  return timetable;
}

function parse(pattern: unknown, timezone: string): Timetable {
  if (typeof pattern !== 'string') throw notAPattern(pattern, 'it is not a string');
  if (pattern.length > SCHEDULE_PATTERN_CHARACTERS) {
    throw notAPattern(pattern, `it has more than ${SCHEDULE_PATTERN_CHARACTERS} characters`);
  }
  let cron: Cron;
  try {
    cron = new Cron(pattern, { timezone, mode: '5-or-6-parts', fixedTimeRule: 'no-wildcard', paused: true });
  } catch (error) {
    throw notAPattern(pattern, (error as Error).message.replace(/^CronPattern: /, ''));
  }
  // The parser also accepts a date.
  if (cron.getOnce() !== null) throw notAPattern(pattern, 'it is a date');
  if (!firesSoon(pattern, timezone)) throw notAPattern(pattern, `there is no such day within ${HORIZON_YEARS} years`);
  return {
    next: (after) => cron.nextRun(new Date(after))?.getTime() ?? null,
    previous: (before) => cron.previousRuns(1, new Date(before))[0]?.getTime() ?? null,
  };
}

/**
 * Whether a valid pattern fires within the horizon. The library alone would search up to the year 3000, and try each second
 * that summer time skips. So this tries one second of each minute, in few years.
 */
function firesSoon(pattern: string, timezone: string): boolean {
  const fields = pattern.trim().split(/\s+/);
  // A nickname, such as `@daily`.
  if (fields.length === 1) return true;
  const second = fields.length === 6 && /[*/?]/.test(fields[0]!) ? '*/60' : '0';
  const year = new Date().getUTCFullYear();
  const probe = [second, ...fields.slice(-5), `${year - 1}-${year + HORIZON_YEARS}`].join(' ');
  return new Cron(probe, { timezone, mode: '7-part', fixedTimeRule: 'no-wildcard', paused: true }).nextRun() !== null;
}

const notAPattern = (pattern: unknown, why: string) =>
  invalid(
    '/pattern',
    pattern,
    `a cron pattern of five fields (minute, hour, day, month, weekday), or six with seconds first (${why})`,
    '"30 8 * * MON-FRI"',
  );

/** Refuses offsets such as `+02:00`, because only some versions of Node accept them as time zones. */
function checkTimeZone(timeZone: unknown): string {
  if (typeof timeZone === 'string' && /^[A-Za-z]/.test(timeZone)) {
    try {
      new Intl.DateTimeFormat('en', { timeZone });
      return timeZone;
    } catch {
      // The error follows below.
    }
  }
  throw invalid('/timeZone', timeZone, 'the IANA name of a time zone', '"Europe/Berlin"');
}
