/** Timetables around changes of the UTC offset. `test/queue/schedules.test.ts` has the cases that users read about. */
import { Cron } from 'croner';
import { expect, it, onTestFinished, vi } from 'vitest';
import { timetableOf } from '../../src/api/cron.ts';

it('searches only once for the next time of a rare pattern', () => {
  const { next } = timetableOf('0 2 29 2 +1', 'Europe/Berlin');
  const first = next(Date.parse('2027-01-01'))!;
  const search = vi.spyOn(Cron.prototype, 'nextRun');
  onTestFinished(() => search.mockRestore());
  expect([next(first - 1), search.mock.calls.length]).toEqual([first, 0]);
  expect(next(first)).toBeGreaterThan(first);
});

it.each([
  ['Europe/Berlin', '2027-03-28T01:00Z'],
  ['Europe/Berlin', '2027-10-31T01:00Z'],
  ['America/New_York', '2027-03-14T07:00Z'],
  ['America/New_York', '2027-11-07T06:00Z'],
  ['Australia/Lord_Howe', '2027-04-03T15:00Z'],
  ['Australia/Lord_Howe', '2027-10-02T15:30Z'],
])('agrees with the cron library in %s around %s', (timezone, change) => {
  for (const pattern of [
    '*/20 * * * *',
    '*/30 1,2 * * *',
    '7 */30 2 * * SUN',
    '*/30 2 * 3,4,10,11 0#L',
    '0 */5 1 * *',
    '30 2 * * *',
    '0,30 1-3 * * *',
    '15 2 * * SUN',
    '0 0 1 1 *',
  ]) {
    const library = new Cron(pattern, { timezone, mode: '5-or-6-parts', fixedTimeRule: 'no-wildcard', paused: true });
    const { next, previous } = timetableOf(pattern, timezone);
    for (const minutes of [-3000, -1440, -61, -30, -0.01, 0, 0.01, 20, 45, 60, 1440, 3000]) {
      const at = new Date(Date.parse(change) + minutes * 60_000);
      const expected = [library.nextRun(at)?.getTime(), library.previousRuns(1, at)[0]?.getTime()];
      expect([next(at.getTime()), previous(at.getTime())], `${pattern} at ${at.toISOString()}`).toEqual(expected);
    }
  }
});

// A search that tries each second of the gap needs minutes for this loop.
it('crosses a daylight saving gap in one step (Q10)', () => {
  const gap = Date.parse('2027-03-28T01:00Z');
  const { next, previous } = timetableOf('* * * * * *', 'Europe/Berlin');
  for (let ms = 1; ms <= 1_000; ms++) expect([next(gap - ms), previous(gap)]).toEqual([gap, gap - 1_000]);
});

it('crosses a repeated hour in one step, also with a fixed time for each second (Q10)', () => {
  const [repeated, after] = [Date.parse('2027-10-31T01:00Z'), Date.parse('2027-10-31T02:00Z')];
  const { next, previous } = timetableOf('0-59 0-59 0-23 * * *', 'Europe/Berlin');
  for (let ms = 1_000; ms > 0; ms--) expect([next(repeated - ms), previous(after)]).toEqual([after, repeated - 1_000]);
});

it('a cached timetable does not make a time zone with a field of the pattern valid', () => {
  timetableOf('* * * * * *', 'UTC');
  expect(() => timetableOf('* * * * *', 'UTC *')).toThrow('IANA name');
});

it('a cached timetable does not make a list valid', () => {
  timetableOf('* * * * *', 'UTC');
  expect(() => timetableOf(['* * * * *'], 'UTC')).toThrow('not a string');
  expect(() => timetableOf('* * * * *', ['UTC'])).toThrow('IANA name');
});
