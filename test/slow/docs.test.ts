/** Every command and program in the documentation, as a reader pastes them, in both shells. */
import { spawnSync } from 'node:child_process';
import { describe, test } from 'vitest';
import { blocksOf, PAGES, readPage } from '../docs/support/markdown.ts';
import { runPage } from '../docs/support/run-page.ts';

/** Other suites test these pages: `fast` runs the README, and `package` installs and runs the frameworks. */
const ELSEWHERE = ['README.md', 'docs/frameworks.md', 'docs/crawlee.md'];

const pages = PAGES.filter(
  (page) =>
    !ELSEWHERE.includes(page) && blocksOf(readPage(page)).some(({ language, file }) => language === 'sh' || file),
);

/** CI uses one shell, to save time. The README's own test covers both. */
const shells = process.env.CI === undefined ? (['bash', 'zsh'] as const) : (['zsh'] as const);

describe.each(shells)('in %s', (shell) => {
  const isThere = spawnSync(shell, ['-c', ':']).status === 0;
  test.skipIf(!isThere).each(pages)('%s', async (page) => {
    await runPage(page, shell);
  });
});
