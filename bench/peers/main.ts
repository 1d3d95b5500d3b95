/**
 * `npm run bench:peers`: measures BullMQ, pg-boss, graphile-worker and Ebbmark, alternating between them in each round.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { startPostgres } from '../../test/support/postgres.ts';
import { Child } from '../processes/child.ts';
import type { ServerReport, ServerRequest } from '../processes/server.ts';
import { formatNumber } from '../support/report.ts';
import { median, ratioOf } from '../support/rounds.ts';
import { LOADS } from './loads.ts';
import type { MeasureRequest, Servers } from './measure.ts';

const PEERS = ['bullmq', 'bullmq-always', 'pg-boss', 'graphile-worker'];
const QUEUES = [...PEERS, 'ebbmark', 'ebbmark-http'];

const { queues, rounds, syncDelayMs, quick } = new Command('npm run bench:peers --')
  .description('Measures other queues beside Ebbmark, and prints the medians. It starts its own Redis and PostgreSQL.')
  .addOption(new Option('--queues <names...>', 'only these').choices(QUEUES).default(QUEUES, 'all'))
  .addOption(new Option('--rounds <n>', 'each takes four minutes').choices(['1', '3', '5', '7', '9']).default('3'))
  .addOption(
    new Option('--sync-delay-ms <n>', 'add this to each sync, as on a cloud disk').choices(['1', '2', '5', '10']),
  )
  .option('--quick', 'a fifth of the tasks, for a first look')
  .parse()
  .opts<{ queues: string[]; rounds: string; syncDelayMs?: string; quick?: true }>();

/** Starts Redis with an append-only file. Each contender sets the sync policy. Returns a function that stops Redis. */
async function startRedis({ folder, redis }: Servers): Promise<() => Promise<unknown>> {
  const flags = ['--port', '0', '--unixsocket', redis, '--dir', folder, '--save', '', '--appendonly', 'yes'];
  const server = spawn('redis-server', flags, { stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(server, 'exit');
  await new Promise<void>((resolve, reject) => {
    server.stdout.on('data', (text) => /ready to accept/i.test(text) && resolve());
    ended.then(() => reject(new Error('failed to start redis-server')), reject);
  });
  return () => {
    server.kill();
    return ended;
  };
}

async function measure(queue: string, load: string, servers: Servers): Promise<readonly number[]> {
  const child = new Child<MeasureRequest, readonly number[]>('../peers/measure.ts');
  const server = queue === 'ebbmark-http' ? new Child<ServerRequest, ServerReport>('./server.ts') : null;
  try {
    const opened = await server?.ask({ kind: 'open', store: `sqlite:${join(servers.folder, `${Date.now()}.db`)}` });
    return await child.ask({ queue, load, scale: quick ? 0.2 : 1, servers: { ...servers, ebbmark: opened?.origin } });
  } finally {
    await Promise.all([child.stop(), server?.stop()]);
  }
}

const line = (first: string, cells: readonly string[]): string =>
  first.padEnd(42) + cells.map((cell) => cell.padStart(17)).join('');

/**
 * Divides the result of Ebbmark's HTTP server by the best result among `peers` in each round, and formats the median.
 */
function ratioTo(peers: readonly string[], figures: ReadonlyMap<string, readonly number[]>, unit: string): string {
  const [own, others] = [
    figures.get('ebbmark-http'),
    peers.flatMap((peer) => (figures.has(peer) ? [figures.get(peer)!] : [])),
  ];
  if (own === undefined || others.length === 0) return '–';
  const best = own.map((_, round) => (unit === 'ms' ? Math.min : Math.max)(...others.map((values) => values[round]!)));
  return ratioOf(own, best).toFixed(2);
}

async function compare(servers: Servers): Promise<void> {
  console.log(line('', [...queues, 'http ÷ best peer', 'http ÷ always']));
  for (const [load, { unit, figures: names = [''] }] of Object.entries(LOADS)) {
    const rows = names.map(() => new Map(queues.map((queue): [string, number[]] => [queue, []])));
    for (let round = 1; round <= Number(rounds); round++) {
      for (const queue of queues) {
        if (process.stderr.isTTY) process.stderr.write(`\x1b[Kround ${round} of ${rounds}: ${queue}\r`);
        for (const [index, value] of (await measure(queue, load, servers)).entries())
          rows[index]!.get(queue)!.push(value);
      }
    }
    for (const [index, figures] of rows.entries()) {
      const ratios = [PEERS, ['bullmq-always']].map((peers) => ratioTo(peers, figures, unit));
      const title = [load, names[index], `(${unit})`].filter(Boolean).join(' ');
      console.log(line(title, [...[...figures.values()].map(median).map(formatNumber), ...ratios]));
    }
  }
}

/** Delays each disk sync of all processes that start from now on. It needs Linux and a C compiler. */
function slowDownSyncs(folder: string): void {
  const library = join(folder, 'slow-sync.so');
  const source = join(import.meta.dirname, 'slow-sync.c');
  execFileSync('cc', ['-shared', '-fPIC', `-DDELAY_US=${Number(syncDelayMs) * 1_000}`, '-o', library, source, '-ldl']);
  // Makes the library readable for PostgreSQL, which may run as another user.
  chmodSync(folder, 0o755);
  process.env.LD_PRELOAD = library;
}

const folder = mkdtempSync(join(tmpdir(), 'ebbmark-peers-'));
if (syncDelayMs !== undefined) slowDownSyncs(folder);
const postgres = await startPostgres('shared_buffers=512MB');
try {
  const servers = { folder, postgres: postgres.connection, redis: join(folder, 'redis.sock') };
  const stopRedis = await startRedis(servers);
  await compare(servers).finally(stopRedis);
} finally {
  await postgres.stop();
  rmSync(folder, { recursive: true });
}
