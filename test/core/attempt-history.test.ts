import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { parseHistory, withAttempt } from '../../src/core/attempt-history.ts';
import { backoffMs } from '../../src/core/backoff.ts';
import { HISTORY, REASON_CHARACTERS } from '../../src/core/bounds.ts';
import { DEFAULT_SETTINGS } from '../../src/core/settings.ts';

describe('history', () => {
  test('keeps the newest attempts, in order, with reasons cut short', async () => {
    await fc.assert(
      fc.property(fc.array(fc.string({ maxLength: 3_000 }), { minLength: 1, maxLength: 40 }), (reasons) => {
        let history: string | null = null;
        for (const [attempt, reason] of reasons.entries()) {
          history = withAttempt(history, { attempt, worker: 'w', leasedAt: 1 }, { at: 2, outcome: 'nack', reason });
        }
        const kept = parseHistory(history);
        expect(kept.length).toBe(Math.min(reasons.length, HISTORY.attempts));
        expect(kept.at(-1)).toMatchObject({
          attempt: reasons.length,
          reason: reasons.at(-1)!.slice(0, REASON_CHARACTERS),
        });
        expect(kept.map(({ attempt }) => attempt)).toEqual(
          [...kept].map(({ attempt }) => attempt).sort((a, b) => a - b),
        );
      }),
      { numRuns: 30 },
    );
  });

  const DELIVERY = { attempt: 0, worker: 'w', leasedAt: 1 };

  test('snoozes do not push failures out', () => {
    let history = withAttempt(null, DELIVERY, { at: 2, outcome: 'nack', reason: 'first' });
    for (let count = 0; count < 50; count++)
      history = withAttempt(history, DELIVERY, { at: 3, outcome: 'released', reason: null });
    expect(parseHistory(history)).toHaveLength(HISTORY.attempts);
    expect(parseHistory(history)[0]!.reason).toBe('first');
  });

  test.each([
    ['x', HISTORY.attempts],
    ['\u0000', 2],
  ])('a long history loses old stacks first, and old attempts only then (%j)', (character, kept) => {
    const error = { name: 'Error', stack: character.repeat(2_000) };
    let history: string | null = null;
    for (let count = 0; count < 30; count++)
      history = withAttempt(history, DELIVERY, { at: 2, outcome: 'nack', reason: character.repeat(700), error });
    expect(history!.length).toBeLessThanOrEqual(HISTORY.characters);
    expect(parseHistory(history)).toHaveLength(kept);
    expect(parseHistory(history)[0]!.error).toEqual({ name: 'Error' });
    expect(parseHistory(history).at(-1)!.error).toEqual(error);
  });

  test('the default retries outlast an outage of an hour, even with the shortest back-offs', () => {
    const waits = Array.from({ length: DEFAULT_SETTINGS.maxAttempts - 1 }, (_, index) =>
      backoffMs(index + 1, DEFAULT_SETTINGS, 0),
    );
    expect(waits.reduce((sum, ms) => sum + ms)).toBeGreaterThan(3_600_000);
  });

  test('an entry that was never delivered adds nothing', () => {
    expect(
      withAttempt(null, { attempt: 0, worker: null, leasedAt: null }, { at: 1, outcome: 'lapsed', reason: null }),
    ).toBeNull();
    expect(parseHistory(null)).toEqual([]);
  });
});

test.each(['{', '{}', 'null', '[null]'])('the unreadable history %s begins again', (text) => {
  const history = withAttempt(
    text,
    { attempt: 1, worker: null, leasedAt: 1 },
    { outcome: 'lapsed', reason: null, at: 2 },
  );
  expect(parseHistory(history)).toMatchObject([{ attempt: 2, outcome: 'lapsed' }]);
});
