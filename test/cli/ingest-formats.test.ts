/** Combines the parts of times and intervals in all ways. PostgreSQL must read each accepted text as meant, or refuse it. */
import { expect, onTestFinished, test } from 'vitest';
import { formatsByOutput } from '../../src/cli/ingest/postgres-formats.ts';
import { noPostgres, startPostgres } from '../support/postgres.ts';

/** Texts, each with the seconds that it adds to the value. */
type Parts = readonly (readonly [text: string, seconds: number])[];

const HOUR = 3_600;
const DAY = 24 * HOUR;
const spellings = (seconds: number, ...texts: readonly string[]): Parts => texts.map((text) => [text, seconds]);
const combine = (...all: readonly Parts[]): Parts =>
  all.reduce((starts, ends) => starts.flatMap(([start, a]) => ends.map(([end, b]) => [start + end, a + b] as const)));

const SPACE = spellings(0, '', ' ');
const TIMES = combine(
  spellings(
    Date.UTC(2026, 2, 4) / 1_000,
    ...['2026-03-04', '2026/3/4', '2026.03.04', '20260304', '4 Mar 2026', '04-Mar-2026', '04/Mar/2026'],
    ...['Wed, 04 Mar 2026', 'Wednesday March 4, 2026', 'Mar 4 2026', 'Mar 4,2026'],
  ),
  spellings(0, 'T', ' ', ', ', ':'),
  [
    ...spellings(15 * HOUR + 240, '15:04', '150400', '3:04 PM', '3:04:00PM', '030400 pm'),
    ...spellings(240.5, '00:04:00.5', '000400.5', '12:04:00.5 AM', '12:04:00.5am'),
  ],
  SPACE,
  [
    ...spellings(0, '', 'Z', 'UTC', 'GMT', 'Etc/UTC', '-00:00'),
    ...spellings(5 * HOUR, '-5', '-05', '-0500', '-500', '-05:00', 'Etc/GMT+5', 'America/Port-au-Prince'),
    ...spellings(-5.5 * HOUR, '+0530', '+5:30', '+05:30:00', '+053000', 'Asia/Kolkata'),
  ],
);

const UNITS = { ' mons': 30 * DAY, w: 7 * DAY, ' days': DAY, h: HOUR, m: 60, min: 60, s: 1, ' sec': 1, ms: 0.001 };
const FIELDS = [
  ...Object.entries(UNITS).flatMap(([unit, seconds]) => [2, 1.5].map((n) => [n + unit, n * seconds] as const)),
  ...spellings(3_723.5, '01:02:03.5'),
].flatMap(([text, seconds]): Parts => [...spellings(seconds, text, `+${text}`), [`-${text}`, -seconds]]);

test.skipIf(noPostgres !== null).each([
  ['timestamptz', TIMES],
  ['interval', combine(FIELDS, SPACE, FIELDS)],
])(
  'PostgreSQL misreads no accepted %s',
  async (type, parts) => {
    const server = await startPostgres('fsync=off', 'timezone=UTC');
    const pool = server.pool();
    onTestFinished(() => pool.end().then(server.stop));
    await pool.query(`CREATE FUNCTION seconds(given text) RETURNS float8 LANGUAGE plpgsql AS $$
      BEGIN RETURN extract(epoch FROM given::${type}); EXCEPTION WHEN data_exception THEN RETURN NULL; END $$`);
    const { accepts } = formatsByOutput(false).get(`${type}_out`)!;
    const accepted = parts.filter(([text]) => accepts(text));
    const { rows } = await pool.query(
      'SELECT given, seconds(given) - meant AS error FROM unnest($1::text[], $2::float8[]) AS texts (given, meant)',
      [accepted.map(([text]) => text), accepted.map(([, seconds]) => seconds)],
    );
    expect(rows.filter(({ error }) => Math.abs(error) > 1e-6).slice(0, 20)).toEqual([]);
    expect(rows.filter(({ error }) => error !== null).length).toBeGreaterThan(1_000);
  },
  90_000,
);
