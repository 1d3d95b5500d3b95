/**
 * A key cannot observe other tenants. Two queues go through the same steps at the same times, but only one has other tenants.
 * The key must get the same answers from both.
 */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { mayUse, ROLES } from '../../src/core/api-key.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { type Answer, bearer, serverForFile, type TestServer, tasksPath, topicPath } from './support/server.ts';

const newWorld = async () => {
  // Without jitter: back-offs end at the same time in both.
  const env = { ...manualEnvironment(), random: () => 0.5 };
  return { env, server: await serverForFile({ needsKeys: true, environment: env }) };
};

/** One queue with other tenants, and one without. */
const [both, alone] = [await newWorld(), await newWorld()];
let runs = 0;

// ── steps ───────────────────────────────────────────────────────────────────────────────────────────────────────────

const NAMES = ['a', 'a/1', 'a/b/1', 'ab/1', 'b/', 'b/1', 'c/1'];
const KEY_PREFIXES = ['a/', 'a/b/', 'ab/', 'b/', 'c/'];
const PREFIXES = ['a', 'a/', 'a/b', 'b/', 'c'];

const name = fc.constantFrom(...NAMES);
const index = fc.nat(20);
const limit = fc.option(fc.integer({ min: 1, max: 3 }), { nil: undefined });
const selector = fc.oneof(
  name,
  fc.constantFrom(...PREFIXES, '').map((prefix) => `${prefix}*`),
);
const task = fc
  .record(
    {
      payload: fc.constantFrom(1, 'x'),
      priority: fc.constantFrom(0, 5, 9),
      messageId: fc.constantFrom('m1', 'm2'),
      delayMs: fc.constantFrom(1, 5_000, 30_000, 4_000_000),
      ttlMs: fc.constant(5_000_000),
      onDuplicate: fc.constantFrom('keep', 'again', 'replace'),
    },
    { requiredKeys: ['payload'] },
  )
  .map((input) => ('messageId' in input ? input : { ...input, onDuplicate: 'keep' as const }));
/** Whether a lease or task belongs to the key, or to another tenant. */
const whose = fc.constantFrom('own', 'other');
const kind = fc.constantFrom('ack', 'nack', 'extend', 'progress', 'release');

/** A call with the key. `name` may be a topic outside its prefixes. */
const own = fc.oneof(
  fc.record({ do: fc.constant('enqueue'), name, tasks: fc.array(task, { minLength: 1, maxLength: 3 }) }),
  fc.record({
    do: fc.constant('lease'),
    topics: fc.option(fc.array(selector, { minLength: 1, maxLength: 3 }), { nil: undefined }),
    max: fc.integer({ min: 1, max: 4 }),
    order: fc.constantFrom('fair', 'priority'),
  }),
  fc.record({ do: fc.constant('settle'), kind, whose, index }),
  fc.record({ do: fc.constant('task'), method: fc.constantFrom('GET', 'DELETE', 'PATCH', 'WHY'), name, whose, index }),
  fc.record({ do: fc.constant('find'), name, messageId: fc.constantFrom('m1', 'm2') }),
  fc.record({
    do: fc.constant('list'),
    name,
    state: fc.constantFrom(undefined, 'ready', 'delayed', 'leased', 'done'),
    limit,
    isNext: fc.boolean(),
  }),
  fc.record({
    do: fc.constant('topics'),
    prefix: fc.constantFrom(undefined, '', ...PREFIXES),
    limit,
    isNext: fc.boolean(),
  }),
  fc.record({
    do: fc.constant('topic'),
    name,
    // Leaves out purges and waits for a drain, because they need the clock to move.
    what: fc.constantFrom('get', 'set', 'cursors', 'why', 'pause', 'resume', 'redrive'),
  }),
  fc.record({ do: fc.constant('schedule'), schedule: name, name, method: fc.constantFrom('GET', 'PUT', 'DELETE') }),
  fc.record({ do: fc.constant('schedules'), limit, isNext: fc.boolean() }),
);
/** A call of another tenant, outside the key's prefixes. */
const other = fc.oneof(
  fc.record({ do: fc.constant('enqueue'), name, tasks: fc.array(task, { minLength: 1, maxLength: 20 }) }),
  fc.record({ do: fc.constant('lease'), max: fc.integer({ min: 1, max: 10 }) }),
  fc.record({ do: fc.constant('settle'), kind, index }),
  fc.record({ do: fc.constant('set'), name, paused: fc.boolean() }),
  fc.record({ do: fc.constant('schedule'), schedule: name, name }),
);
const step = fc.oneof(
  { weight: 5, arbitrary: own.map((call) => ({ by: 'own' as const, call })) },
  { weight: 4, arbitrary: other.map((call) => ({ by: 'other' as const, call })) },
  { weight: 1, arbitrary: fc.constantFrom(1, 1_000, 40_000).map((ms) => ({ by: 'time' as const, ms })) },
);
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;
type Own = Extract<Step, { by: 'own' }>['call'];
type Other = Extract<Step, { by: 'other' }>['call'];

