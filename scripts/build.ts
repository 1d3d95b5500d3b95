/**
 * Builds the package into `dist`: ES modules by tsc, and CommonJS beside them (`dist/cjs`) by rolldown. Does nothing where
 * no source has changed since the last build.
 *
 * CommonJS is for Jest, whose loader cannot `require` an ES module without a flag. Node itself gets the ES modules from
 * `import` and `require` alike (the condition `module-sync` in package.json), so that no process has two copies.
 *
 * The entry points are the keys of `exports` in package.json: `ebbmark/client` is `src/client/index.ts`.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { cp } from 'node:fs/promises';
import { builtinModules } from 'node:module';
import { basename, dirname, join, relative } from 'node:path/posix';
import type { Plugin } from 'rolldown';
import manifest from '../package.json' with { type: 'json' };
import { LOGO } from '../src/core/logo.ts';
import { describeSetting, SETTINGS } from '../src/core/settings.ts';
import { comment, documentedTypes } from './documented-types.ts';

const root = dirname(import.meta.dirname);
const SOURCES = ['src', 'scripts', 'package.json', 'tsconfig.json'];
const CJS = 'dist/cjs';
/** Holds the hash of the sources. It is written last, so a build that was cut short does not count. */
const STAMP = join(root, 'dist/.built');
/** Packages that exist as ES modules only. They become part of the CommonJS files. */
const BUNDLED = ['p-map', 'tinyqueue'];

const entries = Object.keys(manifest.exports)
  .filter((name) => name !== './package.json')
  .map((name) => join(name, 'index'));

export async function build(): Promise<void> {
  const hash = hashOfSources();
  if (existsSync(STAMP) && readFileSync(STAMP, 'utf8') === hash) return;
  const start = performance.now();
  console.error('building…');
  rmSync(join(root, 'dist'), { recursive: true, force: true });
  const tsc = join(root, 'node_modules/@typescript/native/bin/tsc');
  execFileSync(process.execPath, [tsc, '-p', 'scripts/tsconfig.build.json'], { cwd: root, stdio: 'inherit' });
  // npx sets this mode only at its first call in a clone, and each build replaces the file.
  chmodSync(join(root, manifest.bin.ebbmark), 0o755);
  documentSettings();
  writeFileSync(join(root, 'dist/api/types.d.ts'), documentedTypes());
  await buildCommonJs();
  await buildDashboard();
  writeFileSync(STAMP, hash);
  console.error(`built in ${((performance.now() - start) / 1000).toFixed(1)} s`);
}

/** Adds the description of each topic setting to its type declaration. `TopicSettings` inherits these comments. */
function documentSettings(): void {
  const path = join(root, 'dist/core/settings.d.ts');
  let text = readFileSync(path, 'utf8');
  for (const [name, setting] of SETTINGS) {
    const declaration = `\n    readonly ${name}: {`;
    if (!text.includes(declaration)) throw new Error(`failed to find the declaration of ${name} in ${path}`);
    const about = comment(`${describeSetting(setting)} @default ${JSON.stringify(setting.default)}`).trimEnd();
    text = text.replace(declaration, () => `\n    ${about}${declaration}`);
  }
  writeFileSync(path, text);
}

function hashOfSources(): string {
  const hash = createHash('sha256');
  const add = (path: string): void => {
    if (statSync(path).isDirectory()) {
      for (const name of readdirSync(path).sort()) add(join(path, name));
    } else hash.update(`${relative(root, path)}\0`).update(readFileSync(path));
  };
  for (const path of SOURCES) add(join(root, path));
  return hash.digest('hex');
}

/** All entry points share their code, so that an error thrown by one is of the class that another one exports. */
async function buildCommonJs(): Promise<void> {
  const { build: bundle } = await import('rolldown');
  const nameOf = (entry: string): string => entry.replaceAll('/', '-');
  await bundle({
    cwd: root,
    input: Object.fromEntries(entries.map((entry) => [nameOf(entry), `src/${entry}.ts`])),
    platform: 'node',
    external: isExternal,
    plugins: [gates(nameOf), moduleUrls],
    output: {
      dir: CJS,
      format: 'cjs',
      entryFileNames: 'lib/[name].js',
      chunkFileNames: 'lib/[name]-[hash].js',
      sourcemap: true,
    },
  });
  // The types are the same. TypeScript reads them as those of CommonJS modules here, because of the package.json beside them.
  const isType = (path: string): boolean => path.endsWith('.d.ts') || statSync(path).isDirectory();
  for (const name of readdirSync(join(root, 'dist'))) {
    if (name === basename(CJS)) continue;
    await cp(join(root, 'dist', name), join(root, CJS, name), { recursive: true, filter: isType });
  }
}

/** The pages at `/ui/`: one script and one style sheet. */
async function buildDashboard(): Promise<void> {
  const { build: bundle } = await import('esbuild');
  const [from, to] = [join(root, 'src/dashboard'), join(root, 'dist/dashboard')];
  const entryPoints = [join(from, 'main.tsx'), join(from, 'style.css')];
  await bundle({
    entryPoints,
    outdir: to,
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2022',
    jsx: 'automatic',
    jsxImportSource: 'preact',
  });
  await cp(join(from, 'index.html'), join(to, 'index.html'));
  writeFileSync(join(to, 'mark.svg'), LOGO);
  for (const name of ['preact', 'uplot', 'lucide-preact'])
    await cp(join(root, 'node_modules', name, 'LICENSE'), join(to, `${name}-license.txt`));
}

type Ranges = Readonly<Record<string, string>>;
const { dependencies, peerDependencies }: { dependencies: Ranges; peerDependencies?: Ranges } = manifest;
const packages = Object.keys({ ...dependencies, ...peerDependencies });

const isExternal = (id: string): boolean =>
  id.startsWith('node:') ||
  builtinModules.includes(id) ||
  packages.some((name) => !BUNDLED.includes(name) && (id === name || id.startsWith(`${name}/`)));

/** Each entry point begins with a file that any Node can read. It says so if this Node is too old for the rest. */
const gates = (nameOf: (entry: string) => string): Plugin => ({
  name: 'gates',
  generateBundle() {
    for (const entry of entries) {
      const path = (to: string): string => `./${relative(dirname(entry), to)}`.replace('./..', '..');
      const source = [
        `'use strict';`,
        `var fault = require('${path('../node-version.cjs')}').tooOld(process.version);`,
        'if (fault !== null) throw new Error(fault);',
        `module.exports = require('${path(`lib/${nameOf(entry)}.js`)}');`,
        '',
      ].join('\n');
      this.emitFile({ type: 'asset', fileName: `${entry}.js`, source });
    }
    this.emitFile({ type: 'asset', fileName: 'package.json', source: '{ "type": "commonjs" }\n' });
  },
});

/** Points `import.meta.url` at the ES module of the same source, so that relative paths find the same files. */
const moduleUrls: Plugin = {
  name: 'module-urls',
  transform(code, id) {
    const twin = `../../${relative(join(root, 'src'), id)}`.replace(/\.ts$/, '.js');
    return code.includes('import.meta.url')
      ? { code: code.replaceAll('import.meta.url', `new URL('${twin}', import.meta.url).href`), map: null }
      : null;
  },
};

if (process.argv[1] === import.meta.filename) await build();
