/**
 * Converts a timetable of local times into real times in a time zone. It finds each change of the zone's UTC offset by
 * binary search.
 */
import { invalid } from '../core/errors.ts';
import type { Timetable } from '../core/schedule.ts';

const SECOND_MS = 1_000;
/** The step of the search for offset changes. No zone changes its UTC offset twice within a day. */
const DAY_MS = 86_400_000;

/** A cache of formatters, by canonical zone name. The number of time zones bounds its size. */
const formats = new Map<string, Intl.DateTimeFormat>();

/**
 * Validates a time zone. Refuses offsets such as `+02:00`, because only some versions of Node accept them.
 * @returns the canonical name of the zone
 * @throws QueueError `invalid-input`
 */
export function checkTimeZone(timeZone: unknown): string {
  if (typeof timeZone === 'string' && /^[A-Za-z]/.test(timeZone)) {
    try {
      const format = formats.get(timeZone) ?? new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' });
      const name = format.resolvedOptions().timeZone;
      formats.set(name, format);
      return name;
    } catch {
      // Intl does not know the zone.
    }
  }
  throw invalid('/timeZone', timeZone, 'the IANA name of a time zone', '"Europe/Berlin"');
}

/**
 * Returns a timetable that interprets the times of `local` as wall-clock times in `timeZone`. At a daylight saving
 * change, a skipped time never fires, and a repeated time fires twice.
 * @param local a timetable of local times in whole seconds, written as if they were UTC
 * @param timeZone a name from `checkTimeZone`
 * @param horizonMs how far one search goes
 */
export function inTimeZone(local: Timetable, timeZone: string, horizonMs: number): Timetable {
  const format = formats.get(timeZone)!;

  const search = (start: number, direction: 1 | -1): number | null => {
    for (let from = start; Math.abs(from - start) < horizonMs;) {
      const offset = offsetAt(format, from);
      const match = direction === 1 ? local.next(from + offset - SECOND_MS) : local.previous(from + offset + SECOND_MS);
      if (match === null) return null;
      const candidate = match - offset;
      const isNear = Math.abs(candidate - from) <= DAY_MS;
      const probe = isNear ? candidate : from + direction * DAY_MS;
      if (offsetAt(format, probe) !== offset) from = offsetChange(format, from, probe);
      else if (isNear) return candidate;
      else from = candidate - direction * DAY_MS;
    }
    return null;
  };

  return {
    next: (after) => search(secondAfter(after), 1),
    previous: (before) => search(secondBefore(before), -1),
  };
}

/**
 * Like `inTimeZone`, but each time fires once: when the wall clock first reaches or passes it. So a skipped time fires
 * right after the gap, and a repeated time only the first time.
 */
export function onceInTimeZone(local: Timetable, timeZone: string): Timetable {
  const format = formats.get(timeZone)!;

  /**
   * Returns the latest local time that the zone's clock has shown up to the instant `at`. After the clock is set back,
   * the result stays at the last second before the change, until the clock catches up.
   */
  const latestAt = (at: number): number => {
    const [earlier, offset] = [offsetAt(format, at - DAY_MS), offsetAt(format, at)];
    if (earlier <= offset) return at + offset;
    return Math.max(at + offset, offsetChange(format, at - DAY_MS, at) - SECOND_MS + earlier);
  };

  const firstReaching = (time: number | null): number | null => {
    if (time === null) return null;
    const [earlier, later] = [offsetAt(format, time - DAY_MS), offsetAt(format, time + DAY_MS)];
    const offset = [earlier, later].find((one) => offsetAt(format, time - one) === one);
    return offset === undefined ? offsetChange(format, time - later, time - earlier) : time - offset;
  };

  return {
    next: (after) => firstReaching(local.next(latestAt(secondAfter(after) - SECOND_MS))),
    previous: (before) => firstReaching(local.previous(latestAt(secondBefore(before)) + SECOND_MS)),
  };
}

const secondAfter = (at: number): number => (Math.floor(at / SECOND_MS) + 1) * SECOND_MS;
const secondBefore = (at: number): number => (Math.ceil(at / SECOND_MS) - 1) * SECOND_MS;

/** The UTC offset of a zone at a time, in milliseconds. */
function offsetAt(format: Intl.DateTimeFormat, at: number): number {
  const [, sign, hours = 0, minutes = 0, seconds = 0] = /GMT(\D)(\d+):(\d+)(?::(\d+))?/.exec(format.format(at)) ?? [];
  return (sign === '+' ? 1 : -1) * (3600 * Number(hours) + 60 * Number(minutes) + Number(seconds)) * SECOND_MS;
}

/** Finds the first second between `from` and `to` whose UTC offset differs from the offset at `from`. */
function offsetChange(format: Intl.DateTimeFormat, from: number, to: number): number {
  const offset = offsetAt(format, from);
  let [same, changed] = [from, to];
  while (Math.abs(changed - same) > SECOND_MS) {
    const middle = same + Math.trunc((changed - same) / 2 / SECOND_MS) * SECOND_MS;
    if (offsetAt(format, middle) === offset) same = middle;
    else changed = middle;
  }
  return changed;
}