// ── the tenant with the key ─────────────────────────────────────────────────────────────────────────────────────────

/** The task ids and lease tokens of other tenants, as an attacker might have learnt them. */
interface Loot {
  readonly ids: string[];
  readonly leases: string[];
}

/** The fields that each kind of settlement needs. */
const FIELDS_OF = { ack: {}, nack: {}, extend: { leaseMs: 1_000 }, progress: { position: 1 }, release: {} };
const PATTERN = '0 0 1 1 *';

class Holder {
  readonly #server: TestServer;
  readonly #root: string;
  readonly #key: string;
  readonly #ids: string[] = [];
  readonly #leases: string[] = [];
  /** Cursors by the list they belong to. */
  readonly #after = new Map<string, string>();

  constructor(server: TestServer, root: string, key: string) {
    this.#server = server;
    this.#root = root;
    this.#key = key;
  }

  async make(step: Own, loot: Loot): Promise<unknown> {
    const answer = await this.#send(step, loot);
    if (answer === null) return null;
    const { json } = answer;
    if (step.do === 'enqueue' && answer.status === 201) {
      this.#ids.push(...json.tasks.flatMap(({ id }: { id: string | null }) => id ?? []));
    }
    // A lease from topics of others alone is refused.
    if (step.do === 'lease' && answer.status === 200)
      this.#leases.push(...json.tasks.map(({ leaseId }: { leaseId: string }) => leaseId));
    return seen(answer);
  }

  #send(step: Own, loot: Loot): Promise<Answer> | null {
    const topic = 'name' in step ? this.#root + step.name : '';
    switch (step.do) {
      case 'enqueue':
        return this.#call('POST', tasksPath(topic), { tasks: step.tasks });
      case 'lease': {
        const { max, order, topics } = step;
        const named = topics?.map((one) => this.#root + one);
        return this.#call('POST', '/v1/leases', { max, order, leaseMs: 20_000, ...(named && { topics: named }) });
      }
      case 'settle': {
        const leaseId = pick(step.whose === 'own' ? this.#leases : loot.leases, step.index);
        if (leaseId === undefined) return null;
        return this.#call('POST', '/v1/leases/settle', { [step.kind]: [{ leaseId, ...FIELDS_OF[step.kind] }] });
      }
      case 'task': {
        const id = pick(step.whose === 'own' ? this.#ids : loot.ids, step.index);
        if (id === undefined) return null;
        if (step.method === 'WHY') return this.#admin(topic, `why?task=${encodeURIComponent(id)}`, 'GET');
        const body = step.method === 'PATCH' ? { priority: 7 } : undefined;
        return this.#call(step.method, `${tasksPath(topic)}/${encodeURIComponent(id)}`, body);
      }
      case 'find':
        return this.#call('GET', `${tasksPath(topic)}?messageId=${step.messageId}`);
      case 'list':
        return this.#page(tasksPath(topic), { state: step.state, limit: step.limit }, step.isNext);
      case 'topics':
        return this.#page(
          '/v1/topics',
          { prefix: step.prefix === undefined ? undefined : this.#root + step.prefix, limit: step.limit },
          step.isNext,
        );
      case 'topic':
        return this.#topic(topic, step.what);
      case 'schedule': {
        const body = step.method === 'PUT' ? { topic, pattern: PATTERN, payload: 1 } : undefined;
        return this.#call(step.method, `/v1/schedules/${encodeURIComponent(this.#root + step.schedule)}`, body);
      }
      case 'schedules':
        return this.#page('/v1/schedules', { limit: step.limit }, step.isNext);
    }
  }

  #topic(topic: string, what: Extract<Own, { do: 'topic' }>['what']): Promise<Answer> {
    switch (what) {
      case 'get':
        return this.#call('GET', topicPath(topic));
      case 'set':
        return this.#call('PUT', topicPath(topic), { maxAttempts: 2 });
      case 'cursors':
      case 'why':
        return this.#admin(topic, what, 'GET');
      default:
        return this.#admin(topic, what, 'POST');
    }
  }

  #admin(topic: string, what: string, method: string): Promise<Answer> {
    return this.#call(method, `/v1/admin/topics/${encodeURIComponent(topic)}/${what}`);
  }

