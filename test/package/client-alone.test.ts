/** The package `ebbmark-client`: packed, installed into an empty project, and used against a server. */
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import client from '../../clients/node/package.json' with { type: 'json' };
import server from '../../package.json' with { type: 'json' };
import { serverForTest } from '../http/support/server.ts';
import { tempDir } from '../support/temp.ts';
import { root, run, TSC } from './project.ts';

const PROGRAM = `
  import { Client } from 'ebbmark-client';
  import { isolated } from 'ebbmark-client/threads';
  const client = new Client<{ sum: { payload: number[]; result: number } }>();
  void client.subscriber('sum').run(isolated(new URL('./sum.mjs', import.meta.url)));
  const sum: number = await (await client.publisher().publish('sum', [1, 2, 3])).result();
  console.log(sum, (await client.topic('sum')).counts.ready);
  await client.drain();`;

test('the client has the version of the server, and the same ranges for its packages', () => {
  expect(server).toMatchObject({ version: client.version, dependencies: client.dependencies });
});

test('the client installs without the packages of the server, compiles and runs', async () => {
  const cwd = tempDir();
  await writeFile(join(cwd, 'package.json'), '{ "private": true }');
  await writeFile(join(cwd, 'main.mts'), PROGRAM);
  await writeFile(join(cwd, 'sum.mjs'), 'export default ({ payload }) => payload.reduce((a, b) => a + b);');
  await run('npm', ['pack', '--silent', '--pack-destination', cwd], { cwd: join(root, 'clients/node') });
  const options = ['--prefer-offline', '--no-audit', '--no-fund'];
  await run('npm', ['install', `./${client.name}-${client.version}.tgz`, ...options], { cwd });
  const { packages } = JSON.parse(await readFile(join(cwd, 'package-lock.json'), 'utf8'));
  expect(Object.keys(packages).map((path) => path.replace('node_modules/', ''))).toEqual([
    ...['', '@opentelemetry/api', '@standard-schema/spec', 'ebbmark-client'],
  ]);
  const types = ['--types', 'node', '--typeRoots', join(root, 'node_modules/@types')];
  const compile = [TSC, '--strict', '--module', 'nodenext', '--target', 'es2022', ...types, 'main.mts'];
  expect(await run(process.execPath, compile, { cwd }).catch(({ stdout }) => ({ stdout }))).toMatchObject({
    stdout: '',
  });
  const env = { ...process.env, EBBMARK_URL: (await serverForTest()).url };
  expect((await run(process.execPath, ['main.mjs'], { cwd, env })).stdout).toBe('6 0\n');
});
