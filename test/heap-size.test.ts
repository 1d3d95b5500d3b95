import { getHeapStatistics } from 'node:v8';
import { expect, onTestFinished, test, vi } from 'vitest';
import { heapSize } from '../src/heap-size.ts';

const [MIB, LIMIT] = [1024 * 1024, getHeapStatistics().heap_size_limit];

test.each([
  ['', LIMIT],
  ['--max-old-space-size=0', LIMIT],
  ['--max-old-space-size=99999999', LIMIT],
  ['--max-old-space-size=128 --enable-source-maps', 128 * MIB],
  ['--max-old-space-size=128 --max_old_space_size=64', 64 * MIB],
])('with the options "%s", budgets leave out the young generation if its size is known', (options, bytes) => {
  vi.stubEnv('NODE_OPTIONS', options);
  onTestFinished(() => void vi.unstubAllEnvs());
  expect(heapSize()).toBe(bytes);
});
