/** Checks that `npm run bench` runs and prints consistent output. It does not check speed. */
import { execFile } from 'node:child_process';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, expect, test } from 'vitest';
import { WINDOW_COLUMNS } from '../../bench/support/windows.ts';

const run = promisify(execFile);
const root = resolve(import.meta.dirname, '../..');

/** Rejects if the benchmark exits with an error. */
const bench = (args: string) =>
  run(process.execPath, ['--import', 'tsx', 'bench/main.ts', ...args.split(' ')], { cwd: root });

beforeAll(() => run('npm', ['run', '--silent', 'prebench'], { cwd: root }));

test('a soak shows a killed server in its error columns, and loses no task', async () => {
  // With more workers than publishers, a lease call is always in flight when the server dies.
  const { stdout, stderr } = await bench('--scenario soak --csv --disturb --seconds 4 --window 1 --workers 16');
  const [head, ...lines] = stdout.trimEnd().split('\n');
  expect(head).toBe(WINDOW_COLUMNS);
  const windows = lines.map((line) => {
    const [time, second, rate, p50, p99, errors, ...kinds] = line.split(',');
    expect(kinds).toHaveLength(7);
    const [lost, unavailable, busy, timeouts, other, pull] = kinds.map(Number);
    expect(Number(errors), line).toBe(lost! + unavailable! + busy! + timeouts! + other!);
    expect(new Date(time!).toISOString()).toBe(time);
    expect(Number(p99)).toBeGreaterThanOrEqual(Number(p50));
    return { second: Number(second), rate: Number(rate), errors: Number(errors), lost: lost!, pull: pull! };
  });
  expect(windows.map(({ second }) => second)).toEqual([0, 1, 2, 3]);
  // The first window ends before the kill.
  expect(windows[0]).toMatchObject({ errors: 0, pull: 0 });
  expect(windows[0]!.rate).toBeGreaterThan(0);
  expect(Math.max(...windows.map(({ lost }) => lost))).toBeGreaterThan(0);
  expect(Math.max(...windows.map(({ pull }) => pull))).toBeGreaterThan(0);
  const [, published, answered] = /soak: (\d+) published, (\d+) answered, 0 not settled/.exec(stderr) ?? [];
  expect(Number(published)).toBeGreaterThan(0);
  expect(answered).toBe(published);
});

test('a soak keeps to --rate', async () => {
  const { stdout, stderr } = await bench('--scenario soak --json --rate 50 --seconds 2 --window 1');
  const { rows } = JSON.parse(stdout) as {
    rows: readonly { metric: string; value: number; reached: boolean | null }[];
  };
  const figureOf = (metric: string) => rows.find((row) => row.metric === metric)?.value;
  expect(figureOf('publish to result, p50')).toBeGreaterThan(0);
  expect(figureOf('published, and no result in the end')).toBe(0);
  expect(figureOf('not settled in the end')).toBe(0);
  // Four seconds at 50 a second, including the warm-up. Without the rate limit, over 1,000 tasks are published.
  const published = Number(/soak: (\d+) published/.exec(stderr)?.[1]);
  expect(published).toBeGreaterThan(100);
  expect(published).toBeLessThan(400);
});

// Scenarios import the build by file name, which the compiler cannot check.
test.each(['cpu', 'http', 'large-payloads', 'scale'])('the scenario %s runs', async (scenario) => {
  const { stdout } = await bench(`--scenario ${scenario} --json --quick --rounds 1`);
  const { rows } = JSON.parse(stdout) as { rows: readonly { scenario: string; value: number }[] };
  expect(rows.length).toBeGreaterThan(0);
  for (const row of rows) expect(row).toMatchObject({ scenario, value: expect.any(Number) });
});
