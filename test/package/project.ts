/** Packs Ebbmark as it would be published, and installs it into new projects. */
import { execFile } from 'node:child_process';
import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';

export const run = promisify(execFile);
export const root = resolve(import.meta.dirname, '../..');
export const TSC = join(root, 'node_modules/@typescript/native/bin/tsc');

export interface Project {
  readonly path: string;
  readonly tarball: string;
  /** What npm said during the installation. */
  readonly said: string;
  write(name: string, text: string): Promise<string>;
  /** Runs Node.js in the project. @returns what it prints */
  node(...args: readonly string[]): Promise<string>;
  remove(): Promise<void>;
}

/**
 * @param files are copied into the project first
 * @param packages are installed beside Ebbmark
 * @param folders further packages of this repository, which are packed and installed too
 */
export async function install(
  files: string | null = null,
  packages: readonly string[] = [],
  folders: readonly string[] = [],
): Promise<Project> {
  const path = await mkdtemp(join(tmpdir(), 'ebbmark-package-'));
  const write = async (name: string, text: string): Promise<string> => {
    const target = join(path, name);
    await mkdir(dirname(target), { recursive: true });
    await writeFile(target, text);
    return target;
  };
  if (files === null) await write('package.json', JSON.stringify({ name: 'project', version: '1.0.0', private: true }));
  else await cp(files, path, { recursive: true });
  const pack = async (cwd: string): Promise<string> =>
    (await run('npm', ['pack', '--silent', '--pack-destination', path], { cwd })).stdout.trim().split('\n').at(-1)!;
  const tarball = await pack(root);
  const others = await Promise.all(folders.map(async (folder) => `./${await pack(join(root, folder))}`));
  // Without scripts, because the package must need no compiler.
  const options = ['--prefer-offline', '--ignore-scripts', '--no-audit', '--no-fund'];
  const { stderr } = await run('npm', ['install', `./${tarball}`, ...others, ...packages, ...options], { cwd: path });
  return {
    path,
    tarball: join(path, tarball),
    said: stderr,
    write,
    node: async (...args) => (await run(process.execPath, args, { cwd: path })).stdout,
    remove: () => rm(path, { recursive: true, force: true }),
  };
}
