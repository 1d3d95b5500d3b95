import { expect, test } from 'vitest';
import { messageIdFromKey, messageIdKey } from '../../src/core/message.ts';
import { partitionName } from '../../src/storage/cassandra/layout.ts';

function partitionsOf(idOf: (nth: number) => string): number {
  const keys = Array.from({ length: 1_000 }, (_, nth) => ({ topic: 't', key: messageIdKey(idOf(nth)) }));
  return new Set(keys.map((key) => partitionName('message', key))).size;
}

test('the message ids of a topic are spread over many partitions', () => {
  expect(partitionsOf((nth) => `order:${nth}`)).toBeGreaterThan(50);
  expect(partitionsOf((nth) => messageIdFromKey(`key-${nth}`, 0))).toBeGreaterThan(50);
});

test('the tasks of one idempotency key share a partition', () => {
  expect(partitionsOf((nth) => messageIdFromKey('key', nth))).toBe(1);
});
