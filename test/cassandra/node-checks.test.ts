import type { Host } from 'cassandra-driver';
import { expect, test } from 'vitest';
import { queryEach } from '../../src/storage/cassandra/cql/node-checks.ts';

const BEHAVIOURS: Readonly<Record<string, () => Promise<[]>>> = {
  answers: async () => [],
  fails: () => Promise.reject(new Error('refused')),
  silent: () => new Promise(() => {}),
};

/** Queries nodes that behave as they are named. @returns the number of answers */
async function answersOf(...nodes: readonly string[]): Promise<number> {
  const hosts = nodes.map((address) => ({ address }) as Host);
  return (await queryEach({ rowsOf: ({ address }) => BEHAVIOURS[address]!() }, hosts, 'SELECT', 1)).length;
}

test('a query of each node goes on without a node that is silent or fails', async () => {
  expect(await answersOf('silent', 'answers', 'answers')).toBe(2);
  expect(await answersOf('fails', 'fails', 'answers')).toBe(1);
  await expect(answersOf('fails', 'fails')).rejects.toThrow('refused');
});
