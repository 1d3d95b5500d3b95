import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import {
  afterLease,
  afterSettle,
  allowanceOf,
  hasLimits,
  type LimitState,
  tokensAt,
} from '../../src/core/allowance.ts';
import { backoffMs } from '../../src/core/backoff.ts';
import { TIERS } from '../../src/core/bounds.ts';
import { invalid, QueueError, show } from '../../src/core/errors.ts';
import { formatLeaseToken, parseLeaseToken } from '../../src/core/lease-token.ts';
import { bucketOf, messageIdKey, shardOf, uidKey } from '../../src/core/message-keys.ts';
import { checkTopic, isWellFormed, topicNameFault, utf8Bytes } from '../../src/core/names.ts';
import { defaultPriority, priorityFault, tierOf } from '../../src/core/priority.ts';
import { DEFAULT_SETTINGS, parseSettings } from '../../src/core/settings.ts';

const topic = fc
  .string({ minLength: 1, maxLength: 40, unit: 'grapheme' })
  .filter((name) => topicNameFault(name) === null);

describe('names and keys', () => {
  test('what is no lease token is none, and nothing throws', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: 'binary' }), (text) => {
        expect(parseLeaseToken(text)).toBeNull();
      }),
    );
    const id = 'A'.repeat(22);
    for (const text of [`${id}.5.1.`, `${id}.5`, `${id}.5.1`, `${id}.x.1.t`, `${id}.100.1.t`, `${id}x5.1.t`])
      expect(parseLeaseToken(text)).toBeNull();
  });

  test('a lease token is read as it was written, for any topic', async () => {
    await fc.assert(
      fc.property(topic, fc.nat({ max: 10 }), fc.nat(), (name, tier, id) => {
        const leaseId = 'Aa0_-'.repeat(5).slice(0, 22);
        const place = { topic: name, tier, id };
        expect(parseLeaseToken(formatLeaseToken(leaseId, place))).toEqual({ leaseId, place });
      }),
    );
  });

  test('UTF-8 is counted, and what is not well formed is found', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: 'binary' }), (text) => {
        if (isWellFormed(text)) expect(utf8Bytes(text)).toBe(Buffer.byteLength(text, 'utf8'));
        expect(isWellFormed(text)).toBe(Buffer.from(text, 'utf8').toString('utf8') === text);
      }),
    );
    expect(isWellFormed('\ud800')).toBe(false);
    expect(isWellFormed('a\udc00')).toBe(false);
  });

  test('each rule of a topic’s name is named', () => {
    const faults = ['', 'x'.repeat(256), 'a\u0000b', 'a*', '.', '..', '\ud800', 7].map((name) => topicNameFault(name));
    expect(faults.every((fault) => fault !== null)).toBe(true);
    expect(new Set(faults).size).toBe(7);
    expect(topicNameFault('x'.repeat(255))).toBeNull();
    expect(() => checkTopic('a*')).toThrow(QueueError);
    expect(checkTopic('mail')).toBe('mail');
    expect(checkTopic('mail')).toBe('mail');
  });

  test('keys of message ids and of uids never meet; buckets and shards are stable and in range', async () => {
    await fc.assert(
      fc.property(fc.string(), fc.integer({ min: 1, max: 300 }), (text, count) => {
        expect(messageIdKey(text)).not.toBe(uidKey(text));
        expect(bucketOf(text, count)).toBe(bucketOf(text, count));
        for (const index of [bucketOf(text, count), shardOf(text, count)]) {
          expect(index).toBeGreaterThanOrEqual(0);
          expect(index).toBeLessThan(count);
        }
      }),
    );
  });

  test('an input error names the value, the rule and an example', () => {
    const error = invalid('/priority', 10, 'from 0 to 9', '5');
    expect(error.detail).toBe('/priority: 10 is not from 0 to 9; for example: 5');
    expect(error.issues).toEqual([{ path: '/priority', message: '10 is not from 0 to 9; for example: 5' }]);
    expect(show('x'.repeat(200)).length).toBe(78);
    expect(show(10n)).toBe('10n');
    expect(show(undefined)).toBe('undefined');
  });
});

