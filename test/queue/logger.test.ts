import { expect, test } from 'vitest';
import { throttledWarnings } from '../../src/api/logger.ts';

test('one line of each message goes out in ten seconds, and tells of the others', () => {
  const lines: unknown[] = [];
  let now = 5;
  const warn = throttledWarnings({ warn: (fields, message) => lines.push([message, fields]) }, () => now);
  for (let nth = 0; nth < 4; nth++) warn({ nth }, 'refused');
  warn({ nth: 0 }, 'closed');
  now += 10_000;
  warn({ nth: 4 }, 'refused');
  warn({ nth: 1 }, 'closed');
  expect(lines).toEqual([
    ['refused', { nth: 0 }],
    ['closed', { nth: 0 }],
    ['refused', { nth: 4, more: 3 }],
    ['closed', { nth: 1 }],
  ]);
});
