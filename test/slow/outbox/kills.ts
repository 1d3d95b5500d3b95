/**
 * Kills the application, the relay and the server in turn, while orders are sold: each committed order must have one task,
 * and no other order any.
 *
 *     npx tsx test/slow/outbox/kills.ts --transactions 20000 --kills 50
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import pg from 'pg';
import { Outbox, postgres } from '../../../src/outbox/index.ts';
import { startPostgres } from '../../support/postgres.ts';
import { startAgain, startServer } from '../../support/server-process.ts';

export interface Outcome {
  readonly transactions: number;
  readonly committed: number;
  readonly kills: number;
  /** Committed orders without a task. */
  readonly missing: number;
  /** Orders with more than one task. */
  readonly twice: number;
  /** Tasks of orders that were rolled back. */
  readonly phantoms: number;
}

const SHOP = join(import.meta.dirname, 'shop.ts');

export async function runKills(transactions: number, kills: number): Promise<Outcome> {
  const directory = await mkdtemp(join(tmpdir(), 'ebbmark-outbox-'));
  const database = await startPostgres();
  const pool = new pg.Pool(database.connection);
  const outbox = postgres(pool);
  await new Outbox(outbox).prepare();
  await pool.query('CREATE TABLE orders (id int PRIMARY KEY); CREATE SEQUENCE tries');

  const store = `sqlite:${join(directory, 'queue.db')}`;
  const first = await startServer(store);
  const shop = (role: string): ChildProcess => {
    const args = ['--import', 'tsx', SHOP, role, String(database.connection.host), first.url];
    return spawn(process.execPath, args, { stdio: ['ignore', 'ignore', 'inherit'] });
  };
  const processes = { sell: shop('sell'), relay: shop('relay'), serve: first.child };
  const roles = Object.keys(processes) as (keyof typeof processes)[];
  const kill = async (role: keyof typeof processes): Promise<void> => {
    const ended = once(processes[role], 'exit');
    processes[role].kill('SIGKILL');
    await ended;
  };
  const count = async (text: string): Promise<number> => Number((await pool.query(text)).rows[0].n);

  const { queue } = first;
  try {
    for (let killed = 0; killed <= kills; killed++) {
      const until = (transactions * (killed + 1)) / (kills + 1);
      while ((await count('SELECT last_value AS n FROM tries')) < until) await sleep(20);
      if (killed === kills) break;
      const role = roles[killed % roles.length]!;
      await kill(role);
      processes[role] = role === 'serve' ? (await startAgain(first, store)).child : shop(role);
    }
    await kill('sell');
    while ((await outbox.waiting(1, [])).length > 0) await sleep(20);

    const tasks = new Map<number, number>();
    for (;;) {
      const leased = await queue.lease({ max: 1_000, leaseMs: 600_000 });
      if (leased.length === 0) break;
      for (const { payload } of leased) tasks.set(Number(payload), (tasks.get(Number(payload)) ?? 0) + 1);
      await queue.settle({ ack: leased.map(({ leaseId }) => ({ leaseId })) });
    }
    const { rows } = await pool.query('SELECT id FROM orders');
    const committed = new Set<number>(rows.map(({ id }) => id));
    return {
      transactions: await count('SELECT last_value AS n FROM tries'),
      committed: committed.size,
      kills,
      missing: [...committed].filter((id) => !tasks.has(id)).length,
      twice: [...tasks.values()].filter((times) => times > 1).length,
      phantoms: [...tasks.keys()].filter((id) => !committed.has(id)).length,
    };
  } finally {
    queue.close();
    for (const role of roles)
      if (processes[role].exitCode === null && processes[role].signalCode === null) await kill(role);
    await pool.end();
    await database.stop();
    await rm(directory, { recursive: true, force: true });
  }
}

if (process.argv[1] === import.meta.filename) {
  const options = {
    transactions: { type: 'string', default: '20000' },
    kills: { type: 'string', default: '50' },
  } as const;
  const { values } = parseArgs({ options });
  console.table([await runKills(Number(values.transactions), Number(values.kills))]);
}
