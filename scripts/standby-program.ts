/**
 * Compiles `src/client/standby-thread.ts` into the string in `src/client/standby-program.ts`.
 *
 * The `toString()` of a function would need no such step. But a user's bundler rewrites functions to call its helpers,
 * such as esbuild's `__name`, and the thread lacks those.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildSync } from 'esbuild';

export const TARGET = new URL('../src/client/standby-program.ts', import.meta.url);

export function generate(): string {
  const { outputFiles } = buildSync({
    absWorkingDir: join(import.meta.dirname, '../src/client'),
    entryPoints: ['standby-thread.ts'],
    bundle: true,
    platform: 'node',
    target: 'node26',
    write: false,
  });
  return [
    '// Generated from standby-thread.ts by `npm run generate:standby`. Do not edit.',
    `export const PROGRAM: string = \`\n${outputFiles[0]!.text.replace(/[\\`$]/g, '\\$&')}\`;\n`,
  ].join('\n');
}

if (process.argv[1] === import.meta.filename) writeFileSync(TARGET, generate());
