/**
 * Benchmarks measure the build in dist/, which users run. Code that tsx loads from src/ is slower, because esbuild's
 * `keepNames` adds a call for each closure.
 */
import type { Queue } from '../../src/api/queue.ts';
import type { OpenOptions } from '../../src/open.ts';

/** Imports a module by its path below dist/. */
export const built = async <Module>(file: string): Promise<Module> =>
  (await import(new URL(`../../dist/${file}`, import.meta.url).href)) as Module;

export async function openBuiltQueue(store: string, options: Pick<OpenOptions, 'scanner'> = {}): Promise<Queue> {
  const { openQueue } = await built<typeof import('../../src/open.ts')>('open.js');
  return openQueue({ store, ...options });
}
