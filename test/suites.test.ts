import { expect, test } from 'vitest';
import { countsIn, SUITES } from './suites.ts';

test.each([
  [' Test Files  1 failed | 2 passed (3)\n      Tests  1 failed | 30 passed | 2 skipped (33)\n', 30, 1, 2],
  ['=========== 1 failed, 12 passed, 2 skipped, 3 errors in 0.52s ===========\n', 12, 4, 2],
  ['4 passed, 1 warning in 0.10s\n', 4, 0, 0],
  ['2 passed, 0 failed\nstopped the server\n', 2, 0, 0],
  ['\x1B[2m      Tests \x1B[22m \x1B[1m\x1B[32m7 passed\x1B[39m\x1B[22m (7)\n', 7, 0, 0],
])('the closing line of a test runner is read: %s', (output, passed, failed, skipped) => {
  expect(countsIn(output)).toEqual({ passed, failed, skipped });
});

test('other output has no counts', () => {
  expect(countsIn('checked 3 files, 2 passed review\n')).toBeNull();
});

test('CI has time for all suites: forty minutes, of which npm takes three to install', () => {
  let foregroundEnd = 0;
  let backgroundEnd = 0;
  for (const { minutes, background } of SUITES) {
    if (background) backgroundEnd = Math.max(foregroundEnd, backgroundEnd) + minutes;
    else foregroundEnd += minutes;
  }
  expect(Math.max(foregroundEnd, backgroundEnd)).toBeLessThanOrEqual(37);
});