  async #page(path: string, query: Readonly<Record<string, unknown>>, isNext: boolean): Promise<Answer> {
    const list = `${path} ${JSON.stringify(query)}`;
    const after = isNext ? this.#after.get(list) : undefined;
    const search = new URLSearchParams();
    for (const [field, value] of Object.entries({ ...query, after })) {
      if (value !== undefined) search.set(field, String(value));
    }
    const answer = await this.#call('GET', `${path}?${search}`);
    if (answer.json.after === undefined) this.#after.delete(list);
    else this.#after.set(list, answer.json.after);
    return answer;
  }

  #call(method: string, path: string, body?: unknown): Promise<Answer> {
    return this.#server.call(method, path, { body, headers: bearer(this.#key) });
  }
}

const pick = <T>(from: readonly T[], index: number): T | undefined => from[index % Math.max(1, from.length)];

/** An answer with its random parts masked, and its length. */
function seen({ status, headers, text }: Answer): unknown {
  const { date, 'content-length': _length, ...rest } = headers;
  return { status, headers: rest, text: withoutRandom(text) };
}

function withoutRandom(text: string): string {
  const known = new Map<string, string>();
  const placeholder = (random: string): string => {
    if (!known.has(random)) known.set(random, `#${known.size}`);
    return known.get(random)!;
  };
  return (
    text
      // A task id contains the task's message id.
      .replace(/(?<=[0-9A-Z]{26}~)[\w-]+/g, (encoded) => Buffer.from(encoded, 'base64url').toString())
      // An error's detail may truncate the value.
      .replace(/(?<=idempotency-key:)[0-9a-f-]+/g, placeholder)
      .replace(/\b[0-9A-HJKMNP-TV-Z]{26}\b/g, placeholder)
      .replace(/(?<=")[\w-]{34}(?=\.\d+\.\d+\.)/g, placeholder)
      // The cursor after a delayed task contains the task's id.
      .replace(/(?<="after":"\d+-\d+\.)[0-9A-Z]{27}(?=")/g, placeholder)
  );
}

// ── others ──────────────────────────────────────────────────────────────────────────────────────────────────────────

/** Runs a call of another tenant, on the queue that has other tenants. */
async function makeOther(
  queue: Queue,
  root: string,
  prefixes: readonly string[],
  call: Other,
  loot: Loot,
): Promise<void> {
  const outside = NAMES.map((one) => root + one).filter((one) => !mayUse(prefixes, one));
  if (outside.length === 0) return;
  const topic = 'name' in call ? pick(outside, NAMES.indexOf(call.name))! : '';
  switch (call.do) {
    case 'enqueue': {
      const results = await queue.enqueue(topic, call.tasks);
      loot.ids.push(...results.flatMap(({ id }) => id ?? []));
      break;
    }
    case 'lease': {
      const tasks = await queue.lease({ topics: outside, max: call.max });
      loot.leases.push(...tasks.map(({ leaseId }) => leaseId));
      break;
    }
    case 'settle': {
      const leaseId = pick(loot.leases, call.index);
      if (leaseId === undefined) return;
      await queue.settle({ [call.kind]: [{ leaseId, ...FIELDS_OF[call.kind] }] });
      break;
    }
    case 'set':
      await queue.configure(topic, { paused: call.paused });
      break;
    case 'schedule': {
      const schedule = pick(outside, NAMES.indexOf(call.schedule))!;
      await queue.setSchedule(schedule, { topic, pattern: PATTERN, payload: 1 });
    }
  }
}

describe('a key for some topics', () => {
  it('gets the same answers with and without other tenants', { timeout: 120_000 }, async () => {
    await fc.assert(
      fc.property(
        fc.uniqueArray(fc.constantFrom(...KEY_PREFIXES), { minLength: 1, maxLength: 3 }),
        fc.array(step, { minLength: 20, maxLength: 60 }),
        async (some, steps) => {
          // Each run uses new names. Both queues have the same leftovers of earlier runs within the key's prefixes.
          const root = `run-${runs++}/`;
          const prefixes = some.map((prefix) => root + prefix);
          const input = { roles: ROLES, prefixes };
          const [inBoth, inAlone] = await Promise.all(
            [both, alone].map(async ({ server }) => new Holder(server, root, (await server.newKey(input)).key)),
          );
          const loot: Loot = { ids: [], leases: [] };
          for (const one of steps) {
            if (one.by === 'other') await makeOther(both.server.queue, root, prefixes, one.call, loot);
            else if (one.by === 'time') await Promise.all([both, alone].map(({ env }) => env.advance(one.ms)));
            else expect(await inBoth!.make(one.call, loot)).toEqual(await inAlone!.make(one.call, loot));
          }
        },
      ),
      { numRuns: 25, endOnFailure: true },
    );
  });
});
