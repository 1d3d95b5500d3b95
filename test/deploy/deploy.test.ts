/** The files that users copy to run Ebbmark: what can be checked without Docker, systemd or Kubernetes running. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { parse, parseAllDocuments } from 'yaml';
import { SERVER_SETTINGS, settingsTable } from '../../src/cli/config/settings.ts';
import { tempDir } from '../support/temp.ts';

const run = promisify(execFile);
const root = resolve(import.meta.dirname, '../..');
const read = (path: string): Promise<string> => readFile(join(root, path), 'utf8');

test('the build context has exactly the files that the Dockerfile copies', async () => {
  const copies = [...(await read('deploy/Dockerfile')).matchAll(/^COPY (?!--from)(.+) \S+$/gm)];
  const copied = new Set(copies.flatMap(([, sources]) => sources!.split(' ')));
  const lines = (await read('deploy/Dockerfile.dockerignore'))
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'));
  // Everything is ignored, then some names are let in again.
  expect(lines[0]).toBe('*');
  expect(lines.slice(1).sort()).toEqual([...copied].map((name) => `!${name}`).sort());
  expect(await readdir(root)).toEqual(expect.arrayContaining([...copied]));
});

test('the compose file starts the server on Cassandra, with valid settings', async () => {
  const { services, volumes } = parse(await read('docker-compose.yml'));
  const { build, environment, depends_on: dependencies } = services.ebbmark;
  expect(await read(join(build.context, build.dockerfile))).toContain('ENTRYPOINT');
  for (const name of Object.keys(environment)) expect(settingsTable(SERVER_SETTINGS)).toContain(name);
  const { protocol, hostname } = new URL(environment.EBBMARK_STORE);
  expect(protocol).toBe('cassandra:');
  expect(dependencies).toEqual({ [hostname]: { condition: 'service_healthy' } });
  expect(services[hostname]).toHaveProperty('healthcheck');
  const mounted = Object.values<{ volumes?: string[] }>(services).flatMap((service) => service.volumes ?? []);
  expect(mounted.map((volume) => volume.split(':')[0])).toEqual(Object.keys(volumes));
});

test('systemd accepts the units', async ({ skip }) => {
  const hasSystemd = await run('systemd-analyze', ['--version']).catch(() => null);
  if (hasSystemd === null) return skip('there is no systemd-analyze');
  const directory = tempDir();
  for (const name of await readdir(join(root, 'deploy/systemd'))) {
    const unit = (await read(`deploy/systemd/${name}`)).replace(/^ExecStart=\w+/m, `ExecStart=${process.execPath}`);
    await writeFile(join(directory, name), unit);
    const { stdout, stderr } = await run('systemd-analyze', ['verify', join(directory, name)]);
    expect(stdout + stderr).toBe('');
  }
});

/** Runs the steps of the pod in processes: the container that makes the first key, then the server, then the probes. */
test('the server of the StatefulSet starts with its first key, and answers its probes', async () => {
  const [set] = parseAllDocuments(await read('deploy/kubernetes/server.yaml')).map((document) => document.toJS());
  const { initContainers, containers } = set.spec.template.spec;
  const data = tempDir();
  const env = { ...process.env, EBBMARK_STORE: `sqlite:${data}/ebbmark.db` };
  const [shell, ...options] = initContainers[0].command;
  const script = initContainers[0].args[0].replaceAll('/data', data);
  await run(shell, [...options, script], { cwd: root, env });
  const key = await readFile(join(data, 'admin.key'), 'utf8');
  // A pod that starts again keeps its key.
  await run(shell, [...options, script], { cwd: root, env });
  expect(await readFile(join(data, 'admin.key'), 'utf8')).toBe(key);

  const [{ env: settings, ...container }] = containers;
  expect(settings).toEqual([{ name: 'EBBMARK_LISTEN', value: '0.0.0.0:8080' }]);
  const server = spawn(process.execPath, ['dist/cli.js', 'serve', '--listen', '127.0.0.1:0', '--require-keys', 'on'], {
    cwd: root,
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  onTestFinished(() => void server.kill('SIGKILL'));
  let url = '';
  for await (const line of createInterface(server.stdout)) {
    ({ url } = JSON.parse(line));
    if (url !== undefined) break;
  }
  for (const probe of ['readinessProbe', 'livenessProbe', 'startupProbe']) {
    expect((await fetch(url + container[probe].httpGet.path)).status, probe).toBe(200);
  }
  const tasks = `${url}/v1/topics/t/tasks`;
  expect((await fetch(tasks)).status).toBe(401);
  expect((await fetch(tasks, { headers: { authorization: `Bearer ${key.trim()}` } })).status).not.toBe(401);
  const ended = once(server, 'exit');
  server.kill('SIGTERM');
  expect(await ended).toEqual([0, null]);
});
