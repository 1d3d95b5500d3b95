/** Tests the history checker: each rule must reject a bad history, and a good history must pass. */
import { describe, expect, test } from 'vitest';
import type { LeasedTask, PriorityCursors, ScheduleInfo, SettleResult, TaskInfo } from '../../../src/api/queue.ts';
import { DEFAULT_SETTINGS, type TopicSettings } from '../../../src/core/settings.ts';
import type { Answer, AnyCall, Call, CallKind, Calls, History, UnansweredRpc, UnseenLease } from '../history.ts';
import { checkHistory } from './check-history.ts';

const EPOCH = 1_700_000_000_000;
const LEASE_MS = 1_000;
const id = (index: number, messageId?: string): string =>
  `01HF7YAT00000000000000000${index}${messageId === undefined ? `.5.${index}` : `~${Buffer.from(messageId).toString('base64url')}`}`;

type Input = Partial<Calls['enqueue']['args']['tasks'][number]['input']>;

/** Builds a history call by call. All times are simulation times. */
class HistoryBuilder {
  readonly calls: AnyCall[] = [];
  readonly settings = new Map<string, TopicSettings>([
    ['t', { ...DEFAULT_SETTINGS, leaseMs: LEASE_MS, maxAttempts: 3, backoffMs: 100, maxBackoffMs: 100 }],
  ]);
  readonly unansweredRpcs: UnansweredRpc[] = [];
  readonly unseenLeases: UnseenLease[] = [];
  clocks: Partial<Pick<History, 'servers' | 'clockErrorMs' | 'clockLags' | 'grantedBy'>> = {};
  calm = true;
  quietFrom = 100_000;
  schedule: History['schedule'] = null;

  call<K extends CallKind>(
    kind: K,
    at: number,
    args: Calls[K]['args'],
    answer: Answer<Calls[K]['value']>,
    tookMs = 2,
    server = 1,
  ): this {
    const call: Call<K> = {
      n: this.calls.length,
      kind,
      actor: 'somebody',
      server,
      args,
      began: { at, clock: EPOCH + at },
      ended: { at: at + tookMs, clock: EPOCH + at + tookMs },
      answer,
    };
    this.calls.push(call as AnyCall);
    return this;
  }

  /** Enqueues a task whose token is `index`. */
  put(at: number, index: number, input: Input = {}, known?: number): this {
    const own = id(known ?? index, input.messageId);
    return this.enqueue(at, index, ok([{ id: own, deduplicated: known !== undefined }]), input);
  }

  /** Adds an enqueue call of one task, with any answer. */
  enqueue(at: number, token: number, answer: Answer<Calls['enqueue']['value']>, input: Input = {}, topic = 't'): this {
    return this.call('enqueue', at, { topic, tasks: [{ token, input: { payload: { t: token }, ...input } }] }, answer);
  }

  /** Adds a lease call that returns these tasks. */
  lease(
    at: number,
    tasks: readonly (Partial<LeasedTask> & { readonly index: number })[],
    args: Calls['lease']['args'] = {},
  ): this {
    const got = tasks.map(
      ({ index, ...changed }): LeasedTask => ({
        topic: 't',
        id: id(index, changed.messageId ?? undefined),
        messageId: null,
        payload: { t: index },
        metadata: {},
        priority: 5,
        attempt: 1,
        maxAttempts: 3,
        progress: null,
        enqueuedAt: EPOCH,
        leaseId: `lease-${index}-${at}`,
        leaseUntil: EPOCH + at + 1 + LEASE_MS,
        ...changed,
      }),
    );
    return this.call('lease', at, args, ok(got));
  }

  settle(
    at: number,
    kind: 'ack' | 'nack' | 'release' | 'extend',
    leaseId: string,
    changed: object = {},
    accepted = true,
  ): this {
    const item = accepted
      ? { leaseId, ok: true as const }
      : { leaseId, ok: false as const, code: 'lease-lost', detail: '' };
    const value: SettleResult = { ack: [], nack: [], extend: [], progress: [], release: [], [kind]: [item] };
    return this.call('settle', at, { [kind]: [{ leaseId, ...changed }] }, ok(value));
  }

  /** Adds the final listing, with the state of each task by its index. */
  finalListing(states: Readonly<Record<number, TaskInfo['state']>>, changed: Partial<TaskInfo> = {}): this {
    const tasks = Object.entries(states).map(([index, state]) => info(Number(index), state, changed));
    return this.call('list', this.quietFrom + 1, { topic: 't', state: null }, ok(tasks));
  }

  /** Returns the names of the violated rules. */
  broken(): readonly string[] {
    const history: History = {
      calls: this.calls,
      calm: this.calm,
      unansweredRpcs: this.unansweredRpcs,
      unseenLeases: this.unseenLeases,
      delayedLateMs: 250,
      epoch: EPOCH,
      setup: [],
      servers: 1,
      clockErrorMs: 0,
      momentErrorMs: 0,
      ...this.clocks,
      quietFrom: this.quietFrom,
      settings: this.settings,
      schedule: this.schedule,
    };
    return [...new Set(checkHistory(history).map((violation) => violation.slice(0, violation.indexOf(':'))))];
  }
}

