/** Runs the quick parts of the model. `npm run model` explores all scenarios. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

const run = promisify(execFile);
const MODEL = join(import.meta.dirname, 'journal.mjs');

test('the invariants hold in each order of steps', { timeout: 120_000 }, async () => {
  const { stdout } = await run(process.execPath, [MODEL, '--scenario', 'late']);
  expect(stdout).toContain('OK, all states explored');
});

test.each(['no-close', 'one-timestamp', 'give-unwritten'])(
  'the model catches the bug %s',
  { timeout: 60_000 },
  async (variant) => {
    const found = run(process.execPath, [MODEL, '--variant', variant]);
    await expect(found).rejects.toMatchObject({ code: 1, stdout: expect.stringContaining('VIOLATION') });
  },
);
