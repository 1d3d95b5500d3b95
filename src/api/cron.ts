/** Turns a cron pattern and a time zone into a timetable. */
import { Cron, CronPattern } from 'croner';
import { LRUCache } from 'lru-cache';
import { SCHEDULE_PATTERN_CHARACTERS } from '../core/bounds.ts';
import { invalid } from '../core/errors.ts';
import { checkTopic } from '../core/names.ts';
import type { ScheduleRow, Timetable } from '../core/schedule.ts';
import { checkTimeZone, inTimeZone, onceInTimeZone } from './time-zones.ts';

/** How far to search for a firing. Any date, even February 29, recurs on the same weekday within 40 years. */
const HORIZON_YEARS = 40;
const HORIZON_MS = HORIZON_YEARS * 366 * 86_400_000;
const CACHED_SEARCHES = 8;
const OPTIONS = { mode: '5-or-6-parts', fixedTimeRule: 'no-wildcard', paused: true } as const;

/** A cache of timetables, by time zone and pattern. It is small, because the parser keeps 10,000 numbers for each. */
const timetables = new LRUCache<string, Timetable>({ max: 256 });

/**
 * Returns the times at which a cron pattern fires in a time zone. At a daylight saving change, a fixed time such as
 * 2:30 fires once:
 *
 * - If the clock skips the time, the schedule fires right after the gap.
 * - If the time comes twice, the schedule fires the first time.
 *
 * A pattern with a wildcard or a step in its seconds, minutes or hours fires whenever the local clock matches it.
 *
 * @throws QueueError `invalid-input` if the pattern or the time zone is invalid, or the pattern never fires
 */
export function timetableOf(pattern: unknown, timeZone: unknown): Timetable {
  if (typeof pattern !== 'string') throw notAPattern(pattern, 'it is not a string');
  const key = JSON.stringify([typeof timeZone === 'string' ? timeZone : checkTimeZone(timeZone), pattern]);
  let timetable = timetables.get(key);
  if (timetable === undefined) {
    timetable = parse(pattern, checkTimeZone(timeZone));
    timetables.set(key, timetable);
  }
  return timetable;
}

/** Says why a stored schedule cannot run. Returns null if it has a payload, and a valid topic, pattern and time zone. */
export function scheduleFault({ topic, payload, pattern, timeZone }: ScheduleRow): string | null {
  try {
    checkTopic(topic);
    timetableOf(pattern, timeZone);
    return payload === null ? 'its payload is missing' : null;
  } catch (error) {
    return (error as Error).message;
  }
}

function parse(pattern: string, timezone: string): Timetable {
  if (pattern.length > SCHEDULE_PATTERN_CHARACTERS) {
    throw notAPattern(pattern, `it has more than ${SCHEDULE_PATTERN_CHARACTERS} characters`);
  }
  let local: Cron;
  try {
    local = new Cron(pattern, { ...OPTIONS, utcOffset: 0 });
  } catch (error) {
    throw notAPattern(pattern, (error as Error).message.replace(/^CronPattern: /, ''));
  }
  // Refuses a date, which the library would accept as a one-time pattern.
  if (local.getOnce() !== null) throw notAPattern(pattern, 'it is a date');
  // Avoids croner's time zone support. It tries each second of a skipped or repeated hour, which took 335 ms.
  const timetable = new CronPattern(pattern, undefined, OPTIONS).isFixedTime
    ? onceInTimeZone(timetableFrom(local), timezone)
    : inTimeZone(timetableFrom(local), timezone, HORIZON_MS);
  if (hasMatchingDay(pattern) && timetable.next(Date.now()) !== null) return cachingNext(timetable);
  throw notAPattern(pattern, `there is no such day within ${HORIZON_YEARS} years`);
}

/**
 * Caches the latest results of `next`. Each read of a schedule calls `next` several times, and a search for a rare day
 * takes milliseconds.
 */
function cachingNext({ next, previous }: Timetable): Timetable {
  const searches: { readonly after: number; readonly found: number | null }[] = [];
  return {
    previous,
    next(after) {
      const known = searches.find((one) => one.after === after || (one.after < after && after < (one.found ?? after)));
      if (known !== undefined) return known.found;
      const found = next(after);
      if (searches.push({ after, found }) > CACHED_SEARCHES) searches.shift();
      return found;
    },
  };
}

const timetableFrom = (cron: Cron): Timetable => ({
  next: (after) => cron.nextRun(new Date(after))?.getTime() ?? null,
  previous: (before) => cron.previousRuns(1, new Date(before))[0]?.getTime() ?? null,
});

/**
 * Whether a valid pattern matches any day within `HORIZON_YEARS`. It gives the cron library a range of years, because
 * the library would otherwise search 400 years.
 */
function hasMatchingDay(pattern: string): boolean {
  const fields = pattern.trim().split(/\s+/);
  const isNickname = fields.length === 1;
  if (isNickname) return true;
  const year = new Date().getUTCFullYear();
  const midnights = `0 0 0 ${fields.slice(-3).join(' ')} ${year - 1}-${year + HORIZON_YEARS}`;
  return new Cron(midnights, { ...OPTIONS, mode: '7-part', utcOffset: 0 }).nextRun() !== null;
}

const notAPattern = (pattern: unknown, why: string) =>
  invalid(
    '/pattern',
    pattern,
    `a cron pattern of five fields (minute, hour, day, month, weekday), or six with seconds first (${why})`,
    '"30 8 * * MON-FRI"',
  );
