/** Tests a server process under a flood of idle connections. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import net from 'node:net';
import { Client } from 'undici';
import { describe, expect, it, onTestFinished } from 'vitest';
import { connectRaw, tasksPath } from '../http/support/server.ts';
import { serve } from '../support/serve.ts';
import { tempStore } from '../support/temp.ts';
import type { Idle } from './support/idle-connections.ts';

const CROWD = 10_000;
const MIB = 1024 ** 2;

let url: URL;
/** A client that connected before the flood. */
let client: Client;

async function startServer(env: Readonly<Record<string, string>>): Promise<void> {
  url = new URL((await serve(tempStore(), { env })).url);
  client = new Client(url.origin);
  onTestFinished(() => client.destroy());
}

const call = async (method: 'GET' | 'POST', path: string, body?: unknown) => {
  const headers = { 'content-type': 'application/json' };
  const answer = await client.request(
    body === undefined ? { method, path } : { method, path, headers, body: JSON.stringify(body) },
  );
  const text = await answer.body.text();
  return { status: answer.statusCode, text };
};
const metric = async (name: string): Promise<number> =>
  Number(new RegExp(`^${name} (\\S+)$`, 'm').exec((await call('GET', '/metrics')).text)?.[1]);
const residentMb = async (): Promise<number> => Math.round((await metric('process_resident_memory_bytes')) / MIB);

/** Enqueues, leases and acks a task. Returns the duration in milliseconds. */
async function work(): Promise<number> {
  const startedAt = performance.now();
  expect((await call('POST', tasksPath('work'), { tasks: [{ payload: 1 }] })).status).toBe(201);
  const leased = JSON.parse((await call('POST', '/v1/leases', { topics: ['work'] })).text) as {
    readonly tasks: readonly { readonly leaseId: string }[];
  };
  const ack = leased.tasks.map(({ leaseId }) => ({ leaseId }));
  expect(ack).toHaveLength(1);
  const settled = await call('POST', '/v1/leases/settle', { ack });
  expect(settled.text).toContain('"ok":true');
  return performance.now() - startedAt;
}

/** Opens many idle connections from another process. `until` waits for their counts to satisfy a predicate. */
function crowd(): { until(holds: (idle: Idle) => boolean): Promise<Idle>; leave(): Promise<unknown> } {
  const file = new URL('./support/idle-connections.ts', import.meta.url);
  const child = fork(file, [url.port, String(CROWD)], { execArgv: ['--import', 'tsx'] });
  onTestFinished(() => void child.kill('SIGKILL'));
  return {
    until: async (holds) => {
      for (;;) {
        const [idle] = (await once(child, 'message')) as [Idle];
        if (holds(idle)) return idle;
      }
    },
    leave: () => {
      child.kill('SIGKILL');
      return once(child, 'exit');
    },
  };
}
const total = ({ open, busy, late, dropped }: Idle): number => open + busy + late + dropped;

describe(`${CROWD} idle connections`, () => {
  it('against a limit of 1,000: the others are refused, and existing clients continue', async () => {
    await startServer({ EBBMARK_MAX_CONNECTIONS: '1000' });
    await work();
    const before = await residentMb();
    const idle = crowd();
    const times: number[] = [];
    let isOver = false;
    const working = (async () => {
      while (!isOver) times.push(await work());
    })();
    const came = await idle.until((now) => total(now) === CROWD && now.open <= 999);
    isOver = true;
    await working;
    const during = await residentMb();
    console.log({ ...came, worked: times.length, slowestMs: Math.max(...times), residentMb: { before, during } });
    expect(came.open).toBe(999);
    expect(came.busy + came.dropped).toBe(CROWD - 999);
    // The server sends 503 to a limited number of connections at a time, and drops the rest. Most get the 503.
    expect(came.busy).toBeGreaterThan(CROWD / 2);
    expect(times.length).toBeGreaterThan(0);
    expect(Math.max(...times)).toBeLessThan(2_000);
    expect(during - before).toBeLessThan(200);
    expect(await (await connectRaw(Number(url.port))).closed).toMatch(/^HTTP\/1\.1 503 /);
    await idle.leave();
    // New connections are accepted again.
    for (;;) {
      const answer = await fetch(`${url.origin}/healthz`).catch(() => null);
      if (answer?.status === 200) break;
    }
    await work();
  });

  it('within the limit are closed after 20 s without a request, which affects no other client', async () => {
    await startServer({ EBBMARK_MAX_CONNECTIONS: '12000' });
    await work();
    const before = await residentMb();
    const idle = crowd();
    const came = await idle.until((now) => total(now) === CROWD);
    const during = await residentMb();
    console.log({ ...came, residentMb: { before, during } });
    expect(came.dropped + came.busy).toBe(0);
    expect(during - before).toBeLessThan(500);
    const times: number[] = [];
    let isOver = false;
    const working = (async () => {
      while (!isOver) times.push(await work());
    })();
    const ended = await idle.until((now) => now.open === 0);
    isOver = true;
    await working;
    console.log({ ...ended, slowestMs: Math.max(...times) });
    expect(ended.late).toBe(CROWD);
    expect(Math.max(...times)).toBeLessThan(5_000);
    await idle.leave();
  });
});

describe('a connection over the limit that stays', () => {
  it('is closed after five seconds, whatever it does', async () => {
    await startServer({ EBBMARK_MAX_CONNECTIONS: '1' });
    await work();
    const socket = net.connect({ port: Number(url.port), host: '127.0.0.1', allowHalfOpen: true });
    onTestFinished(() => void socket.destroy());
    socket.on('error', () => {});
    const startedAt = performance.now();
    const timer = setInterval(() => socket.write('x'.repeat(1000)), 50);
    await new Promise((resolve) => socket.resume().once('close', resolve));
    clearInterval(timer);
    expect(performance.now() - startedAt).toBeGreaterThan(4_000);
    expect(performance.now() - startedAt).toBeLessThan(8_000);
    await work();
  });
});
