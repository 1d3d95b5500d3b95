/** The key that a client shows: given, of the environment, or of a file. */
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, expect, it, vi } from 'vitest';
import { Client, type ClientOptions, keyFromEnvironment, QueueError } from '../../src/client/index.ts';
import { bearer, eventually, serverForTest } from '../http/support/server.ts';
import { memoryQueue } from '../support/memory-queue.ts';
import { tempDir } from '../support/temp.ts';
import { times } from '../support/times.ts';
import { clientFor } from './support/queue.ts';

async function startWithKeys() {
  const server = await serverForTest({ needsKeys: true });
  const connect = (options?: ClientOptions) => clientFor(server.url, { onError: () => {}, ...options });
  return { server, connect };
}

afterEach(() => void vi.unstubAllEnvs());

it('a key that is given is shown by every call, and refused once it is revoked', async () => {
  const { server, connect } = await startWithKeys();
  const { id, key } = await server.newKey({ roles: ['produce', 'consume'], prefixes: ['mail/'] });
  const client = connect({ key: ` ${key}\n` });
  void client.subscriber('mail/*').run(async ({ payload }) => payload);
  const handle = await client.publisher().publish('mail/a', 1);
  expect(await handle.result({ timeoutMs: 10_000 })).toBe(1);
  await expect(client.publisher().publish('other', 1)).rejects.toMatchObject({ code: 'forbidden' });
  await server.queue.keys.revokeKey(id);
  await expect(client.publisher().publish('mail/a', 1)).rejects.toMatchObject({ code: 'unauthenticated' });
});

it('a forbidden batch is not resent task by task', async () => {
  const { server, connect } = await startWithKeys();
  const { key } = await server.newKey({ roles: ['produce'], prefixes: ['mail/'] });
  const publisher = connect({ key }).publisher();
  const all = await Promise.allSettled(times(100, (n) => publisher.publish('other', n)));
  for (const one of all) expect(one).toMatchObject({ status: 'rejected', reason: { code: 'forbidden' } });
  const { text } = await server.call('GET', '/metrics', {
    headers: bearer((await server.newKey()).key),
  });
  const calls = /request_duration_seconds_count\{[^}]*method="POST"[^}]*\} (\d+)/.exec(text);
  expect(Number(calls?.[1])).toBeLessThan(10);
});

it('a key of the environment, or of a file, is shown where none is given', async () => {
  const { server, connect } = await startWithKeys();
  const { key } = await server.newKey();
  await expect(connect().publisher().publish('a', 1)).rejects.toMatchObject({ code: 'unauthenticated' });
  const directory = tempDir();
  await writeFile(join(directory, 'key'), `${key}\n`);
  vi.stubEnv('EBBMARK_KEY_FILE', join(directory, 'key'));
  await connect().publisher().publish('a', 1);
  vi.unstubAllEnvs();
  vi.stubEnv('EBBMARK_KEY', key);
  await connect().publisher().publish('a', 1);
  const other = await server.newKey({ prefixes: ['b/'] });
  await expect(connect({ key: other.key }).publisher().publish('a', 1)).rejects.toMatchObject({ code: 'forbidden' });
});

it('an invalid key is refused at once, and the error omits it', async () => {
  const { server, connect } = await startWithKeys();
  const { key } = await server.newKey();
  const wrong = key.slice(0, -1);
  const refused = expect.objectContaining({ code: 'invalid-input', message: expect.not.stringContaining(wrong) });
  expect(() => connect({ key: wrong })).toThrow(refused);
  expect(() => connect({ key: 5 as never })).toThrow(refused);
  vi.stubEnv('EBBMARK_KEY', wrong);
  expect(() => connect()).toThrow(refused);
  // A queue in this process needs none, and asks for none.
  const queue = await memoryQueue();
  new Client(queue).close();
  expect(keyFromEnvironment({})).toBeNull();
  expect(() => keyFromEnvironment({ EBBMARK_KEY: key, EBBMARK_KEY_FILE: '/x' })).toThrow(QueueError);
});

it('over its rate a client waits, and goes on', async () => {
  const { server, connect } = await startWithKeys();
  const { key } = await server.newKey({ rate: { perSecond: 20, burst: 1 } });
  const client = connect({ key });
  const publishers = [1, 2, 3, 4].map(() => client.publisher());
  await Promise.all(publishers.map((publisher, index) => publisher.publish('a', index)));
  await eventually(() => server.queue.status().ready === 4);
});
