/** Installs programs that only tests need into the user's cache, with Maven or pip. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rename, rm, writeFile } from 'node:fs/promises';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';

const run = promisify(execFile);
const INSTALL_MS = 600_000;

export const cachedPath = (name: string): string =>
  join(process.env.XDG_CACHE_HOME ?? join(homedir(), '.cache'), 'ebbmark', name);

/** Runs a program and says whether it can be started and succeeds. */
export const works = (program: string, ...args: readonly string[]): Promise<boolean> =>
  run(program, args).then(
    () => true,
    () => false,
  );

/** The jars of an artifact and of all it needs. */
export function jarsOf(name: string, group: string, artifact: string, version: string): Promise<string> {
  return installed(`${name}-${version}`, async (directory) => {
    const pom = `${directory}.pom.xml`;
    const dependency = `<groupId>${group}</groupId><artifactId>${artifact}</artifactId><version>${version}</version>`;
    await writeFile(
      pom,
      `<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>ebbmark</groupId><artifactId>${name}</artifactId><version>1</version>
<dependencies><dependency>${dependency}</dependency></dependencies></project>\n`,
    );
    const goal = ['dependency:copy-dependencies', '-DincludeScope=runtime', `-DoutputDirectory=${directory}`];
    await run('mvn', ['-q', '-B', '-f', pom, ...goal], { timeout: INSTALL_MS }).finally(() => rm(pom));
  });
}

/** A Python package with all it needs, for `PYTHONPATH`. */
export function pythonPackages(name: string, ...requirements: readonly string[]): Promise<string> {
  return installed(name, async (directory) => {
    const args = ['-m', 'pip', 'install', '--quiet', '--disable-pip-version-check', '--target', directory];
    await run('python3', [...args, ...requirements], { timeout: INSTALL_MS });
  });
}

/** Returns a cache directory, and fills it on first use. */
async function installed(name: string, fill: (directory: string) => Promise<void>): Promise<string> {
  const target = cachedPath(name);
  if (existsSync(target)) return target;
  await mkdir(join(target, '..'), { recursive: true });
  // Fill a temporary directory and rename it, so that concurrent runs never see a partial installation.
  const temporary = await mkdtemp(`${target}.`);
  try {
    await fill(temporary);
    await rename(temporary, target).catch((error: NodeJS.ErrnoException) => {
      if (!existsSync(target)) throw error;
    });
  } finally {
    await rm(temporary, { recursive: true, force: true });
  }
  return target;
}