describe('priorities', () => {
  const bands = fc
    .uniqueArray(fc.integer({ min: -1_000, max: 1_000 }), { minLength: 1, maxLength: TIERS })
    .map((list) => list.sort((a, b) => a - b));

  test('a tier is one of ten; a higher priority is never on a lower tier', async () => {
    await fc.assert(
      fc.property(
        fc.option(bands),
        fc.integer({ min: -2_000, max: 2_000 }),
        fc.integer({ min: -2_000, max: 2_000 }),
        (list, a, b) => {
          const settings = { bands: list, buckets: null, ordered: false };
          const [low, high] = [Math.min(a, b), Math.max(a, b)];
          const tiers = [tierOf(low, settings, 0), tierOf(high, settings, 0)];
          expect(tiers[0]).toBeLessThanOrEqual(tiers[1]!);
          for (const tier of tiers) expect(tier >= 0 && tier < TIERS).toBe(true);
        },
      ),
    );
  });

  test('a band begins where it says', async () => {
    await fc.assert(
      fc.property(bands, (list) => {
        for (const [tier, from] of list.entries())
          expect(tierOf(from, { bands: list, buckets: null, ordered: false }, 0)).toBe(tier);
        expect(priorityFault(list[0]! - 1, { bands: list })).not.toBeNull();
        expect(priorityFault(defaultPriority({ bands: list }), { bands: list })).toBeNull();
      }),
    );
  });

  test('what is no priority is named', () => {
    for (const value of [-1, 10, 1.5, Number.NaN, '5', null])
      expect(priorityFault(value, { bands: null })).not.toBeNull();
    expect(priorityFault(9, { bands: null })).toBeNull();
    expect(defaultPriority({ bands: null })).toBe(5);
  });

  test('buckets take turns', () => {
    const settings = { bands: null, buckets: 3, ordered: false };
    expect([0, 1, 2, 3].map((turn) => tierOf(9, settings, turn))).toEqual([0, 1, 2, 0]);
  });
});

test('backoff doubles up to its cap, and half of it is random', async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 2_000 }),
      fc.integer({ min: 0, max: 100_000 }),
      fc.double({ min: 0, max: 0.999, noNaN: true }),
      (attempt, base, random) => {
        const settings = { backoffMs: base, maxBackoffMs: 3_600_000 };
        const full = Math.min(3_600_000, base * 2 ** Math.min(attempt - 1, 40));
        const delay = backoffMs(attempt, settings, random);
        expect(delay).toBeGreaterThanOrEqual(Math.floor(full / 2));
        expect(delay).toBeLessThanOrEqual(Math.ceil(full));
      },
    ),
  );
});