const ok = <V>(value: V): Answer<V> => ({ kind: 'ok', value });
const lost = { kind: 'lost' } as const;

const info = (index: number, state: TaskInfo['state'], changed: Partial<TaskInfo>): TaskInfo => ({
  topic: 't',
  id: id(index, changed.messageId ?? undefined),
  messageId: null,
  state,
  priority: 5,
  payload: { t: index },
  metadata: {},
  attempt: 1,
  maxAttempts: 3,
  maxRunMs: null,
  attempts: [],
  progress: null,
  result: null,
  enqueuedAt: EPOCH,
  dueAt: null,
  expiresAt: null,
  leaseUntil: null,
  settledAt: EPOCH + 50_000,
  reason: null,
  ...changed,
});

const cursor = (changed: Partial<PriorityCursors>): PriorityCursors => ({
  priority: 5,
  readyAhead: 0,
  openCount: 0,
  open: [],
  nextId: 9,
  scanCursor: 5,
  completionCursor: 3,
  trimmed: 0,
  lag: 2,
  ready: 0,
  inFlight: 0,
  oldestReadyMs: null,
  segments: 1,
  oldestUnsettled: null,
  ...changed,
});

/** A task that is enqueued at time 0. */
const enqueued = (input: Input = {}): HistoryBuilder => new HistoryBuilder().put(0, 1, input);
/** A task that is enqueued, and leased at time 10. */
const leased = (): HistoryBuilder => enqueued().lease(10, [{ index: 1 }]);
const acked = (): HistoryBuilder => leased().settle(20, 'ack', 'lease-1-10');
const whole = (): HistoryBuilder => acked().finalListing({ 1: 'done' });
/** The first lease has expired, and another worker has the task. */
const leasedAgain = (): HistoryBuilder => leased().lease(1_500, [{ index: 1, attempt: 2 }]);

/** Ends a history: a worker leases the task at time `at`, and acks it. */
const completedAt = (story: HistoryBuilder, at: number, attempt = 1): HistoryBuilder =>
  story
    .lease(at, [{ index: 1, attempt }])
    .settle(at + 10, 'ack', `lease-1-${at}`)
    .finalListing({ 1: 'done' });

test('a good history passes', () => {
  const story = whole()
    .put(30, 2, { messageId: 'm', delayMs: 50 })
    .lease(400, [{ index: 2, messageId: 'm' }])
    .settle(410, 'nack', 'lease-2-400', { delayMs: 100 })
    .lease(900, [{ index: 2, messageId: 'm', attempt: 2 }])
    .settle(950, 'extend', 'lease-2-900', { leaseMs: 1_000 })
    .settle(960, 'ack', 'lease-2-900');
  story.call('list', 100_010, { topic: 't', state: null }, ok([info(2, 'done', { messageId: 'm' })]));
  story.call('drained', 2_000, { topic: 't', timeoutMs: 0 }, ok(true));
  story.call('counts', 100_020, { topic: 't' }, ok({ ready: 0, delayed: 0, leased: 0, dead: 0 }));
  story.call('cursors', 30, { topic: 't' }, ok({ topic: 't', priorities: [cursor({})] }));
  story.call(
    'cursors',
    40,
    { topic: 't' },
    ok({ topic: 't', priorities: [cursor({ scanCursor: 9, completionCursor: 9 })] }),
  );
  expect(story.broken()).toEqual([]);
});

