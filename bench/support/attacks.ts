/** The known attacks of an API key for the prefix `evil/`. To add one, add a row to `ATTACKS`. */
import { connect } from 'node:net';
import { setTimeout as wait } from 'node:timers/promises';

const HOURS_12 = 12 * 3_600_000;
const times = <T>(count: number, make: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, index) => make(index));

/** An HTTP client that sends the attacker's API key. Except in `fill`, it ignores error responses. */
export class Attacker {
  readonly #origin: string;
  readonly #headers: Record<string, string>;

  constructor(origin: string, key: string) {
    this.#origin = origin;
    this.#headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json' };
  }

  /** @param line the method and the path, such as `GET /v1/topics` @returns the body of the answer */
  async call(line: string, body: object | string | null = null): Promise<string> {
    const [method, path] = line.split(' ') as [string, string];
    const text = body !== null && typeof body === 'object' ? JSON.stringify(body) : body;
    return (await fetch(this.#origin + path, { method, headers: this.#headers, body: text })).text();
  }

  /** Formats a raw HTTP request for `hold`. `announcedBytes` becomes its Content-Length. */
  request(line: string, body = '', announcedBytes = body.length): string {
    const headers = Object.entries({ ...this.#headers, host: 'localhost', 'content-length': announcedBytes });
    return `${line} HTTP/1.1\r\n${headers.map((header) => `${header.join(': ')}\r\n`).join('')}\r\n${body}`;
  }

  /** Sends bytes on a new connection, and reads nothing for about `ms`. */
  async hold(text: string, ms: number): Promise<void> {
    const socket = connect(Number(new URL(this.#origin).port), '127.0.0.1').on('error', () => {});
    socket.pause().write(text);
    await wait(ms * (0.5 + Math.random()));
    socket.destroy();
  }

  /** Enqueues tasks in calls of 500. @throws if the server refuses one, because the attack would then be harmless */
  async fill(count: number, taskOf: (index: number) => { topic: string } & Record<string, unknown>): Promise<void> {
    for (let from = 0; from < count; from += 500) {
      const tasks = times(Math.min(500, count - from), (at) => ({ payload: 0, ...taskOf(from + at) }));
      const answer = await this.call('POST /v1/tasks', { tasks });
      if (answer.includes('"code"')) throw new Error(`failed to prepare an attack: ${answer.slice(0, 300)}`);
    }
  }
}

export interface Attack {
  /** The number of concurrent callers. */
  readonly callers: number;
  /** Stores the data that makes the attack costly. It runs before the measurement begins. */
  readonly prepare?: (evil: Attacker) => Promise<unknown>;
  /** The call that each caller repeats. @param index counts the calls of this attack */
  readonly call: (evil: Attacker, index: number) => Promise<unknown>;
}

const topic = (name: string): string => `/topics/${encodeURIComponent(`evil/${name}`)}`;
const TASKS = `/v1${topic('t')}/tasks`;
const LARGE_TASKS = `/v1${topic('large')}/tasks`;
const large = { tasks: [{ payload: 'x'.repeat(1_000_000) }] };
const numbers = `{"tasks":[{"payload":[${'0,'.repeat(4_000_000)}0]}]}`;
const movingIds: string[] = [];
const schedule = { topic: 'evil/s', pattern: '* * * * * *', payload: 'x'.repeat(100_000) };
const presence = (evil: Attacker, index: number, bytes = 0): string =>
  evil.request('POST /v1/leases/presence', `{"worker":"w${index}","returnAfterMs":${HOURS_12}}`.padEnd(bytes));
const unknownTopics = (count: number, index: number) => times(count, (at) => `evil/${index}-${at}${'/'.repeat(230)}`);
const madeUpAcks = (count: number, index: number) => ({
  ack: unknownTopics(count, index).map((name) => ({ leaseId: `${'A'.repeat(22)}.5.0.${name}` })),
});

async function fillDeadLetters(evil: Attacker): Promise<void> {
  await evil.fill(60_000, (at) => ({ topic: `evil/dead/${at % 30}` }));
  for (;;) {
    const { tasks } = JSON.parse(await evil.call('POST /v1/leases', { topics: ['evil/dead/*'], max: 1_000 }));
    if (tasks.length === 0) return;
    const nack = tasks.map(({ leaseId }: { leaseId: string }) => ({ leaseId, dead: true }));
    await evil.call('POST /v1/leases/settle', { nack });
  }
}

export const ATTACKS: Readonly<Record<string, Attack>> = {
  // ── Large calls, and floods of small ones
  'many-tasks': {
    callers: 4,
    call: (evil) => evil.call(`POST ${TASKS}`, { tasks: times(1_000, () => ({ payload: 0 })) }),
  },
  'large-payloads': { callers: 2, call: (evil) => evil.call(`POST ${LARGE_TASKS}`, large) },
  'dense-json': { callers: 2, call: (evil) => evil.call(`POST ${TASKS}`, numbers) },
  'new-topics': {
    callers: 4,
    call: (evil, index) => evil.call(`POST /v1${topic(`${index}`)}/tasks`, { tasks: [{ payload: 0 }] }),
  },
  'scattered-tasks': {
    callers: 16,
    call: (evil) => {
      const task = () => ({ topic: `evil/${Math.random()}`, payload: 0, messageId: 'm' });
      return evil.call('POST /v1/tasks', { tasks: times(20, task) });
    },
  },
  'many-prefixes': {
    callers: 2,
    call: (evil) => evil.call('POST /v1/leases', { topics: times(100, (at) => `evil/${at}x*`), order: 'priority' }),
  },
  'unknown-topics': {
    callers: 50,
    call: (evil, index) => evil.call('POST /v1/leases', { topics: unknownTopics(200, index) }),
  },
  'made-up-leases': {
    callers: 4,
    call: (evil, index) => evil.call('POST /v1/leases/settle', madeUpAcks(index % 2 ? 1_000 : 200, index)),
  },
  'tiny-chunks': {
    callers: 8,
    call: (evil) => {
      const head = evil.request(`POST ${TASKS}`).replace('content-length: 0', 'transfer-encoding: chunked');
      return evil.hold(head + '1\r\n \r\n'.repeat(1_000_000), 2_000);
    },
  },
  'far-cursor': { callers: 1, call: (evil) => evil.call(`GET ${TASKS}?order=newest&after=4-999999999999999`) },
  'long-query': { callers: 1, call: (evil) => evil.call(`GET /v1/topics?${'a&'.repeat(7_000)}`) },
  schedules: { callers: 1, call: (evil, index) => evil.call(`PUT /v1/schedules/evil%2F${index}`, schedule) },
  'deleted-schedules': {
    callers: 8,
    call: async (evil, index) => {
      await evil.call(`PUT /v1/schedules/evil%2Fgone-${index}`, { topic: 'evil/s', pattern: '0 0 * * *', payload: 0 });
      await evil.call(`DELETE /v1/schedules/evil%2Fgone-${index}`);
    },
  },
  receipts: {
    callers: 32,
    call: (evil, index) => {
      const tasks = times(200, (at) => ({ topic: `evil/receipts/${at % 50}`, payload: 0, messageId: 'm' }));
      return evil.call('POST /v1/tasks', { producer: { id: `${index}`, sequence: 0 }, tasks });
    },
  },
  'prefix-settings': { callers: 1, call: (evil, index) => evil.call(`PUT /v1${topic(`${index}/*`)}`, { weight: 2 }) },

  // ── Small calls that start long work
  'empty-purges': { callers: 16, call: (evil) => evil.call(`DELETE /v1${topic('empty/*')}?forget=true`) },
  'text-search': {
    callers: 8,
    prepare: (evil) => evil.fill(10_000, () => ({ topic: 'evil/text', payload: 'aä'.repeat(1_000) })),
    call: (evil) => evil.call(`GET /v1${topic('text')}/tasks?contains=ab`),
  },
  'id-search': {
    callers: 8,
    prepare: (evil) => evil.fill(20_000, (at) => ({ topic: `evil/ids/${at}` })),
    call: (evil, index) => evil.call(`GET /v1/admin/search?text=id-${index}`),
  },
  'prefix-walks': {
    callers: 2,
    prepare: (evil) => evil.fill(20_000, (at) => ({ topic: `evil/walk/${at}` })),
    call: (evil, index) => evil.call(`PUT /v1${topic('walk/*')}`, { ordered: index % 4 < 2 }).then(() => wait(500)),
  },
  purge: {
    callers: 1,
    prepare: (evil) => evil.fill(200_000, (at) => ({ topic: `evil/purged/${Math.floor(at / 500)}` })),
    call: (evil) => evil.call(`DELETE /v1${topic('purged/*')}`),
  },
  redrive: {
    callers: 10,
    prepare: fillDeadLetters,
    call: (evil, index) => evil.call(`POST /v1/admin${topic(`dead/${index % 30}`)}/redrive`, {}),
  },
  'moving-tasks': {
    callers: 32,
    prepare: async (evil) => {
      const task = { topic: 'evil/moved', payload: 'あ'.repeat(125_000) };
      for (let at = 0; at < 32; at++) {
        const { tasks } = JSON.parse(await evil.call('POST /v1/tasks', { tasks: [task] }));
        movingIds.push(tasks[0].id);
      }
    },
    call: (evil, index) => {
      const id = movingIds[index % movingIds.length];
      return evil.call(`PATCH /v1${topic('moved')}/tasks/${id}`, { priority: index % 64 < 32 ? 9 : 1 });
    },
  },
  'lapsing-leases': {
    callers: 20,
    prepare: (evil) => evil.fill(2_000, (at) => ({ topic: `evil/lapse/${at % 2}`, maxAttempts: 1_000 })),
    call: (evil) =>
      evil.call('POST /v1/leases', { topics: ['evil/lapse/*'], max: 1_000, leaseMs: 100, waitMs: 10_000 }),
  },
  'due-together': {
    callers: 4,
    call: (evil, index) => {
      const tasks = times(50, () => ({ payload: 0, delayMs: 3_000 - (Date.now() % 3_000), ttlMs: 4_000 }));
      return evil.call(`POST /v1${topic(`due/${index % 200}`)}/tasks`, { tasks });
    },
  },

  // ── Calls that tie up leases, connections or memory
  'long-leases': {
    callers: 4,
    prepare: (evil) => evil.fill(60_000, () => ({ topic: 'evil/t' })),
    call: (evil) => evil.call('POST /v1/leases', { topics: ['evil/t'], max: 1_000, leaseMs: HOURS_12 }),
  },
  'padded-presence': { callers: 2, call: (evil, index) => evil.hold(presence(evil, index, 8_000_000), 2_000) },
  'pipelined-presence': {
    callers: 4,
    call: (evil, index) => evil.hold(times(60, (at) => presence(evil, 60 * index + at)).join(''), 2_000),
  },
  'unsent-bodies': { callers: 40, call: (evil) => evil.hold(evil.request(`POST ${TASKS}`, '', 8_000_000), 30_000) },
  'unread-answers': {
    callers: 20,
    prepare: (evil) => Promise.all(times(4, () => evil.call(`POST ${LARGE_TASKS}`, large))),
    call: (evil) => evil.hold(evil.request(`GET ${LARGE_TASKS}?limit=1000`).repeat(4), 30_000),
  },
  'long-polls': {
    callers: 700,
    call: (evil) => evil.hold(evil.request('POST /v1/leases', '{"topics":["evil/none"],"waitMs":60000}'), 30_000),
  },
  'idle-connections': { callers: 600, call: (evil) => evil.hold('', 15_000) },
};
