/**
 * Builds the package `ebbmark-client` into `clients/node/dist`: `ebbmark/client` and `ebbmark/threads`, with their declarations.
 * The code is CommonJS, which `import`, `require` and Jest can all load. So no process has two copies.
 */
import { cpSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { build as bundle } from 'rolldown';
import manifest from '../clients/node/package.json' with { type: 'json' };
import { build } from './build.ts';

const root = dirname(import.meta.dirname);
const target = join(root, 'clients/node/dist');
const isInstalled = (name: string): boolean => name.startsWith('node:') || name in manifest.dependencies;

/** Copies a declaration file, and all that it imports. @throws if one of them needs a package of the server */
function copyDeclarations(entry: string): void {
  const files = new Set([entry]);
  for (const file of files) {
    const from = join(root, 'dist', file);
    cpSync(from, join(target, file));
    const code = readFileSync(from, 'utf8').replace(/\/\*\*.*?\*\//gs, '');
    for (const [, name = ''] of code.matchAll(/(?:\bfrom |\bimport\()['"]([^'"]+)['"]/g)) {
      if (name.startsWith('.')) files.add(join(dirname(file), name.replace(/\.[jt]s$/, '.d.ts')));
      else if (!isInstalled(name)) throw new Error(`failed to build the client: ${file} imports the package ${name}`);
    }
  }
}

await build();
rmSync(target, { recursive: true, force: true });
copyDeclarations('client/index.d.ts');
copyDeclarations('threads/index.d.ts');
cpSync(join(root, 'LICENSE'), join(target, 'LICENSE'));
await bundle({
  cwd: root,
  // The pool finds its worker by a relative path, so both keep their folder.
  input: {
    index: 'src/client/index.ts',
    'threads/index': 'src/threads/index.ts',
    'threads/worker': 'src/threads/worker.ts',
  },
  platform: 'node',
  external: isInstalled,
  output: { dir: target, format: 'cjs', sourcemap: true },
});