describe('Q1: no lost and no phantom tasks', () => {
  test.each(['ready', 'delayed', 'leased'] as const)('a task that is %s in the end', (state) => {
    expect(enqueued().finalListing({ 1: state }).broken()).toEqual(['Q1 loss']);
  });

  test.each(['done', 'dead', 'expired', 'cancelled'] as const)('a task that is %s without a cause', (state) => {
    expect(enqueued().finalListing({ 1: state }).broken()).toEqual(['Q1 loss']);
  });

  test('a missing task', () => {
    expect(enqueued().finalListing({}).broken()).toEqual(['Q1 loss']);
    const asked = enqueued().finalListing({});
    asked.call('task', 100_002, { topic: 't', id: id(1) }, { kind: 'refused', code: 'task-not-found' });
    expect(asked.broken()).toEqual(['Q1 loss']);
  });

  test.each([
    [0, ['Q1 loss']],
    [20, []],
  ])('a missing task that was enqueued at 10, and a purge at %i', (at, broken) => {
    const story = new HistoryBuilder().put(10, 1).call('purge', at, { topic: 't' }, ok(null)).finalListing({});
    story.call('task', 100_002, { topic: 't', id: id(1) }, { kind: 'refused', code: 'task-not-found' });
    expect(story.broken()).toEqual(broken);
  });

  test.each([
    ['task-not-found', ['Q1 loss']],
    ['outcome-unknown', []],
  ] as const)('a missing or cancelled task, and a cancel that failed with %s', (code, broken) => {
    const task = { topic: 't', id: id(1) };
    const story = () => enqueued().call('cancel', 20, task, { kind: 'refused', code });
    const missing = story().finalListing({}).call('task', 100_002, task, { kind: 'refused', code: 'task-not-found' });
    expect(missing.broken()).toEqual(broken);
    expect(story().finalListing({ 1: 'cancelled' }).broken()).toEqual(broken);
  });

  test('a result that no ack sent', () => {
    const story = leased().settle(20, 'ack', 'lease-1-10', { result: 'mine' });
    expect(story.finalListing({ 1: 'done' }, { result: 'another' }).broken()).toEqual(['Q1 loss']);
  });

  test('an acknowledged task that ends in another state', () => {
    expect(acked().finalListing({ 1: 'dead' }, { attempt: 3 }).broken()).toEqual(['Q1 loss']);
  });

  test('a cancelled task that ends in another state', () => {
    const story = leased();
    story.call('cancel', 12, { topic: 't', id: id(1) }, ok(info(1, 'cancelled', {})));
    expect(story.settle(20, 'ack', 'lease-1-10', {}, false).finalListing({ 1: 'done' }).broken()).toEqual(['Q1 loss']);
  });

  test.each([
    ['a payload that nobody sent', { payload: { t: 7 } }],
    ['another id than was told', { id: id(8) }],
    ['another priority than the default', { priority: 4 }],
    ['other metadata', { metadata: { a: 'b' } }],
    ['another message id', { messageId: 'x', id: id(1) }],
  ])('a delivery with %s', (_, changed) => {
    const story = enqueued().lease(10, [{ index: 1, ...changed }]);
    expect(story.broken()).toContain('Q1 nowhere');
  });

  test.each([
    [10, []],
    [5, ['Q1 nowhere']],
  ])('the default priority is the middle band: a delivery with %i', (priority, broken) => {
    const story = enqueued().lease(10, [{ index: 1, priority }]);
    story.settings.set('t', { ...story.settings.get('t')!, bands: [1, 10, 100] });
    expect(story.broken()).toEqual(broken);
  });

  test.each([
    [5, { priority: 9 }, []],
    [5, { priority: 8 }, ['Q1 nowhere']],
    [5, { delayMs: 0 }, ['Q1 nowhere']],
    [20, { priority: 9 }, ['Q1 nowhere']],
  ])('a delivery with priority 9 at 10 ms, and a reschedule at %i ms with %j', (at, change, broken) => {
    const story = enqueued().call('reschedule', at, { topic: 't', id: id(1), change }, lost);
    expect(story.lease(10, [{ index: 1, priority: 9 }]).broken()).toEqual(broken);
  });

  test('a delivery of a task that was refused', () => {
    const story = new HistoryBuilder().enqueue(0, 1, { kind: 'refused', code: 'store-unavailable' });
    expect(story.lease(10, [{ index: 1 }]).broken()).toEqual(['Q1 nowhere']);
  });

  test('a delivery of a task that was purged', () => {
    const story = (purgedAt: number) =>
      enqueued()
        .call('purge', purgedAt, { topic: 't' }, ok(null))
        .lease(100, [{ index: 1 }])
        .finalListing({ 1: 'cancelled' });
    expect(story(50).broken()).toEqual(['purge']);
    expect(story(99).broken()).toEqual([]);
  });

  test('a delivery after an enqueue with an unknown outcome passes', () => {
    const story = new HistoryBuilder().enqueue(0, 1, lost);
    expect(completedAt(story, 10).broken()).toEqual([]);
  });
});

describe('Q2 and Q3: one lease, one settlement', () => {
  test.each([
    ['two leases at once', leased().lease(500, [{ index: 1, attempt: 2 }]), ['Q2']],
    ['a lease that ends in two ways', acked().settle(30, 'nack', 'lease-1-10'), ['Q3']],
    ['a repeated ack passes', whole().settle(2_000, 'ack', 'lease-1-10'), []],
  ])('%s', (_, story, rules) => {
    expect(story.broken()).toEqual(rules);
  });

  test('a second lease during an extension', () => {
    const story = leased().lease(1_200, [{ index: 1, attempt: 2 }]);
    const item = { leaseId: 'lease-1-10', ok: true as const, leaseUntil: EPOCH + 2_000 };
    const value = { ack: [], nack: [], extend: [item], progress: [], release: [] };
    story.call('settle', 900, { extend: [{ leaseId: 'lease-1-10', leaseMs: 1_100 }] }, ok(value));
    expect(story.broken()).toEqual(['Q2']);
  });

  test('a settlement with a stale lease', () => {
    expect(leasedAgain().settle(1_600, 'ack', 'lease-1-10').finalListing({ 1: 'done' }).broken()).toEqual(['Q3']);
  });

  test.each(['nack', 'release', 'extend'] as const)('%s after another worker has leased the task', (kind) => {
    expect(leasedAgain().settle(1_600, kind, 'lease-1-10').broken()).toContain('Q3');
  });

  test.each(['ack', 'nack', 'release', 'extend'] as const)('%s with a forged lease id', (kind) => {
    expect(leased().settle(20, kind, 'forged').broken()).toEqual(['Q3']);
    expect(leased().settle(20, kind, 'forged', {}, false).broken()).toEqual([]);
  });

  test('a settlement of a cancelled task', () => {
    const story = leased();
    story.call('cancel', 12, { topic: 't', id: id(1) }, ok(info(1, 'cancelled', {})));
    expect(story.settle(20, 'nack', 'lease-1-10').broken()).toEqual(['Q3']);
  });

  test('a task handed out after it was acknowledged', () => {
    const story = whole().lease(2_000, [{ index: 1, attempt: 2 }]);
    expect(story.broken()).toContain('Q3');
  });
});

