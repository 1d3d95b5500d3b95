import { expect, test } from 'vitest';
import { readOptions } from '../../bench/options.ts';

const soakOf = (...args: readonly string[]) => readOptions(['--scenario', 'soak', ...args])?.soak;

test('a soak lasts a minute by default, in windows of five seconds', () => {
  const defaults = { rate: null, publishers: 8, workers: 8, disturb: false };
  expect(soakOf()).toEqual({ seconds: 60, windowSeconds: 5, ...defaults });
  expect(soakOf('--quick')).toEqual({ seconds: 10, windowSeconds: 1, ...defaults });
  expect(soakOf('--seconds', '90', '--window', '30', '--rate', '20', '--workers', '3', '--disturb')).toEqual({
    seconds: 90,
    windowSeconds: 30,
    rate: 20,
    publishers: 8,
    workers: 3,
    disturb: true,
  });
  expect(soakOf('--publishers', '2')?.publishers).toBe(2);
});

test.each([
  [['--scenario', 'soak', '--seconds', '0'], '--seconds: "0" is not a whole number from 1 to 2592000'],
  [['--scenario', 'soak', '--window', '7'], '--window: "7" does not divide the 60 seconds that are measured'],
  [['--scenario', 'soak', '--rate', '1.5'], '--rate: "1.5" is not a whole number from 1 to 100000'],
  [['--scenario', 'soak', '--rate', '9', '--publishers', '4'], '--rate: "9" cannot be combined with --publishers'],
  [['--scenario', 'soak', '--workers', '2000'], '--workers: "2000" is not a whole number from 1 to 1000'],
  [['--scenario', 'soak', '--scenario', 'http', '--csv'], '--csv: prints only the windows of soak'],
  [['--scenario', 'http', '--disturb'], '--disturb: is for soak, not for http'],
  [['--rate', '9'], '--rate: is for soak, not for cpu, http'],
])('%j is refused, with an example of a valid option', (args, reason) => {
  expect(() => readOptions(args)).toThrow(reason);
  expect(() => readOptions(args)).toThrow('; for example: ');
});
