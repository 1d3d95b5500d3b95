import { execFileSync } from 'node:child_process';
import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import manifest from '../package.json' with { type: 'json' };
import { releasedFiles } from '../scripts/release.ts';

test('a release changes the version in each manifest that has it, and dates the changelog', () => {
  const files = releasedFiles('99.8.7', '2027-01-31');
  const names = ['--include=package.json', '--include=*.toml', '--include=*.yaml', '--exclude-dir=node_modules'];
  const search = ['-rlF', ...names, manifest.version, 'package.json', 'clients', 'deploy', 'examples'];
  const manifests = execFileSync('grep', search, { cwd: resolve(import.meta.dirname, '..'), encoding: 'utf8' });
  for (const path of manifests.trim().split('\n')) {
    expect(files.get(path), path).toContain('99.8.7');
    expect(files.get(path), path).not.toMatch(new RegExp(`["^:]${manifest.version}\\b`));
  }
  expect(files.get('package-lock.json')?.match(/99\.8\.7/g)).toHaveLength(2);
  expect(files.get('CHANGELOG.md')).toContain('## [Unreleased]\n\n## [99.8.7] - 2027-01-31\n');
});

test('a malformed or lower version is refused', () => {
  expect(() => releasedFiles('v1.2', '2027-01-31')).toThrow('npm run release -- 0.2.0');
  expect(() => releasedFiles('0.0.10', '2027-01-31')).toThrow('lower than the current version');
});
