/** A child process with an API key for the prefix `evil/`. It runs all known attacks at once, until it is stopped. */
import { connect } from 'node:net';
import { setTimeout as wait } from 'node:timers/promises';
import { answerRequests } from './child.ts';

export interface AttackRequest {
  readonly origin: string;
  readonly key: string;
}

const HOURS_12 = 12 * 3_600_000;
const TASKS = '/v1/topics/evil%2Ft/tasks';
const times = <T>(count: number, make: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, index) => make(index));

answerRequests<AttackRequest, null>(async ({ origin, key }) => {
  const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json' };
  const send = async (method: string, path: string, body: string | null) =>
    (await fetch(origin + path, { method, headers, body })).arrayBuffer();
  const post = (path: string, body: object) => send('POST', path, JSON.stringify(body));
  const head = (line: string, bytes: number) =>
    `${line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${key}\r\nContent-Type: application/json\r\nContent-Length: ${bytes}\r\n\r\n`;
  const request = (path: string, body: string) => head(`POST ${path}`, body.length) + body;
  /** Sends bytes on a new connection, and reads nothing. */
  const hold = async (text: string, ms: number) => {
    const socket = connect(Number(new URL(origin).port), '127.0.0.1').on('error', () => {});
    socket.pause().write(text);
    await wait(ms * (0.5 + Math.random()));
    socket.destroy();
  };
  const presence = (index: number) => JSON.stringify({ worker: `w${index}`, returnAfterMs: HOURS_12 });
  const madeUp = (index: number, at: number) => ({
    leaseId: `${'A'.repeat(22)}.5.0.evil/${index}-${at}${'/'.repeat(230)}`,
  });
  const numbers = `{"tasks":[{"payload":[${'0,'.repeat(4_000_000)}0]}]}`;
  const schedule = JSON.stringify({ topic: 'evil/s', pattern: '* * * * * *', payload: 'x'.repeat(100_000) });
  /** Pairs of a number of concurrent callers and the attack that each caller repeats. */
  const attacks: readonly (readonly [number, (index: number) => Promise<unknown>])[] = [
    [4, () => post(TASKS, { tasks: times(1_000, () => ({ payload: 0 })) })],
    [2, () => post('/v1/topics/evil%2Flarge/tasks', { tasks: [{ payload: 'x'.repeat(1_000_000) }] })],
    [4, (index) => post(`/v1/topics/evil%2F${index}/tasks`, { tasks: [{ payload: 0 }] })],
    [4, () => post('/v1/leases', { topics: ['evil/t'], max: 1_000, leaseMs: HOURS_12 })],
    [2, () => post('/v1/leases', { topics: times(1_000, (at) => `evil/${at}x*`), order: 'priority' })],
    [2, (index) => post('/v1/leases/settle', { ack: times(1_000, (at) => madeUp(index, at)) })],
    [2, (index) => post('/v1/leases/settle', { ack: times(200, (at) => madeUp(index, at)) })],
    [2, () => send('POST', TASKS, numbers)],
    [1, () => send('GET', `${TASKS}?order=newest&after=4-999999999999999`, null)],
    [1, () => send('GET', `/v1/topics?${'a&'.repeat(7_000)}`, null)],
    [1, (index) => send('PUT', `/v1/schedules/evil%2F${index}`, schedule)],
    [1, (index) => send('PUT', `/v1/topics/evil%2F${index}%2F*`, '{"weight":2}')],
    [2, (index) => hold(request('/v1/leases/presence', presence(index).padEnd(8_000_000)), 2_000)],
    [4, (index) => hold(times(60, (at) => request('/v1/leases/presence', presence(60 * index + at))).join(''), 2_000)],
    [40, () => hold(head(`POST ${TASKS}`, 8_000_000), 30_000)],
    [20, () => hold(head('GET /v1/topics/evil%2Flarge/tasks?limit=1000', 0).repeat(4), 30_000)],
    [700, () => hold(request('/v1/leases', '{"topics":["evil/none"],"waitMs":60000}'), 30_000)],
    [600, () => hold('', 15_000)],
  ];
  let count = 0;
  const repeat = async (attack: (index: number) => Promise<unknown>, afterMs: number) => {
    await wait(afterMs);
    for (;;) await attack(count++).catch(() => wait(100));
  };
  for (const [callers, attack] of attacks)
    for (let index = 0; index < callers; index++) void repeat(attack, 10 * index);
  return null;
});