describe('limits', () => {
  const limits = fc.record({
    paused: fc.boolean(),
    blockedUntil: fc.option(fc.nat({ max: 3_000 })),
    maxInFlight: fc.option(fc.integer({ min: 1, max: 5 })),
    minIntervalMs: fc.option(fc.integer({ min: 1, max: 500 })),
    cooldownMs: fc.option(fc.integer({ min: 1, max: 500 })),
    rate: fc.option(
      fc.record({
        tasks: fc.integer({ min: 1, max: 5 }),
        perMs: fc.integer({ min: 1, max: 500 }),
        burst: fc.integer({ min: 1, max: 5 }),
      }),
    ),
  });

  test('the allowance grows at `nextAt`, and not before', async () => {
    await fc.assert(
      fc.property(
        limits,
        fc.nat({ max: 1_000 }),
        fc.nat({ max: 1_000 }),
        fc.nat({ max: 4 }),
        fc.nat({ max: 1_000 }),
        (settings, lease, settle, inFlight, now) => {
          const state: LimitState = { lastLeaseAt: lease, lastSettledAt: settle, tokens: 0, refilledAt: 0 };
          const allowance = allowanceOf(state, inFlight, settings, now);
          expect(hasLimits(settings) || allowance.allowed === Number.POSITIVE_INFINITY).toBe(true);
          if (allowance.allowed > 0 || allowance.nextAt === null) return;
          expect(allowance.nextAt).toBeGreaterThan(now);
          expect(allowanceOf(state, inFlight, settings, allowance.nextAt - 1).allowed).toBe(0);
          expect(allowanceOf(state, inFlight, settings, allowance.nextAt).allowed).toBeGreaterThan(0);
        },
      ),
    );
  });

  test('the allowance of a rate grows at the same millisecond whenever it is asked', async () => {
    await fc.assert(
      fc.property(
        fc.record({
          tasks: fc.integer({ min: 1, max: 50 }),
          perMs: fc.integer({ min: 1, max: 100_000 }),
          burst: fc.integer({ min: 1, max: 5 }),
        }),
        fc.double({ min: -3, max: 0.999, noNaN: true }),
        fc.double({ min: 0, max: 0.999, noNaN: true }),
        (rate, tokens, part) => {
          const settings = { ...DEFAULT_SETTINGS, rate };
          const state: LimitState = { lastLeaseAt: 0, lastSettledAt: 0, tokens, refilledAt: 1_000 };
          const { nextAt } = allowanceOf(state, 0, settings, 1_000);
          const between = 1_000 + Math.floor(((nextAt ?? 0) - 1_000) * part);
          expect(allowanceOf(state, 0, settings, between)).toEqual({ allowed: 0, nextAt });
          expect(allowanceOf(state, 0, settings, (nextAt ?? 0) - 1).allowed).toBe(0);
          expect(allowanceOf(state, 0, settings, nextAt ?? 0).allowed).toBeGreaterThan(0);
        },
      ),
      { numRuns: 1_000 },
    );
  });

  test('a topic that takes all that it may never exceeds a limit', async () => {
    await fc.assert(
      fc.property(
        limits,
        fc.array(fc.record({ wait: fc.nat({ max: 300 }), settle: fc.nat({ max: 3 }) }), { maxLength: 60 }),
        (settings, steps) => {
          let state: LimitState = {
            lastLeaseAt: -10_000,
            lastSettledAt: -10_000,
            tokens: 0,
            refilledAt: 0,
          };
          let now = 0;
          let inFlight = 0;
          let taken = 0;
          for (const { wait, settle } of steps) {
            now += wait;
            const settled = Math.min(settle, inFlight);
            inFlight -= settled;
            if (settled > 0) state = afterSettle(state, now);
            const allowance = allowanceOf(state, inFlight, settings, now);
            const count = Math.min(allowance.allowed, 7);
            if (count === 0) continue;
            expect(settings.paused).toBe(false);
            if (settings.blockedUntil !== null) expect(now).toBeGreaterThanOrEqual(settings.blockedUntil);
            if (settings.minIntervalMs !== null)
              expect(now - state.lastLeaseAt).toBeGreaterThanOrEqual(settings.minIntervalMs);
            if (settings.cooldownMs !== null)
              expect(now - state.lastSettledAt).toBeGreaterThanOrEqual(settings.cooldownMs);
            state = afterLease(state, settings, count, now);
            taken += count;
            inFlight += count;
            if (settings.maxInFlight !== null) expect(inFlight).toBeLessThanOrEqual(settings.maxInFlight);
            if (settings.rate !== null) {
              expect(taken).toBeLessThanOrEqual((now * settings.rate.tasks) / settings.rate.perMs + 1e-6);
              expect(tokensAt(state, settings.rate, now)).toBeGreaterThanOrEqual(0);
            }
          }
        },
      ),
    );
  });

  test('an empty lease uses up nothing', () => {
    const state: LimitState = { lastLeaseAt: 5, lastSettledAt: 5, tokens: 2, refilledAt: 5 };
    expect(afterLease(state, DEFAULT_SETTINGS, 0, 100)).toBe(state);
  });
});

test('stored settings must be a JSON object with usable values', () => {
  expect(parseSettings('{"leaseMs": 7000}')).toEqual({ leaseMs: 7000 });
  for (const text of ['', '{', 'null', '[]', '7', '{"leaseMs": 7}']) expect(parseSettings(text)).toBeNull();
});
