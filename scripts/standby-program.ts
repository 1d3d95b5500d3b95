/**
 * Compiles `src/client/standby-thread.ts` into the string in `src/client/standby-program.ts`.
 *
 * The `toString()` of a function would need no such step. But a user's bundler rewrites functions to call its helpers,
 * such as esbuild's `__name`, and the thread lacks those.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { transformSync } from 'esbuild';

const SOURCE = new URL('../src/client/standby-thread.ts', import.meta.url);
export const TARGET = new URL('../src/client/standby-program.ts', import.meta.url);

export function generate(): string {
  const { code } = transformSync(readFileSync(SOURCE, 'utf8'), { loader: 'ts', format: 'cjs', target: 'node20' });
  return [
    '// Generated from standby-thread.ts by `npm run generate:standby`. Do not edit.',
    `export const PROGRAM: string = \`\n'use strict';\n${code.replace(/[\\`$]/g, '\\$&')}\`;\n`,
  ].join('\n');
}

if (process.argv[1] === import.meta.filename) writeFileSync(TARGET, generate());
