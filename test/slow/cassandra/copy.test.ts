/** `ebbmark copy` moves a queue from SQLite to Cassandra and back, and is killed three times. COPY_TOPICS=1000 makes a million tasks. */
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { openQueue } from '../../../src/index.ts';
import { run, start } from '../../cli/support/run.ts';
import { expectScene, fillScene } from '../../copy/scene.ts';
import { tempDir } from '../../support/temp.ts';
import { database, newKeyspace, queueOn } from './support/keyspace.ts';

const TOPICS = Number(process.env.COPY_TOPICS ?? 20);
/** A heap that holds only a fraction of a million tasks. */
const env = { NODE_OPTIONS: '--max-old-space-size=192' };

async function killAt(line: RegExp, from: string, to: string): Promise<void> {
  const { child, ended } = start(['copy', from, to], { env });
  child.stderr!.on('data', (text: string) => line.test(text) && child.kill('SIGKILL'));
  expect(await ended).toMatchObject({ signal: 'SIGKILL' });
}

async function finish(...args: readonly string[]): Promise<void> {
  const startedAt = performance.now();
  const { code, out, err } = await run(['copy', ...args], { env });
  expect(code, err).toBe(0);
  console.log(`${Math.round((performance.now() - startedAt) / 1_000)} s: ${out}`);
}

test.skipIf(database === null)('a queue survives both ways, and three kills', { timeout: 3_600_000 }, async () => {
  const [first, last] = ['first', 'last'].map((name) => `sqlite:${join(tempDir(), name)}.db`) as [string, string];
  const keyspace = newKeyspace();
  const queue = await openQueue({ store: first });
  const scene = await fillScene(queue, TOPICS, 1_000).finally(() => queue.stop());
  const key = (await run(['keys', 'create', 'me', '--role', 'admin', '--store', first])).out;

  await killAt(/rows copied/, first, `${keyspace}&shards=48`);
  await expect(openQueue({ store: keyspace })).rejects.toThrow('is an incomplete copy');
  await killAt(/rows compared/, first, keyspace);
  await finish(first, keyspace);
  expect(await run(['serve', '--listen', '127.0.0.1:0', '--store', first])).toMatchObject({
    code: 1,
    err: expect.stringContaining('was moved to cassandra://'),
  });
  await expect(openQueue({ store: `${keyspace}&shards=32` })).rejects.toThrow('shards=48');

  await killAt(/rows copied/, keyspace, last);
  await finish(keyspace, last);
  await expect(openQueue({ store: keyspace })).rejects.toThrow('was moved to sqlite:');
  expect((await run(['keys', 'list', '--store', last])).out).toContain(key.split('_')[1]);
  await expectScene(await queueOn(last), scene);

  expect(await run(['unseal', '--store', keyspace])).toMatchObject({ code: 0 });
  await expectScene(await queueOn(keyspace), scene);
});
