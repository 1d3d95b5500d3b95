import { expect, test } from 'vitest';
import { throttledWarnings } from '../../src/api/logger.ts';

test('each message is logged once in ten seconds, with a count of its repeats', () => {
  const lines: unknown[] = [];
  let now = 5;
  const warn = throttledWarnings({ warn: (fields, message) => lines.push([message, fields]) }, () => now);
  for (let index = 0; index < 4; index++) warn({ index }, 'refused');
  warn({ index: 0 }, 'closed');
  now += 10_000;
  warn({ index: 4 }, 'refused');
  warn({ index: 1 }, 'closed');
  expect(lines).toEqual([
    ['refused', { index: 0 }],
    ['closed', { index: 0 }],
    ['refused', { index: 4, more: 3 }],
    ['closed', { index: 1 }],
  ]);
});
