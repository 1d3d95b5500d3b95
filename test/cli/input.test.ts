/** Input that the command line must not misread. The commands run in this process. */
import { execFileSync } from 'node:child_process';
import { open, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { createProgram } from '../../src/cli/command-tree.ts';
import { HttpQueue } from '../../src/client/http-queue.ts';
import { TASK_FIELDS } from '../../src/core/fields.ts';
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

it('enqueue --lines sends a line while its pipe stays open', async () => {
  const path = join(tempDir(), 'pipe');
  execFileSync('mkfifo', [path]);
  const output = ebbmark('enqueue', 'piped', '--lines', '--file', path);
  const pipe = await open(path, 'w');
  await pipe.write('1\n');
  const tasks = await server.queue.lease({ topics: ['piped'], waitMs: 5_000 });
  await pipe.close();
  expect([tasks.length, await output]).toEqual([1, expect.stringContaining('1 enqueued')]);
});

it('enqueue --lines starts a new call before a line that does not fit', async () => {
  const path = join(tempDir(), 'input');
  await writeFile(path, `1\n"${'x'.repeat(600_000)}"\n`.repeat(5));
  const enqueue = vi.spyOn(HttpQueue.prototype, 'enqueue');
  onTestFinished(() => enqueue.mockRestore());
  await ebbmark('enqueue', 'large', '--lines', '--file', path);
  expect(enqueue).toHaveBeenCalledTimes(10);
});

it('cancel-tasks takes short ids, and exits with 1 after a refusal', async () => {
  onTestFinished(() => {
    process.exitCode = undefined;
  });
  const { id } = await server.queue.enqueue('unwanted', { payload: 1 });
  const answer = await ebbmark('cancel-tasks', 'unwanted', '--ids', id!.slice(0, 26), '--ids', 'unknown');
  expect([JSON.parse(answer).cancelled, process.exitCode]).toEqual([1, 1]);
});

it('refuses a day that its month does not have', async () => {
  await expect(ebbmark('enqueue', 't', '1', '--run-at', '2021-02-29T08:00:00Z')).rejects.toThrow('is not a time');
  await ebbmark('enqueue', 't', '1', '--run-at', '2020-02-29T23:00:00-05:00');
});

it.each(['topics', 'top-topics'])('%s takes a prefix with a *, as other commands do', async (command) => {
  await server.queue.enqueue('mail/a', { payload: 1 });
  for (const prefix of ['mail/*', '*']) expect(await ebbmark(command, '--prefix', prefix)).toContain('mail/a');
});

it('enqueue has a flag for each option of a task', () => {
  const { options } = createProgram({}).commands.find((command) => command.name() === 'enqueue')!;
  const flags = options.map((option) => option.attributeName());
  expect([...TASK_FIELDS].filter((field) => !flags.includes(field.replace(/Ms$/, '')))).toEqual(['payload']);
});

it('passes on time-outs, snoozes, filters and preconditions', async () => {
  const line = (text: string) => ebbmark(...text.split(' '));
  await line('enqueue flags "needle" --max-run 5m');
  const { id, leaseId, maxRunMs } = (await server.queue.lease({ topics: ['flags'] }))[0]!;
  expect(maxRunMs).toBe(300_000);
  await line(`release ${leaseId} --delay 1h`);
  await expect(line(`cancel flags ${id} --if-state ready`)).rejects.toThrow('task-changed');
  await line(`reschedule flags ${id} --if-state delayed --run-at 2020-01-31T08:00:00Z`);
  expect(await line('tasks flags --state ready --contains needle')).toContain('needle');
  expect(await line('tasks flags --contains hay')).toContain('No task matches');
  await expect(line('set flags maxInFlight=2 --if-own {"maxInFlight":1}')).rejects.toThrow('settings-conflict');
  expect(await ebbmark('schedule', 'set', 'daily', 'flags', '0 8 * * *', '--paused')).toMatch(/paused +yes/);
  expect(await line('schedule list --prefix other')).not.toContain('daily');
});
