/**
 * Runs slow test files one after the other until the time is over, which CI has little of. Each hour begins with other
 * files, so that all of them have their turn.
 *
 *   tsx test/slow/some.ts MINUTES
 */
import { spawnSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { CLUSTER } from '../../vitest.config.ts';
import { add, countsOf, sentence } from '../suites.ts';

const HOUR_MS = 3_600_000;
/** About as many as there is time for. */
const FILES_PER_RUN = 7;
/** A file that takes longer has failed. */
const FILE_MS = 6 * 60_000;
/** This one goes all the way, from a browser through two servers to Cassandra. */
const ALWAYS = 'test/slow/cassandra/dashboard.test.ts';

const root = resolve(import.meta.dirname, '../..');
const files = readdirSync(join(root, 'test/slow'), { recursive: true, encoding: 'utf8' })
  .map((file) => `test/slow/${file}`)
  .filter((file) => file.endsWith('.test.ts') && !CLUSTER.includes(file))
  .sort();
const first = (Math.floor(Date.now() / HOUR_MS) * FILES_PER_RUN) % files.length;
const endsAt = performance.now() + Number(process.argv[2]) * 60_000;

const total = { passed: 0, failed: 0, skipped: 0 };
let ran = 0;
for (const file of new Set([ALWAYS, ...files.slice(first), ...files.slice(0, first)])) {
  if (performance.now() > endsAt) break;
  const { status: code, stdout: output } = spawnSync('vitest', ['run', '--project', 'slow', file], {
    cwd: root,
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
    maxBuffer: Number.POSITIVE_INFINITY,
    timeout: FILE_MS,
  });
  console.log(output);
  add(total, countsOf({ code, output }));
  ran++;
}
console.log(`${ran} of ${files.length} files ran.\n${sentence(total)}`);
if (total.failed > 0) process.exitCode = 1;
