/** Tests Q10: one API key attacks a server with a heap of 512 MB, while another tenant measures its latency. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { setTimeout as wait } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { ROLES } from '../../src/core/api-key.ts';
import { openKeys } from '../../src/open.ts';
import type { BenchOptions } from '../options.ts';
import type { AttackRequest } from '../processes/attacker.ts';
import { Child } from '../processes/child.ts';
import { atMost, type Row, ratioAtMost, ratioRow, valueRow } from '../support/report.ts';
import { Times } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

const CLI = fileURLToPath(new URL('../../dist/cli.js', import.meta.url));
/** The interval at which the good tenant starts a task, without waiting for earlier tasks. */
const EVERY_MS = 50;

/** Runs the attacks together. */
export const hostile = (stores: Stores, options: BenchOptions): Promise<readonly Row[]> =>
  measure('hostile', options.attacks, stores.fresh(), options);

/**
 * Runs each attack alone. When the attacks run together, the most obvious one makes the server pause the attacker's API
 * key. The pause also slows the other attacks, so an attack that the server cannot detect would go unnoticed.
 */
export async function eachAttack(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const rows: Row[] = [];
  for (const attack of options.attacks) rows.push(...(await measure(attack, [attack], stores.fresh(), options)));
  return rows;
}

async function measure(
  title: string,
  attacks: readonly string[],
  store: string,
  { soak: { seconds }, progress }: BenchOptions,
): Promise<readonly Row[]> {
  const { keys, close } = await openKeys({ store });
  const keyOf = async (name: string) => (await keys.createKey({ name, roles: ROLES, prefixes: [`${name}/`] })).key;
  const [good, evil] = [await keyOf('good'), await keyOf('evil')];
  await close();
  const args = ['--max-old-space-size=512', CLI, 'serve', '--store', store, '--listen', '127.0.0.1:0'];
  const server = spawn(process.execPath, args, { env: { ...process.env, EBBMARK_REQUIRE_KEYS: 'on' } });
  const attacker = new Child<AttackRequest, null>('./attacker.ts');
  const ended = once(server, 'exit');
  try {
    const origin = await new Promise<string>((resolve, reject) => {
      void ended.then(() => reject(new Error('failed to start the server')));
      for (const input of [server.stdout, server.stderr])
        createInterface({ input }).on('line', (line) => line.includes('"listening"') && resolve(JSON.parse(line).url));
    });
    progress(`${title}: preparing`);
    await attacker.ask({ phase: 'prepare', attacks, origin, key: evil });
    progress(`${title}: the other tenant alone`);
    await work(origin, good, 2);
    const alone = await work(origin, good, Math.min(60, seconds));
    progress(`${title}: under attack for ${seconds} s`);
    await attacker.ask({ phase: 'attack', attacks, origin, key: evil });
    const beside = await work(origin, good, seconds);
    const p99 = { unit: 'ms', values: [beside.p99] };
    const usual = { name: 'alone', values: [alone.p99] };
    return [
      ratioRow(title, 'calls of another tenant, p99', p99, usual, ratioAtMost(3)),
      valueRow(title, 'its errors', alone.errors + beside.errors, 'calls', atMost(0)),
    ];
  } finally {
    server.kill('SIGKILL');
    await Promise.all([attacker.stop(), ended]);
  }
}

/** Enqueues, leases and acks tasks, without retries. */
async function work(origin: string, key: string, seconds: number): Promise<{ p99: number; errors: number }> {
  const times = new Times();
  const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json' };
  const post = async (path: string, body: object) => {
    const [begunAt, signal] = [performance.now(), AbortSignal.timeout(30_000)];
    const answer = await fetch(origin + path, { method: 'POST', headers, body: JSON.stringify(body), signal });
    const json = (await answer.json()) as { readonly tasks: readonly { readonly leaseId: string }[] };
    times.add(performance.now() - begunAt);
    if (!answer.ok) throw new Error(JSON.stringify(json));
    return json;
  };
  let errors = 0;
  const task = async (): Promise<void> => {
    await post('/v1/topics/good%2Ft/tasks', { tasks: [{ payload: 1 }] });
    const { tasks } = await post('/v1/leases', { topics: ['good/t'] });
    await post('/v1/leases/settle', { ack: tasks.map(({ leaseId }) => ({ leaseId })) });
  };
  const running: Promise<unknown>[] = [];
  for (const until = performance.now() + 1_000 * seconds; performance.now() < until; await wait(EVERY_MS))
    running.push(task().catch(() => errors++));
  await Promise.all(running);
  return { p99: times.percentiles().p99, errors };
}
