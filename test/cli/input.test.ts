/** Input that the command line must not misread. The commands run in this process. */
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { createProgram } from '../../src/cli/command-tree.ts';
import { serverForFile } from '../http/support/server.ts';
import { tempDir } from '../support/temp.ts';

const server = await serverForFile();

/** Runs a command, and returns its output. */
async function ebbmark(...args: string[]): Promise<string> {
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  try {
    await createProgram({ EBBMARK_URL: server.url }).parseAsync(args, { from: 'user' });
    return write.mock.calls.join('');
  } finally {
    write.mockRestore();
  }
}

it.each([
  ['file', []],
  ['lines', ['--lines']],
])('%s: skips a byte order mark, and refuses text that is not UTF-8', async (topic, flags) => {
  const path = join(tempDir(), 'input');
  await writeFile(path, '"Müller"\n', 'latin1');
  await expect(ebbmark('enqueue', topic, '--file', path, ...flags)).rejects.toThrow('not UTF-8');
  await writeFile(path, '\uFEFF"Müller 日本"\r\n');
  await ebbmark('enqueue', topic, '--file', path, ...flags);
  expect((await server.queue.tasks(topic)).tasks).toMatchObject([{ payload: 'Müller 日本' }]);
});

it('refuses a day that its month does not have', async () => {
  await expect(ebbmark('enqueue', 't', '1', '--run-at', '2021-02-29T08:00:00Z')).rejects.toThrow('is not a time');
  await ebbmark('enqueue', 't', '1', '--run-at', '2020-02-29T23:00:00-05:00');
});

it.each(['topics', 'top-topics'])('%s takes a prefix with a *, as other commands do', async (command) => {
  await server.queue.enqueue('mail/a', { payload: 1 });
  for (const prefix of ['mail/*', '*']) expect(await ebbmark(command, '--prefix', prefix)).toContain('mail/a');
});
