/** The README, as a newcomer goes through it: its commands and its programs. */
import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { runPage } from './support/run-page.ts';

const isThere = (shell: string): boolean => spawnSync(shell, ['-c', ':']).status === 0;

// `npm start` builds first.
const TIMEOUT_MS = 240_000;

test.for(['bash', 'zsh'] as const)(
  'a worker and a publisher, in %s',
  { timeout: TIMEOUT_MS },
  async (shell, { skip }) => {
    skip(!isThere(shell), `${shell} is not installed`);
    const { out } = await runPage('README.md', shell);
    const order = out.match(/^mail\/\S+ \d$/gm)!;
    expect(order).toHaveLength(7);
    expect(order.indexOf('mail/tiny-shop 1')).toBeLessThan(order.indexOf('mail/big-corp 3'));
    expect(out).toContain('{ sent: true }\n');
    expect(out).toContain('Sending a mail to ada@example.org\n');
  },
);
