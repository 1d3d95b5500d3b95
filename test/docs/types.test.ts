/** Each program in the README and the documentation compiles in strict TypeScript against the package's types, without a cast. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { blocksOf, PAGES, ROOT, readPage } from './support/markdown.ts';

const programs = PAGES.flatMap((page) =>
  blocksOf(readPage(page))
    .filter(({ language, text }) => ['js', 'ts'].includes(language) && /^import /m.test(text))
    .map(({ text, file }, index) => ({ text, name: `${page}-${file ?? index}`.replace(/\W/g, '-') })),
);

/** The suite `package` installs Express, Nest and Crawlee, and runs the programs that need them. */
const hasItsPackages = (text: string): boolean =>
  [...text.matchAll(/from '((?:@[\w-]+\/)?[\w:-]+)/g)].every(
    ([, name]) => name === 'ebbmark' || name!.startsWith('node:') || existsSync(join(ROOT, 'node_modules', name!)),
  );

test('no program has a cast', () => {
  const code = ({ text }: { text: string }) => text.replace(/\/\/ .*|\/\*.*?\*\/|'.*?'|^import .*/gm, '');
  expect(programs.filter((program) => /\bas (?!const\b)|: any\b/.test(code(program)))).toEqual([]);
});

test('each program compiles', { timeout: 180_000 }, async () => {
  // Inside the repository, the name `ebbmark` resolves to the built package.
  await mkdir(join(ROOT, '.cache'), { recursive: true });
  const folder = await mkdtemp(join(ROOT, '.cache/docs-'));
  onTestFinished(() => rm(folder, { recursive: true }));
  const checked = programs.filter(({ text }) => hasItsPackages(text));
  expect(checked.length).toBeGreaterThan(20);
  // JavaScript gives the parameters of its own functions their types in comments, which count only in a JavaScript file.
  for (const { name, text } of checked)
    await writeFile(join(folder, `${name}.${text.includes('@param {') ? 'mjs' : 'mts'}`), text);
  const compilerOptions = {
    ...{ strict: true, noUncheckedIndexedAccess: true, exactOptionalPropertyTypes: true, checkJs: true },
    ...{ module: 'nodenext', target: 'es2023', types: ['node'], skipLibCheck: true, noEmit: true },
  };
  await writeFile(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }));
  const tsc = join(ROOT, 'node_modules/@typescript/native/bin/tsc');
  const compiled = promisify(execFile)(process.execPath, [tsc, '-p', '.'], { cwd: folder });
  expect(await compiled.then(({ stdout }) => stdout).catch(({ stdout, message }) => stdout || message)).toBe('');
});
