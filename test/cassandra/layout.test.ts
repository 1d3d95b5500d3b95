import { expect, test } from 'vitest';
import { messageIdFromKey, messageIdKey } from '../../src/core/message-keys.ts';
import { partitionName } from '../../src/storage/cassandra/partition-layout.ts';

function partitionsOf(idOf: (index: number) => string): number {
  const keys = Array.from({ length: 1_000 }, (_, index) => ({ topic: 't', key: messageIdKey(idOf(index)) }));
  return new Set(keys.map((key) => partitionName('message', key))).size;
}

test('the message ids of a topic are spread over many partitions', () => {
  expect(partitionsOf((index) => `order:${index}`)).toBeGreaterThan(50);
  expect(partitionsOf((index) => messageIdFromKey(`key-${index}`, 0))).toBeGreaterThan(50);
});

test('the tasks of one idempotency key share a partition', () => {
  expect(partitionsOf((index) => messageIdFromKey('key', index))).toBe(1);
});