describe('Q4: cursors', () => {
  const looks = (...cursors: readonly PriorityCursors[]): HistoryBuilder => {
    const story = new HistoryBuilder();
    for (const [index, one] of cursors.entries())
      story.call('cursors', index * 10, { topic: 't' }, ok({ topic: 't', priorities: [one] }));
    return story;
  };
  test.each([
    ['completion beyond scan', { completionCursor: 6 }],
    ['scan beyond the next id', { scanCursor: 10 }],
    ['trimmed beyond completion', { trimmed: 4 }],
  ])('%s', (_, changed) => {
    expect(looks(cursor(changed)).broken()).toEqual(['Q4']);
  });
  test.each([
    ['scanCursor', { scanCursor: 4 }],
    ['completionCursor', { completionCursor: 2 }],
    ['the next id', { nextId: 8 }],
  ])('%s falls', (_, changed) => {
    expect(looks(cursor({}), cursor(changed)).broken()).toEqual(['Q4']);
  });
});

describe('Q5: ready tasks are delivered', () => {
  test.each([
    ['an empty lease while a task was ready', completedAt(enqueued().lease(3_000, []), 4_000)],
    ['a stalled task that is not back in time', completedAt(leased().lease(5_000, []), 6_000, 2)],
    ['a delayed task that is late', completedAt(enqueued({ delayMs: 1_000 }).lease(3_000, []), 4_000)],
  ])('%s', (_, story) => {
    expect(story.broken()).toEqual(['Q5']);
  });

  test.each([
    [3_500, []],
    [2_000, ['Q5']],
  ])('an empty lease at 3000 ms, beside a task that a server held until %i ms', (to, broken) => {
    const story = completedAt(enqueued().lease(3_000, []), 4_000);
    story.unseenLeases.push({ uid: id(1), from: 1_000, to });
    expect(story.broken()).toEqual(broken);
  });
});

test.each([
  [2, []],
  [3, ['Q1 loss']],
])('a repeated, refused nack of 2 ms explains a dead letter only after the retention: %i ms', (retentionMs, broken) => {
  const story = enqueued()
    .lease(10, [{ index: 1 }])
    .settle(20, 'nack', 'lease-1-10', { dead: true }, false);
  story.calm = false;
  story.settings.set('t', { ...story.settings.get('t')!, retentionMs });
  story.unansweredRpcs.push({ server: 1, method: 'settle', at: 21 });
  expect(story.finalListing({ 1: 'dead' }).broken()).toEqual(broken);
});

describe('Q6: message ids', () => {
  const two = (input: object = {}): HistoryBuilder =>
    enqueued({ messageId: 'm' })
      .lease(10, [{ index: 1, messageId: 'm' }])
      .settle(20, 'ack', 'lease-1-10')
      .put(100, 2, { messageId: 'm', ...input });

  test('two tasks at once', () => {
    const story = enqueued({ messageId: 'm' }).put(100, 2, { messageId: 'm', onDuplicate: 'again' });
    story.lease(200, [{ index: 1, messageId: 'm' }]);
    expect(story.broken()).toEqual(['Q6']);
  });

  test.each([
    [{ onDuplicate: 'replace', ttlMs: 5 }, []],
    [{ onDuplicate: 'replace' }, ['Q6']],
    [{ onDuplicate: 'keep', ttlMs: 5 }, ['Q6']],
  ] as const)('two at once, after an unanswered enqueue with %o', (input, broken) => {
    const story = enqueued({ messageId: 'm' }).enqueue(10, 3, { kind: 'lost' }, { messageId: 'm', ...input });
    expect(story.put(100, 2, { messageId: 'm', onDuplicate: 'again' }).broken()).toEqual(broken);
  });

  test('two at once, unless a lost delivery may have settled the first', () => {
    const story = (leaseTookMs: number): HistoryBuilder => {
      const told = enqueued({ messageId: 'm' }).put(100, 2, { messageId: 'm', onDuplicate: 'again' });
      told.calm = false;
      return told.call('lease', 10, { waitMs: 500 }, ok([]), leaseTookMs);
    };
    expect(story(600).broken()).toEqual(['Q6']);
    expect(story(10_500).broken()).toEqual([]);
  });

  test('a second one within the window, after a failed lease that has not settled the first', () => {
    const story = two().call('lease', 5, {}, { kind: 'lost' });
    story.calm = false;
    expect(story.broken()).toEqual(['Q6']);
  });

  test('a second one within the window', () => {
    expect(two().broken()).toEqual(['Q6']);
    expect(two({ onDuplicate: 'again' }).broken()).toEqual([]);
  });

  test('an answer that names a task that was never enqueued', () => {
    expect(new HistoryBuilder().put(0, 1, { messageId: 'm' }, 7).broken()).toEqual(['Q6']);
  });

  test('an answer that names a task whose window is over', () => {
    const story = new HistoryBuilder();
    story.settings.set('t', { ...story.settings.get('t')!, dedupWindowMs: 50 });
    story
      .put(0, 1, { messageId: 'm' })
      .lease(10, [{ index: 1, messageId: 'm' }])
      .settle(20, 'ack', 'lease-1-10');
    expect(story.put(500, 2, { messageId: 'm' }, 1).broken()).toEqual(['Q6']);
  });
});

