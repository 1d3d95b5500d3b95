/** `npm run bench:peers`: measures BullMQ, pg-boss and graphile-worker beside Ebbmark, in turns. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { startPostgres } from '../../test/support/postgres.ts';
import { Child } from '../processes/child.ts';
import type { ServerReport, ServerRequest } from '../processes/server.ts';
import { formatNumber } from '../support/report.ts';
import { median } from '../support/rounds.ts';
import { LOADS } from './loads.ts';
import type { MeasureRequest, Servers } from './measure.ts';

const QUEUES = ['bullmq', 'bullmq-always', 'pg-boss', 'graphile-worker', 'ebbmark', 'ebbmark-http'];

const { queues, rounds } = new Command('npm run bench:peers --')
  .description('Measures other queues beside Ebbmark, and prints the medians. It starts its own Redis and PostgreSQL.')
  .addOption(new Option('--queues <names...>', 'only these').choices(QUEUES).default(QUEUES, 'all'))
  .addOption(new Option('--rounds <n>', 'each takes four minutes').choices(['1', '3', '5', '7', '9']).default('3'))
  .parse()
  .opts<{ queues: string[]; rounds: string }>();

/** Starts Redis with an append-only file. Each contender sets how often Redis syncs it. Returns a function that stops it. */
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

async function measure(queue: string, load: string, servers: Servers): Promise<number> {
  const child = new Child<MeasureRequest, number>('../peers/measure.ts');
  const server = queue === 'ebbmark-http' ? new Child<ServerRequest, ServerReport>('./server.ts') : null;
  try {
    const opened = await server?.ask({ kind: 'open', store: `sqlite:${join(servers.folder, `${Date.now()}.db`)}` });
    return await child.ask({ queue, load, servers: { ...servers, ebbmark: opened?.origin } });
  } finally {
    await Promise.all([child.stop(), server?.stop()]);
  }
}

const line = (first: string, cells: readonly string[]): string =>
  first.padEnd(42) + cells.map((cell) => cell.padStart(17)).join('');

async function compare(servers: Servers): Promise<void> {
  console.log(line('', queues));
  for (const [load, { unit }] of Object.entries(LOADS)) {
    const figures = queues.map((): number[] => []);
    for (let round = 1; round <= Number(rounds); round++) {
      for (const [index, queue] of queues.entries()) {
        if (process.stderr.isTTY) process.stderr.write(`\x1b[Kround ${round} of ${rounds}: ${queue}\r`);
        figures[index]!.push(await measure(queue, load, servers));
      }
    }
    console.log(line(`${load} (${unit})`, figures.map(median).map(formatNumber)));
  }
}

const folder = mkdtempSync(join(tmpdir(), 'ebbmark-peers-'));
const postgres = await startPostgres('shared_buffers=512MB');
try {
  const servers = { folder, postgres: postgres.connection, redis: join(folder, 'redis.sock') };
  const stopRedis = await startRedis(servers);
  await compare(servers).finally(stopRedis);
} finally {
  await postgres.stop();
  rmSync(folder, { recursive: true });
}
