import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { parseHistory, withAttempt } from '../../src/core/attempt-history.ts';
import { HISTORY_ATTEMPTS, REASON_BYTES } from '../../src/core/bounds.ts';

describe('history', () => {
  test('keeps the newest attempts, in order, with reasons cut short', () => {
    fc.assert(
      fc.property(fc.array(fc.string({ maxLength: 3_000 }), { minLength: 1, maxLength: 40 }), (reasons) => {
        let history: string | null = null;
        for (const [attempt, reason] of reasons.entries()) {
          history = withAttempt(history, { attempt, worker: 'w', leasedAt: 1 }, { at: 2, outcome: 'nack', reason });
        }
        const kept = parseHistory(history);
        expect(kept.length).toBe(Math.min(reasons.length, HISTORY_ATTEMPTS));
        expect(kept.at(-1)).toMatchObject({ attempt: reasons.length, reason: reasons.at(-1)!.slice(0, REASON_BYTES) });
        expect(kept.map(({ attempt }) => attempt)).toEqual(
          [...kept].map(({ attempt }) => attempt).sort((a, b) => a - b),
        );
      }),
      { numRuns: 30 },
    );
  });

  test('an entry that was never delivered adds nothing', () => {
    expect(
      withAttempt(null, { attempt: 0, worker: null, leasedAt: null }, { at: 1, outcome: 'lapsed', reason: null }),
    ).toBeNull();
    expect(parseHistory(null)).toEqual([]);
  });
});
