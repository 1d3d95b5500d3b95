/** The files that users copy to run Ebbmark: what can be checked without Docker, systemd or Kubernetes running. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { get } from 'node:http';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { parse, parseAllDocuments } from 'yaml';
import { readServerSettings, unknownSettings } from '../../src/cli/config/read.ts';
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

const compose = parse(await read('docker-compose.yml'), { merge: true });
const manifests = async (name: string) =>
  parseAllDocuments(await read(`deploy/kubernetes/${name}`)).map((document) => document.toJS());
const variablesOf = (container: { env: readonly { name: string; value: string }[] }): Record<string, string> =>
  Object.fromEntries(container.env.map(({ name, value }) => [name, value]));

/** Starts a server on a free port of loopback. @returns its process and its URL */
async function serve(env: NodeJS.ProcessEnv, ...flags: readonly string[]) {
  const server = spawn(process.execPath, ['dist/cli.js', 'serve', '--listen', '127.0.0.1:0', ...flags], {
    cwd: root,
    env: { ...process.env, ...env },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  onTestFinished(() => void server.kill('SIGKILL'));
  for await (const line of createInterface(server.stdout)) {
    const { url }: { url?: string } = JSON.parse(line);
    if (url !== undefined) return { server, url };
  }
  throw new Error('the server ended before it listened');
}

test('the compose file starts two servers on Cassandra, which only its proxy publishes', async () => {
  const { proxy, ebbmark, migrate, ...others } = compose.services;
  expect(await read(join(migrate.build.context, migrate.build.dockerfile))).toContain('ENTRYPOINT');
  expect(unknownSettings(ebbmark.environment)).toEqual([]);
  const { store, listen } = readServerSettings({}, ebbmark.environment);
  expect(store).toEqual({ kind: 'cassandra', text: migrate.environment.EBBMARK_STORE });
  expect(others[new URL(store.text).hostname]).toHaveProperty('healthcheck');
  expect(ebbmark).toMatchObject({ image: migrate.image, deploy: { replicas: 2 } });
  expect(await read(proxy.volumes[0].split(':')[0])).toContain(` ebbmark:${listen.port} `);
  const published = Object.values<{ ports?: string[] }>(compose.services).flatMap(({ ports }) => ports ?? []);
  expect(published).toEqual(['127.0.0.1:8080:8080']);
});

test('a server with the settings of the compose file answers its proxy and its peers, but no web page', async () => {
  const advertise = ['--advertise', 'http://one.example:8080'];
  const { url } = await serve(
    compose.services.ebbmark.environment,
    '--store',
    'sqlite::memory:',
    '--migrate',
    'on',
    ...advertise,
  );
  const statusFor = async (host: string): Promise<number> => {
    const [answer] = await once(get(`${url}/v1/topics`, { headers: { host }, agent: false }), 'response');
    return answer.resume().statusCode;
  };
  for (const host of ['localhost:8080', 'Proxy:8080', '172.18.0.3:8080', '[fd00::3]:8080', 'one.example:8080']) {
    expect(await statusFor(host), host).toBe(200);
  }
  for (const host of ['other.example:8080', 'proxy.other.example', '172.18.0.3.other.example']) {
    expect(await statusFor(host), host).toBe(403);
  }
});

test('the servers of the Deployment have valid settings, a Service and a disruption budget', async () => {
  const [config] = await manifests('cassandra-setup.yaml');
  const [deployment, budget, service] = await manifests('cassandra.yaml');
  const { metadata, spec } = deployment.spec.template;
  expect(spec.containers[0].envFrom[0].configMapRef.name).toBe(config.metadata.name);
  const env = { ...config.data, ...variablesOf(spec.containers[0]) };
  expect(unknownSettings(env)).toEqual([]);
  const { store, listen } = readServerSettings({}, env);
  expect([store.kind, listen.port]).toEqual(['cassandra', spec.containers[0].ports[0].containerPort]);
  expect([budget.spec.selector.matchLabels, service.spec.selector]).toEqual([metadata.labels, metadata.labels]);
});

test('the server on SQLite and the servers on Cassandra share no Service', async () => {
  const [single, cluster] = [(await manifests('server.yaml')).at(-1), (await manifests('cassandra.yaml')).at(-1)];
  expect(single.metadata.name).not.toBe(cluster.metadata.name);
  expect(single.spec.selector).not.toEqual(cluster.spec.selector);
});

test.each(['server.yaml', 'cassandra.yaml'])('the pods of %s have room for twice their heap', async (name) => {
  const [container] = (await manifests(name))[0].spec.template.spec.containers;
  const heapMiB = Number(variablesOf(container).NODE_OPTIONS!.replace('--max-old-space-size=', ''));
  expect(container.resources.limits.memory).toBe(`${(2 * heapMiB) / 1024}Gi`);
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

test("the server's unit lets Node.js list the machine's addresses", async () => {
  expect(await read('deploy/systemd/ebbmark.service')).toMatch(/^RestrictAddressFamilies=.*\bAF_NETLINK\b/m);
});

/** Runs the steps of the pod in processes: the container that makes the first key, then the server, then the probes. */
test('the server of the StatefulSet starts with its first key, and answers its probes', async () => {
  const [set] = await manifests('server.yaml');
  const { initContainers, containers } = set.spec.template.spec;
  const data = tempDir();
  const env = { ...process.env, EBBMARK_STORE: `sqlite:${data}/ebbmark.db` };
  const [shell, ...options] = initContainers[0].command;
  const script = initContainers[0].args[0].replaceAll('/data', data).replace('ebbmark keys', 'node dist/bin.cjs keys');
  await run(shell, [...options, script], { cwd: root, env });
  const key = await readFile(join(data, 'admin.key'), 'utf8');
  // A pod that starts again keeps its key.
  await run(shell, [...options, script], { cwd: root, env });
  expect(await readFile(join(data, 'admin.key'), 'utf8')).toBe(key);

  const [container] = containers;
  const { server, url } = await serve({ ...env, ...variablesOf(container) }, '--require-keys', 'on');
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
