/** Commands that open a store themselves, with `--store`. */
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { openQueue } from '../../src/index.ts';
import { tempDir } from '../support/temp.ts';
import { run } from './support/run.ts';

// On a busy machine a process can take ten seconds to start.
vi.setConfig({ testTimeout: 180_000 });

async function newStore(): Promise<string> {
  const store = `sqlite:${join(tempDir(), 'queue.db')}`;
  await (await openQueue({ store })).stop();
  return store;
}

it('obeys the limit on payloads in the environment', async () => {
  const args = ['enqueue', 'mail', JSON.stringify('x'.repeat(2_000)), '--store', await newStore()];
  const { out } = await run(args, { env: { EBBMARK_MAX_PAYLOAD_BYTES: '1k' } });
  expect(out).toContain('payload-too-large');
});