describe('Q7 and Q8: order', () => {
  test('a lower priority while a higher one was ready', () => {
    const story = enqueued({ priority: 9 })
      .put(0, 2, { priority: 3 })
      .lease(3_000, [{ index: 2, priority: 3 }]);
    story
      .settle(3_010, 'ack', 'lease-2-3000')
      .lease(4_000, [{ index: 1, priority: 9 }])
      .settle(4_010, 'ack', 'lease-1-4000');
    expect(story.finalListing({ 1: 'done', 2: 'done' }).broken()).toEqual(['Q7']);
  });

  test('a topic that is skipped repeatedly, unless its higher priorities are served or its task is leased', () => {
    const story = (isServed: boolean): HistoryBuilder => {
      const told = enqueued({ priority: 0 });
      told.settings.set('u', told.settings.get('t')!);
      for (let index = 0; index < 12; index++) {
        const token = 100 + index;
        const own = `01HF7YAT0000000000000000${index + 10}.5.${index}`;
        const topic = isServed && index % 4 === 0 ? 't' : 'u';
        told.enqueue(2, token, ok([{ id: own, deduplicated: false }]), {}, topic);
        told.lease(2_000 + index * 10, [{ index: token, topic, id: own }]);
      }
      return told.lease(4_000, [{ index: 1, priority: 0 }]);
    };
    expect(story(false).broken()).toEqual(['Q8']);
    expect(story(true).broken()).toEqual([]);
    const leasedUnseenUntil = (to: number): HistoryBuilder => {
      const told = story(false);
      told.unseenLeases.push({ uid: id(1), from: 1_000, to });
      return told;
    };
    expect(leasedUnseenUntil(3_000).broken()).toEqual([]);
    expect(leasedUnseenUntil(1_999).broken()).toEqual(['Q8']);
  });

  test('more than was asked for', () => {
    const story = enqueued().put(0, 2);
    expect(story.lease(10, [{ index: 1 }, { index: 2 }], { max: 1 }).broken()).toEqual(['lease']);
    const other = enqueued().lease(10, [{ index: 1 }], { topics: ['u', 'x*'] });
    expect(other.broken()).toEqual(['lease']);
    const many = enqueued()
      .put(0, 2)
      .lease(10, [{ index: 1 }, { index: 2 }], { max: 5, maxPerTopic: 1 });
    expect(many.broken()).toEqual(['lease']);
  });
});

test.each([
  [90, []],
  [110, ['expired']],
])('a lease %i ms after an enqueue with a time to live of 100 ms', (at, broken) => {
  const story = new HistoryBuilder().put(0, 1, { ttlMs: 100 }).lease(at, [{ index: 1 }]);
  expect(story.broken()).toEqual(broken);
});

