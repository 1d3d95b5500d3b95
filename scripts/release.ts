/**
 * Makes a release: sets the version everywhere, dates the changelog, builds the packages into `release/`, commits, and tags.
 * It publishes nothing, but prints the commands for that. If a step fails, it leaves the repository as it was.
 *
 *   npm run release -- 0.2.0
 */
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const root = dirname(import.meta.dirname);
const PACKAGES = ['.', 'clients/node', 'clients/crawlee'];

/** The files that name the version, each with the text in front of it. */
const PLACES: Readonly<Record<string, RegExp>> = {
  'package.json': /^ {2}"version": "/,
  'package-lock.json': /"name": "ebbmark",\s+"version": "/,
  'clients/node/package.json': /^ {2}"version": "/,
  'clients/crawlee/package.json': /^ {2}"version": "|"ebbmark": "\^/,
  'clients/python/pyproject.toml': /^version = "/,
  'examples/frameworks/package.json': /"ebbmark": "\^/,
  'deploy/kubernetes/server.yaml': /\/ebbmark:/,
  'deploy/kubernetes/cassandra.yaml': /\/ebbmark:/,
  'deploy/kubernetes/cassandra-setup.yaml': /\/ebbmark:/,
  'deploy/kubernetes/restore.yaml': /\/ebbmark:/,
};

/**
 * The new text of each file that a release changes, by its path.
 * @param day the date for the changelog, such as 2027-01-31
 * @throws Error if the version is malformed or too low, or the changelog has it already
 */
export function releasedFiles(version: string, day: string): ReadonlyMap<string, string> {
  if (!/^\d+\.\d+\.\d+$/.test(version)) {
    throw new Error(`"${version}" is not a version of three numbers; for example: npm run release -- 0.2.0`);
  }
  const read = (path: string): string => readFileSync(join(root, path), 'utf8');
  const current = JSON.parse(read('package.json')).version as string;
  if (version.localeCompare(current, 'en', { numeric: true }) < 0)
    throw new Error(`${version} is lower than the current version; name ${current} or a higher one`);
  const files = new Map<string, string>();
  for (const [path, before] of Object.entries(PLACES)) {
    const place = new RegExp(`(?<=${before.source})\\d+\\.\\d+\\.\\d+`, 'gm');
    if (read(path).match(place) === null) throw new Error(`failed to find the version in ${path}`);
    files.set(path, read(path).replace(place, version));
  }
  const changelog = read('CHANGELOG.md');
  if (changelog.includes(`## [${version}]`)) throw new Error(`the changelog already has version ${version}`);
  return files.set('CHANGELOG.md', changelog.replace('## [Unreleased]', `$&\n\n## [${version}] - ${day}`));
}

function run(command: string, ...args: readonly string[]): string {
  return execFileSync(command, args, { cwd: root, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });
}

function buildPackages(folder: string): void {
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder);
  for (const client of ['node', 'crawlee', 'python'])
    copyFileSync(join(root, 'LICENSE'), join(root, 'clients', client, 'LICENSE'));
  for (const path of PACKAGES) run('npm', 'pack', '--silent', '--pack-destination', folder, join(root, path));
  run('python3', '-m', 'pip', 'wheel', '--quiet', '--no-deps', '--wheel-dir', folder, './clients/python');
}

function release(version: string): void {
  const files = releasedFiles(version, new Date().toISOString().slice(0, 10));
  const tag = `v${version}`;
  if (run('git', 'status', '--porcelain') !== '') throw new Error('the repository has changes; commit them first');
  if (run('git', 'tag', '--list', tag) !== '') throw new Error(`the tag ${tag} exists already`);
  const folder = join(root, 'release');
  try {
    for (const [path, text] of files) writeFileSync(join(root, path), text);
    buildPackages(folder);
    run('git', 'commit', '--all', '--message', `chore: release ${version}`);
  } catch (error) {
    run('git', 'checkout', '--', ...files.keys());
    throw error;
  }
  run('git', 'tag', '--annotate', '--message', `ebbmark ${version}`, tag);
  const publish = (name: string) => `${name.endsWith('.whl') ? 'twine upload' : 'npm publish'} ./release/${name}`;
  const commands = ['git push --follow-tags', ...readdirSync(folder).map(publish)];
  console.log(`Tagged ${tag}. To publish it:\n\n  ${commands.join('\n  ')}`);
}

if (process.argv[1] === import.meta.filename) release(process.argv[2] ?? '');
