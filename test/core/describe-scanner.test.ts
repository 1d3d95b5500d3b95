import { expect, it } from 'vitest';
import { describeScanner } from '../../src/core/describe-scanner.ts';
import { NO_REPAIRS } from '../../src/engine/scanner-protocol.ts';

const timeText = (ms: number): string => `t${ms}`;

it('says that no pass has finished', () => {
  expect(describeScanner({ lastPass: null, repairs: NO_REPAIRS, lastRepairAt: null }, timeText)).toBe(
    'The completion scanner has not finished its first pass.\nIt has made no repairs.',
  );
});

it('gives the time span of the last pass, and the kinds of repairs that have occurred', () => {
  const lastPass = { startedAt: 1_000, finishedAt: 74_000 };
  const scanner = { lastPass, repairs: { ...NO_REPAIRS, timers: 2 }, lastRepairAt: 5_000 };
  expect(describeScanner(scanner, timeText).split('\n')).toEqual([
    'The completion scanner read each checkpoint at least once',
    'from t1000 to t74000 (1 min 13 s).',
    'Its last repair was at t5000. All repairs:',
    'timers: 2',
  ]);
});