describe('Q9: limits', () => {
  const limited = (patch: Partial<TopicSettings>): HistoryBuilder => {
    const story = enqueued().put(0, 2);
    story.settings.set('t', { ...story.settings.get('t')!, ...patch });
    return story;
  };
  test.each([{ maxInFlight: 1 }, { minIntervalMs: 50 }, { rate: { tasks: 1, perMs: 1_000, burst: 1 } }])(
    'a second lease call that exceeds %j',
    (patch) => {
      const story = limited(patch).lease(10, [{ index: 1 }]);
      expect(story.lease(20, [{ index: 2 }]).broken()).toEqual(['Q9']);
    },
  );
  test.each([
    [1, ['Q9']],
    [2, []],
  ])('an interval with clocks that differ, if server %i grants the second lease', (server, broken) => {
    const story = limited({ minIntervalMs: 50 }).lease(10, [{ index: 1, leaseId: 'first.0.1.t' }]);
    story.clocks = { servers: 2, clockErrorMs: 60, grantedBy: new Map(Object.entries({ first: 1, second: server })) };
    expect(story.lease(20, [{ index: 2, leaseId: 'second.0.2.t' }]).broken()).toEqual(broken);
  });
  test.each([
    [{ server: 1, method: 'settle', at: 21 }, false],
    [{ server: 2, method: 'settle', at: 21 }, true],
    [{ server: 1, method: 'lease', at: 21 }, true],
    [{ server: 1, method: 'settle', at: 19 }, true],
    [{ server: 1, method: 'settle', at: 23 }, true],
  ])('a refused nack frees its slot only if it may be a repetition: unanswered %j', (rpc, isBroken) => {
    const story = limited({ maxInFlight: 1 })
      .lease(10, [{ index: 1 }])
      .settle(20, 'nack', 'lease-1-10', {}, false)
      .lease(30, [{ index: 2 }]);
    story.unansweredRpcs.push(rpc);
    expect(story.broken().includes('Q9')).toBe(isBroken);
  });
  test.each([
    [{}, ['Q9']],
    [{ maxInFlight: 2 }, []],
    [{ maxInFlight: null }, []],
  ])('a second lease under maxInFlight 1 of the prefix, if the topic sets %j', (own, broken) => {
    const story = limited({})
      .call('configure', 3, { topic: '*', patch: { maxInFlight: 1 } }, ok(null))
      .call('configure', 6, { topic: 't', patch: own }, ok(null))
      .lease(10, [{ index: 1 }]);
    expect(story.lease(20, [{ index: 2 }]).broken()).toEqual(broken);
  });
  test.each([
    [3_000, []],
    [3_002, ['maxRunMs']],
  ])('an extension to %i ms after the lease, with a maxRunMs of 3,000', (ms, broken) => {
    const leaseId = 'lease-1-10';
    const extend = [{ leaseId, ok: true as const, leaseUntil: EPOCH + 11 + ms }];
    const answer = ok({ ack: [], nack: [], extend, progress: [], release: [] });
    const story = limited({ maxRunMs: 3_000 }).lease(10, [{ index: 1 }]);
    expect(story.call('settle', 20, { extend: [{ leaseId, leaseMs: 5_000 }] }, answer).broken()).toEqual(broken);
  });
  test('one lease call that exceeds maxInFlight', () => {
    const story = limited({ maxInFlight: 1 }).lease(10, [{ index: 1 }, { index: 2 }], { max: 2 });
    expect(story.broken()).toEqual(['Q9']);
  });
  test('a lease before the cooldown is over', () => {
    const story = limited({ cooldownMs: 50 })
      .lease(10, [{ index: 1 }])
      .settle(20, 'ack', 'lease-1-10')
      .lease(30, [{ index: 2 }]);
    expect(story.broken()).toEqual(['Q9']);
  });
  test('the nack of a task that an ordered topic has taken back starts no cooldown', () => {
    const story = (earlier: 'ack' | 'nack'): HistoryBuilder =>
      limited({ cooldownMs: 50, ordered: true })
        .lease(10, [{ index: 1 }, { index: 2 }], { max: 2, maxPerTopic: 2 })
        .settle(20, earlier, 'lease-1-10')
        .settle(100, 'nack', 'lease-2-10')
        .lease(110, [{ index: earlier === 'ack' ? 2 : 1, attempt: 2 }]);
    expect(story('nack').broken()).not.toContain('Q9');
    expect(story('ack').broken()).toContain('Q9');
  });
  test.each([
    [60, []],
    [70, ['Q9']],
  ])('an interval of 50 ms that is reported at 10 ms to end at %i ms', (at, broken) => {
    const blocker = { code: 'interval', detail: '', remedy: '', leases: [], until: EPOCH + at } as const;
    const story = limited({ minIntervalMs: 50 }).call('why', 10, { topic: 't' }, ok([blocker]));
    expect(story.broken()).toEqual(broken);
  });
  test('a lease of a paused topic', () => {
    const story = limited({});
    story.call('configure', 10, { topic: 't', patch: { paused: true } }, ok(null)).lease(20, [{ index: 1 }]);
    expect(story.broken()).toEqual(['Q9']);
  });
  test('a lease of a topic that was resumed while its prefix is paused', () => {
    const story = limited({})
      .call('configure', 10, { topic: '*', patch: { paused: true } }, ok(null))
      .call('configure', 15, { topic: 't', patch: { paused: false } }, ok(null));
    expect(story.lease(20, [{ index: 1 }]).broken()).toEqual(['Q9']);
  });
  test.each(['t', '*'])('a lease before the block of %s has ended', (topic) => {
    const story = () => limited({}).call('configure', 10, { topic, patch: { blockedUntil: EPOCH + 50 } }, ok(null));
    const leasedAt = (at: number) => story().lease(at, [{ index: 1 }]);
    expect(leasedAt(20).broken()).toEqual(['Q9']);
    expect(leasedAt(50).broken()).toEqual([]);
  });
  test('the latest limit applies, or either of two concurrent limits', () => {
    const story = (secondAt: number): HistoryBuilder =>
      limited({})
        .call('configure', 10, { topic: 't', patch: { minIntervalMs: null } }, ok(null), 50)
        .call('configure', secondAt, { topic: 't', patch: { minIntervalMs: 50 } }, ok(null))
        .lease(100, [{ index: 1 }])
        .lease(110, [{ index: 2 }]);
    expect(story(70).broken()).toEqual(['Q9']);
    expect(story(20).broken()).toEqual([]);
  });
  test('a limit does not apply to earlier leases', () => {
    const story = limited({})
      .lease(10, [{ index: 1 }])
      .lease(20, [{ index: 2 }]);
    expect(story.call('configure', 30, { topic: 't', patch: { maxInFlight: 1 } }, ok(null)).broken()).toEqual([]);
  });
});

