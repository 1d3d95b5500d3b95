/** Stores for commands to work on, a quick way to run commands, and matchers for their outcomes. */
import { expect, vi } from 'vitest';
import { main } from '../../../src/cli/main.ts';
import { openQueue, type TaskInput } from '../../../src/index.ts';
import { tempFile } from '../../support/temp.ts';

/** Splits a command line that has no quotes. */
export const words = (line: string): string[] => line.split(' ');

/** Runs a command without a new process, whose start would take most of a test's time. */
export async function runHere(args: readonly string[], env: Readonly<Record<string, string>> = {}) {
  const spies = [process.stdout, process.stderr].map((stream) => vi.spyOn(stream, 'write').mockReturnValue(true));
  const code = (await main(args, env)) ?? Number(process.exitCode ?? 0);
  const [out = '', err = ''] = spies.map(({ mock }) => mock.calls.map(([text]) => text).join(''));
  for (const spy of spies) spy.mockRestore();
  process.exitCode = undefined;
  return { code, out, err };
}

/** Matches a command that has succeeded with exactly this output. */
export const printed = (out: string) => ({ code: 0, out });

/** Matches a command that has exited with this code, and has this text in its error output. */
export const failed = (code: number, text: string | RegExp) => ({
  code,
  err: typeof text === 'string' ? expect.stringContaining(text) : expect.stringMatching(text),
});

/** Creates a SQLite store with these tasks in the topic `mail`, and returns its address. */
export async function storeWith(tasks: readonly TaskInput[], path = tempFile()): Promise<string> {
  const queue = await openQueue({ store: `sqlite:${path}` });
  for (const task of tasks) await queue.enqueue('mail', task);
  await queue.stop();
  return `sqlite:${path}`;
}