describe('clocks that differ excuse only their lag at that time', () => {
  const stories = {
    early: () => enqueued({ delayMs: 1_000 }).lease(500, [{ index: 1 }]),
    Q2: () => leased().lease(500, [{ index: 1, attempt: 2 }]),
    Q9: () => {
      const story = leased().put(0, 2);
      story.settings.set('t', { ...story.settings.get('t')!, maxInFlight: 1 });
      return story.lease(500, [{ index: 2 }]);
    },
  };
  test.each(['early', 'Q2', 'Q9'] as const)('%s: a delivery half a second too soon', (rule) => {
    const withLag = (at: number, ms: number): readonly string[] => {
      const story = stories[rule]();
      story.clocks = { servers: 2, clockErrorMs: 60_000, clockLags: [{ from: at, to: at, ms }] };
      return story.broken();
    };
    expect(withLag(501, 600)).toEqual([]);
    expect(withLag(501, 400)).toEqual([rule]);
    expect(withLag(600, 60_000)).toEqual([rule]);
  });
});

describe('times and counts', () => {
  test('a delayed task that comes early', () => {
    const story = enqueued({ delayMs: 500 }).lease(100, [{ index: 1 }]);
    expect(story.broken()).toEqual(['early']);
  });
  test('a delayed task that comes early, and was enqueued after a redrive', () => {
    const story = new HistoryBuilder().call(
      'redrive',
      0,
      { topic: 't', request: {} },
      ok({ redriven: 1, refused: [] }),
    );
    expect(
      story
        .put(10, 1, { delayMs: 500 })
        .lease(100, [{ index: 1 }])
        .broken(),
    ).toEqual(['early']);
  });
  test('a task of a priority that the call has not requested', () => {
    expect(
      enqueued()
        .lease(10, [{ index: 1 }], { priorities: [9] })
        .broken(),
    ).toEqual(['lease']);
  });
  test('a nacked task that returns early', () => {
    const story = leased().settle(20, 'nack', 'lease-1-10', { delayMs: 500 });
    expect(story.lease(100, [{ index: 1, attempt: 2 }]).broken()).toEqual(['early']);
  });
  test.each([
    ['not counted', 1],
    ['counted twice', 3],
  ])('an attempt that is %s', (_, attempt) => {
    const story = leased().settle(20, 'nack', 'lease-1-10', { delayMs: 0 });
    expect(story.lease(100, [{ index: 1, attempt }]).broken()).toEqual(['attempts']);
  });
  test('a release that uses up an attempt', () => {
    const story = leased().settle(20, 'release', 'lease-1-10');
    expect(story.lease(100, [{ index: 1, attempt: 2 }]).broken()).toEqual(['attempts']);
  });
  test('more attempts than a task has', () => {
    const story = enqueued({ maxAttempts: 1 }).lease(10, [{ index: 1, attempt: 2 }]);
    expect(story.broken()).toContain('attempts');
  });
  test('drained, followed by a delivery', () => {
    const story = enqueued();
    story.call('drained', 10, { topic: 't', timeoutMs: 0 }, ok(true)).lease(20, [{ index: 1 }]);
    expect(story.broken()).toEqual(['drained']);
  });
  const drainedAt = (story: HistoryBuilder, at: number, answer = true): HistoryBuilder =>
    story.call('drained', at, { topic: 't', timeoutMs: 0 }, ok(answer), 0.5);
  test.each(['ack', 'extend'] as const)('drained, followed by %s of an earlier lease', (kind) => {
    expect(drainedAt(leased(), 15).settle(20, kind, 'lease-1-10').broken()).toEqual(['drained']);
  });
  test('drained, followed by a repeated ack, passes', () => {
    expect(drainedAt(acked(), 30).settle(40, 'ack', 'lease-1-10').broken()).toEqual([]);
  });
  test.each([
    [5, ['drained']],
    [15, []],
  ])('drained at 10 ms, a redrive at %i ms, and then a delivery', (at, broken) => {
    const story = drainedAt(enqueued(), 10);
    story.call('redrive', at, { topic: 't', request: {} }, ok({ redriven: 1, refused: [] }));
    expect(story.lease(20, [{ index: 1 }]).broken()).toEqual(broken);
  });
  test('not drained, though all tasks are settled', () => {
    expect(drainedAt(whole(), 100_000, false).broken()).toEqual(['drained']);
  });
  test('counts that do not return to zero', () => {
    const story = whole();
    story.call('counts', 100_000, { topic: 't' }, ok({ ready: 0, delayed: 0, leased: 1, dead: 0 }));
    expect(story.broken()).toEqual(['counts']);
  });
  test('counts that include an unacknowledged task from the final listing', () => {
    const story = new HistoryBuilder().enqueue(0, 1, lost);
    story.call('counts', 100_000, { topic: 't' }, ok({ ready: 1, delayed: 0, leased: 0, dead: 0 }), 0.5);
    expect(story.finalListing({ 1: 'ready' }).broken()).toEqual([]);
  });
});

describe('a schedule that fires', () => {
  const MADE_AT = EPOCH + 17;
  /** The schedule as the API reports it. */
  const told = (changed: Partial<ScheduleInfo>): ScheduleInfo => ({
    name: 's',
    topic: 't',
    pattern: '* * * * * *',
    timeZone: 'UTC',
    priority: null,
    ttlMs: null,
    maxAttempts: null,
    catchUpMs: 60_000,
    paused: false,
    createdAt: MADE_AT,
    updatedAt: MADE_AT,
    firedUpTo: MADE_AT,
    nextAt: null,
    lastFiredFor: null,
    lastRuns: [],
    fired: 0,
    missed: 0,
    refusal: null,
    payload: 1,
    metadata: {},
    next: [],
    ...changed,
  });
  /** Delivers the given firings, reads the schedule 3.5 s after its creation, and deletes it. */
  const story = (
    firings: Readonly<Record<number, number>>,
    changed: Partial<ScheduleInfo> = {},
    delivered: Partial<LeasedTask> = {},
  ): HistoryBuilder => {
    const all = new HistoryBuilder();
    all.schedule = { topic: 't', periodMs: 1_000 };
    const input = { topic: 't', pattern: '* * * * * *', payload: 1 };
    all.call('setSchedule', 17, { name: 's', input }, ok(told({})));
    const tasks = Object.entries(firings).map(([index, ms]) => ({
      index: Number(index),
      payload: 1,
      messageId: `fired ${index}`,
      metadata: { 'ebbmark-fired-for': new Date(EPOCH + ms).toISOString() },
      ...delivered,
    }));
    all.lease(3_400, tasks, { max: 10 });
    for (const { index } of tasks) all.settle(3_450, 'ack', `lease-${index}-3400`);
    all.call('schedule', 3_500, { name: 's' }, ok(told({ firedUpTo: EPOCH + 3_000, fired: 3, ...changed })));
    return all.call('deleteSchedule', 3_600, { name: 's' }, ok(null));
  };

  test('each time once, passes', () => {
    expect(story({ 1: 1_000, 2: 2_000, 3: 3_000 }).broken()).toEqual([]);
  });
  test('once more between the last read and the deletion, passes', () => {
    expect(story({ 1: 1_000, 2: 2_000, 3: 3_000 }, { firedUpTo: EPOCH + 2_000, fired: 2 }).broken()).toEqual([]);
  });
  test.each([
    ['one time twice', 2_000, 'Q6 schedule'],
    ['at a time outside its pattern', 2_500, 'Q1 schedule'],
    ['before it was made', 0, 'Q1 schedule'],
    ['after it was deleted', 4_000, 'Q1 schedule'],
  ])('%s', (_, extraFiring, rule) => {
    expect(story({ 1: 1_000, 2: 2_000, 3: 3_000, 4: extraFiring }).broken()).toEqual([rule]);
  });
  test('with another payload', () => {
    expect(story({ 1: 1_000, 2: 2_000, 3: 3_000 }, {}, { payload: 2 }).broken()).toEqual(['Q1 schedule']);
  });
  test('more than a second late, passes only with faults', () => {
    const late = story({ 1: 1_000, 2: 2_000, 3: 3_000 }, {}, { enqueuedAt: EPOCH + 3_000 });
    expect(late.broken()).toEqual(['liveness']);
    late.calm = false;
    expect(late.broken()).toEqual([]);
  });
  test('with one time missing', () => {
    expect(story({ 1: 1_000, 3: 3_000 }).broken()).toEqual(['Q1 schedule']);
  });
  test.each([{ fired: 4 }, { fired: 2 }, { missed: 1 }])('and counts wrongly: %j', (changed) => {
    expect(story({ 1: 1_000, 2: 2_000, 3: 3_000 }, changed).broken()).toEqual(['Q1 schedule']);
  });
});
