/** The server as a process: its start, its log, and its end by signals. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { readFile, stat, writeFile } from 'node:fs/promises';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { describe, expect, it, onTestFinished } from 'vitest';
import { writeServerRecord } from '../../src/cli/server/pid-file.ts';
import { rawGet, rawPost, sendRaw } from '../http/support/server.ts';
import { freePort } from '../support/free-port.ts';
import { listen } from '../support/listen.ts';
import { tasksOf } from '../support/queue.ts';
import { kill } from '../support/server-process.ts';
import { tempDirForFile, tempStore } from '../support/temp.ts';
import { failed, storeWith } from './support/commands.ts';
import { run, start } from './support/run.ts';
import { type Served, serveWith } from './support/servers.ts';

const directory = tempDirForFile();

/** Gives a program a terminal. Its flags are those of Linux. */
const SCRIPT = '/usr/bin/script';

const serve = (args: readonly string[] = [], env: Readonly<Record<string, string>> = {}): Promise<Served> =>
  serveWith([...(args.includes('--store') ? [] : ['--store', tempStore()]), ...args], { env });

/** Runs a server that is expected to refuse to start. */
const tryServe = (...args: string[]) => run(['serve', '--listen', '127.0.0.1:0', ...args]);

const post = (url: string, path: string, body: unknown) =>
  fetch(url + path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) });

const lease = async (url: string, request: object) =>
  (await (await post(url, '/v1/leases', request)).json()) as { tasks: Record<string, string>[] };

/** Resolves once so many lease calls wait. */
async function untilWaiting(url: string, calls: number): Promise<void> {
  for (;;) {
    const metrics = await (await fetch(`${url}/metrics`)).text();
    if (metrics.includes(`\nebbmark_lease_calls_waiting ${calls}\n`)) return;
  }
}

/** Begins a request and never finishes it. Resolves once the server has received its first bytes. */
async function sendHalfRequest(url: string): Promise<void> {
  await sendRaw(Number(new URL(url).port), rawPost('/v1/topics/a/tasks', '{', 1_000));
  await fetch(`${url}/healthz`);
}

describe('ebbmark serve', () => {
  it('keeps leases while it stalls, as on a disk that hangs', async () => {
    const { url, child } = await serve();
    await post(url, '/v1/topics/mail/tasks', { tasks: [{ payload: 1, maxAttempts: 1 }] });
    const { tasks } = await lease(url, { topics: ['mail'], leaseMs: 2_000 });
    child.kill('SIGSTOP');
    await expect(fetch(`${url}/healthz`, { signal: AbortSignal.timeout(3_000) })).rejects.toThrow();
    child.kill('SIGCONT');
    await fetch(`${url}/healthz`);
    await post(url, '/v1/leases/settle', { ack: [{ leaseId: tasks[0]!.leaseId }] });
    const task = await fetch(`${url}/v1/topics/mail/tasks/${tasks[0]!.id}`);
    expect(await task.json()).toMatchObject({ state: 'done' });
  });

  it.each([0, 20_000])('leases nothing to a call that was given up in a stall, with waitMs %i', async (waitMs) => {
    const { url, child } = await serve();
    await post(url, '/v1/topics/mail/tasks', { tasks: [{ payload: 1, maxAttempts: 1 }] });
    const raw = await sendRaw(Number(new URL(url).port), rawGet('/healthz'));
    await raw.until(/HTTP\/1\.1 200 /);
    child.kill('SIGSTOP');
    raw.socket.write(rawPost('/v1/leases', JSON.stringify({ topics: ['mail'], waitMs })));
    await expect(fetch(`${url}/healthz`, { signal: AbortSignal.timeout(3_000) })).rejects.toThrow();
    raw.socket.destroy();
    child.kill('SIGCONT');
    await fetch(`${url}/healthz`);
    expect((await lease(url, { topics: ['mail'], waitMs: 5_000 })).tasks).toMatchObject([{ attempt: 1 }]);
  });

  it.each(['SIGTERM', 'SIGINT'] as const)(
    'ends by %s with 0 within five seconds, long polls answered',
    async (signal) => {
      const server = await serve();
      const polls = [1, 2, 3].map(() => post(server.url, '/v1/leases', { topics: ['quiet'], waitMs: 60_000 }));
      await untilWaiting(server.url, 3);
      const at = performance.now();
      server.child.kill(signal);
      for (const poll of polls) expect(await (await poll).json()).toEqual({ tasks: [] });
      expect(await server.ended).toMatchObject({ code: 0, signal: null, err: '' });
      expect(performance.now() - at).toBeLessThan(5000);
      expect(server.out()).toContain('"msg":"stopped"');
    },
  );

  it.skipIf(process.platform !== 'linux' || !existsSync(SCRIPT))(
    'greets people at a terminal, and logs JSON elsewhere',
    async () => {
      const command = `exec ${process.execPath} dist/cli.js serve --listen 127.0.0.1:0 --store ${tempStore()}`;
      const shell = spawn(SCRIPT, ['-qefc', command, '/dev/null'], { env: { PATH: process.env.PATH ?? '' } });
      onTestFinished(() => void shell.kill('SIGKILL'));
      const out = await new Promise<string>((resolve) => {
        let text = '';
        shell.stdout.on('data', (chunk) => {
          text += chunk;
          if (text.includes('ada@example.org')) resolve(text);
        });
        shell.once('exit', () => resolve(text));
      });
      const lines = out.replaceAll('\r', '').split('\n');
      const url = /^ {2}Server +(http:\S+)$/m.exec(lines.join('\n'))![1]!;
      expect(lines).toEqual(expect.arrayContaining([`  Dashboard  ${url}/ui/`, `  Status     ${url}/status`]));
      expect(lines).toEqual(expect.arrayContaining([`  export EBBMARK_URL=${url}`]));
      expect(lines.filter((line) => line.startsWith('{'))).toEqual([]);
      expect((await fetch(`${url}/ui/`)).status).toBe(200);
      // Ctrl-C.
      shell.stdin.write('\u0003');
      expect(await once(shell, 'exit')).toEqual([0, null]);
    },
  );

  it('keeps what it acknowledged over a stop, and over a kill', async () => {
    const store = tempStore();
    for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
      const server = await serve(['--store', store]);
      expect((await post(server.url, '/v1/topics/kept/tasks', { tasks: [{ payload: signal }] })).status).toBe(201);
      server.child.kill(signal);
      await server.ended;
    }
    const server = await serve(['--store', store]);
    const leased = await lease(server.url, { topics: ['kept'], max: 10 });
    expect(leased.tasks.map((task) => task.payload)).toEqual(['SIGTERM', 'SIGKILL']);
  });

  it('takes payloads of 16 MiB', async () => {
    const server = await serve(['--max-payload-bytes', '16m']);
    const payloadBase64 = Buffer.alloc(16 * 1024 * 1024, 7).toString('base64');
    expect((await post(server.url, '/v1/topics/images/tasks', { tasks: [{ payloadBase64 }] })).status).toBe(201);
    const { tasks } = await lease(server.url, { topics: ['images'] });
    expect(tasks[0]!.payloadBase64 === payloadBase64).toBe(true);
  });

  it('serves its status page apart, or nowhere', async () => {
    const apart = await serve(['--status-listen', '127.0.0.1:0']);
    const [, page] = await apart.until(/"url":"([^"]+)\/status"/);
    expect(await (await fetch(`${page}/status`)).text()).toMatch(/^Ebbmark /);
    expect((await fetch(`${apart.url}/status`)).status).toBe(404);
    const nowhere = await serve([], { EBBMARK_STATUS_LISTEN: 'off' });
    expect((await fetch(`${nowhere.url}/status`)).status).toBe(404);
    const { port } = new URL(page!);
    const third = await tryServe('--store', tempStore(), '--status-listen', `127.0.0.1:${port}`);
    expect(third.code).toBe(1);
    expect(third.err).toMatch(
      `127.0.0.1:${port} is in use by another program.\nUse another port:      ebbmark serve --status-listen`,
    );
    apart.child.kill('SIGTERM');
    expect(await apart.ended).toMatchObject({ code: 0 });
  });

  it('takes nothing new into a store that is full', async () => {
    const server = await serve([], { EBBMARK_MAX_STORE_BYTES: '1m' });
    const tasks = tasksOf(10, { payload: 'x'.repeat(100_000) });
    let answer = await post(server.url, '/v1/topics/t/tasks', { tasks });
    while (answer.status === 201) answer = await post(server.url, '/v1/topics/t/tasks', { tasks });
    expect(answer.status).toBe(507);
    expect(answer.headers.get('retry-after')).toBe('30');
    expect(await answer.json()).toMatchObject({ code: 'store-full' });
    const leased = await lease(server.url, { topics: ['t'] });
    const settled = await post(server.url, '/v1/leases/settle', { ack: [{ leaseId: leased.tasks[0]!.leaseId }] });
    expect(await settled.json()).toMatchObject({ ack: [{ ok: true }] });
  });

  it('waits for a request that is on its way, but not for ever', async () => {
    const server = await serve();
    await sendHalfRequest(server.url);
    const at = performance.now();
    server.child.kill('SIGTERM');
    expect(await server.ended).toMatchObject({ code: 0 });
    expect(performance.now() - at).toBeLessThan(5000);
  });

  it('releases the tasks of a worker that leaves during the stop, before it has its answer', async () => {
    const store = tempStore();
    const server = await serve(['--store', store, '--max-payload-bytes', '16m']);
    // The answer must be larger than the buffers of its socket.
    const tasks = [{ payload: 'x'.repeat(16_000_000) }];
    expect((await post(server.url, '/v1/topics/large/tasks', { tasks })).status).toBe(201);
    const { socket } = await sendRaw(Number(new URL(server.url).port), rawPost('/v1/leases', '{}'));
    await once(socket, 'data');
    socket.pause();
    server.child.kill('SIGTERM');
    await server.until(/"msg":"stopping"/);
    socket.resetAndDestroy();
    expect(await server.ended).toMatchObject({ code: 0 });
    const restarted = await serve(['--store', store]);
    expect((await lease(restarted.url, {})).tasks.map(({ attempt }) => attempt)).toEqual([1]);
  });

  it('ends at once by a second signal', async () => {
    const server = await serve();
    await sendHalfRequest(server.url);
    const at = performance.now();
    server.child.kill('SIGTERM');
    await server.until(/"msg":"stopping"/);
    server.child.kill('SIGINT');
    expect((await server.ended).code).toBe(1);
    expect(performance.now() - at).toBeLessThan(2000);
  });

  it('logs no payload, result or metadata at any level, and requests at debug only', async () => {
    const server = await serve(['--log-level', 'trace'], { EBBMARK_TYPO: 'x' });
    const secret = 'canary-7f3a';
    await post(server.url, '/v1/topics/logs/tasks', {
      tasks: [
        { payload: secret, metadata: { secret } },
        { payload: { secret }, priority: 99 },
      ],
    });
    await post(server.url, '/v1/topics/logs/tasks', { tasks: [{ payload: secret, [secret]: 1 }] });
    const leased = await lease(server.url, {});
    await post(server.url, '/v1/leases/settle', { ack: [{ leaseId: leased.tasks[0]!.leaseId, result: secret }] });
    server.child.kill('SIGTERM');
    const { out, err } = await server.ended;
    expect(out + err).not.toContain(secret);
    expect(out).toContain('"route":"/v1/topics/:topic/tasks"');
    expect(out).toContain('"name":"EBBMARK_TYPO"');
    for (const line of out.trim().split('\n'))
      expect(JSON.parse(line)).toMatchObject({ level: expect.any(String), time: expect.any(String) });
  });

  it('listens on other addresses only with keys, or with a word for it', async () => {
    const refused = await run(['serve', '--listen', '0.0.0.0:0', '--store', tempStore()]);
    expect(refused).toMatchObject({ code: 1, out: '' });
    expect(refused.err).toMatch(/ebbmark keys create .*\n.*--allow-public/);
    const open = await run(['serve', '--listen', '0.0.0.0:0', '--require-keys', 'off', '--store', tempStore()]);
    expect(open).toMatchObject({ code: 2, out: '', err: expect.stringContaining('--allow-public') });
    // 127.0.0.2 is loopback: nothing here may really be public.
    const server = await serve(['--listen', '127.0.0.2:0']);
    expect(server.url).toMatch(/^http:\/\/127\.0\.0\.2:\d+$/);
    // Nor is this one: it is nobody's (RFC 5737).
    const page = ['--status-listen', '192.0.2.1:9001', '--allow-public', '--store', tempStore()];
    const apart = await tryServe(...page);
    expect(apart).toMatchObject(failed(1, 'does not have the address 192.0.2.1'));
    expect(apart.out).toContain('ANYONE who reaches the address of the status page');
  });

  it('ignores the keys of its store only on request', async () => {
    const store = tempStore();
    await run(['keys', 'create', 'me', '--role', 'admin', '--store', store]);
    const refused = await tryServe('--store', store);
    expect(refused).toMatchObject(failed(1, 'EBBMARK_REQUIRE_KEYS=on ebbmark serve'));
    const { url } = await serve(['--store', store, '--require-keys', 'off']);
    expect((await fetch(`${url}/v1/topics`)).status).toBe(200);
  });

  it('takes budgets from flags and environment, and warns of memory that is more than half of what there is', async () => {
    const server = await serve(['--max-connections', '2'], {
      EBBMARK_MAX_MEMORY_BYTES: '8388607g',
      EBBMARK_MAX_TASKS: '1',
    });
    expect(server.out()).toMatch(
      /"level":"warn".*"given":9007198180999168,"used":\d+,.*EBBMARK_MAX_MEMORY_BYTES .* is more than half of the machine's memory or of the heap of Node\.js \(--max-old-space-size\); the server uses half/,
    );
    const enqueue = async (count: number) => {
      const tasks = tasksOf(count, { payload: 1 });
      return (await post(server.url, '/v1/topics/budget/tasks', { tasks })).status;
    };
    expect(await enqueue(2)).toBe(413);
    expect(await enqueue(1)).toBe(201);
    await post(server.url, '/v1/leases', {});
    expect(await enqueue(1)).toBe(503);
  });

  it('warns where a body that is allowed finds no room', async () => {
    const server = await serve(['--max-memory-bytes', '4']);
    expect(server.out()).toContain('requests as large as EBBMARK_MAX_BODY_BYTES will be refused');
    expect((await post(server.url, '/v1/topics/budget/tasks', { tasks: [{ payload: 1 }] })).status).toBe(413);
    expect((await fetch(`${server.url}/healthz`)).status).toBe(200);
  });

  it('says nothing of budgets that fit', async () => {
    const server = await serve([], { EBBMARK_MAX_MEMORY_BYTES: '64m' });
    expect(server.out()).not.toContain('"warn"');
  });

  it('does not start with a bad value, and names all of them', async () => {
    const { code, err, out } = await run(['serve', '--log-level', 'loud'], { env: { EBBMARK_MAX_BODY_BYTES: '0' } });
    expect({ code, out }).toEqual({ code: 2, out: '' });
    expect(err.trim().split('\n')).toEqual([
      expect.stringMatching(/^EBBMARK_MAX_BODY_BYTES: "0" is not a size from 1k to 256m; for example: 8m$/),
      expect.stringMatching(/^--log-level: "loud" is not one of trace, .*; for example: info$/),
    ]);
  });

  it('creates no store where it may not', async () => {
    const store = tempStore();
    const { code, err } = await tryServe('--store', store, '--migrate', 'off');
    expect(code).toBe(1);
    expect(err).toContain(`ebbmark migrate --store ${store}`);
    await expect(stat(store.slice('sqlite:'.length))).rejects.toThrow('ENOENT');
    expect((await run(['migrate', '--store', store])).code).toBe(0);
    await serve(['--store', store, '--migrate', 'off']);
  });

  it('refuses a store with another schema version', async () => {
    const store = tempStore();
    await run(['migrate', '--store', store]);
    const setVersion = (version: number): number => {
      const db = new Database(store.slice('sqlite:'.length));
      const before = Number(db.pragma('user_version', { simple: true }));
      db.pragma(`user_version = ${version}`);
      db.close();
      return before;
    };
    const args = ['serve', '--listen', '127.0.0.1:0', '--store', store];
    const current = setVersion(0);
    const older = await run(args);
    expect(older).toMatchObject({ code: 1, out: '' });
    expect(older.err).toMatch(/has a format that this version cannot read/);
    setVersion(999);
    expect(await run(args)).toMatchObject(failed(1, 'was written by a newer Ebbmark'));
    setVersion(current);
    await serve(['--store', store, '--migrate', 'off']);
  });

  it('listens while its cluster is down, says why it is not ready, and ends by a signal', async () => {
    // Port 9 of loopback: nothing listens there.
    const server = await serve(['--store', 'cassandra://127.0.0.1:9/none']);
    const ready = await fetch(`${server.url}/readyz`);
    expect(ready.status).toBe(503);
    expect(await ready.json()).toEqual({
      ready: false,
      reasons: [expect.stringMatching(/not reached its store yet: .*ECONNREFUSED/)],
    });
    const refused = await post(server.url, '/v1/topics/t/tasks', { tasks: [{ payload: 1 }] });
    expect(refused.status).toBe(503);
    expect(refused.headers.get('retry-after')).toBe('2');
    expect(await refused.json()).toMatchObject({ code: 'store-unavailable' });
    server.child.kill('SIGTERM');
    expect(await server.ended).toMatchObject({ code: 0 });
  });

  it('answers probes while it waits for a silent cluster at its start', async () => {
    const sockets: Socket[] = [];
    const silent = createServer((socket) => sockets.push(socket.on('error', () => {})));
    const store = `cassandra://${(await listen(silent)).host}/none`;
    const address = `127.0.0.1:${await freePort()}`;
    const server = start(['serve', '--listen', address, '--store', store, '--base-path', '/q']);
    onTestFinished(() => kill(server));
    await once(silent, 'connection');
    const url = `http://${address}/q`;
    expect((await fetch(`${url}/healthz`)).status).toBe(200);
    const ready = await fetch(`${url}/readyz`);
    expect([ready.status, await ready.json()]).toMatchObject([
      503,
      { reasons: [expect.stringMatching(/is starting/)] },
    ]);
    const refused = await post(url, '/v1/topics/t/tasks', { tasks: [{ payload: 1 }] });
    expect([refused.status, await refused.json()]).toMatchObject([503, { code: 'store-unavailable' }]);
    silent.close();
    for (const socket of sockets) socket.destroy();
    await server.until(/"listening"/);
    expect((await fetch(`${url}/docs/errors`)).status).toBe(200);
  });

  it.each([
    ['http', 80],
    ['https', 443],
  ])('names the server of its store on the default port of %s', async (scheme, port) => {
    const store = await storeWith([]);
    const url = `${scheme}://127.0.0.1:${port}`;
    writeServerRecord(store.slice('sqlite:'.length), { pid: process.pid, url });
    // Ignores an error: if this process cannot take the port, the server cannot either.
    const holder = createServer().listen(port, '127.0.0.1');
    onTestFinished(() => void holder.close());
    await once(holder, 'listening').catch(() => {});
    const second = await run(['serve', '--listen', `127.0.0.1:${port}`, '--store', store]);
    expect(second).toMatchObject(failed(1, `in use by a running server (process ${process.pid}, ${url})`));
  });

  it('does not start on a store that is in use, and leaves the other server running', async () => {
    const store = tempStore();
    const first = await serve(['--store', store]);
    const second = await tryServe('--store', store);
    expect(second.code).toBe(1);
    expect(second.err).toContain(`in use by a running server (process ${first.child.pid}, ${first.url})`);
    expect(second.err).toContain(`--url ${first.url}`);
    expect(second.err).toContain(`kill ${first.child.pid}`);
    // The same command again, as it is typed in the same folder: its port is taken as well.
    const again = await run(['serve', '--listen', first.url.slice('http://'.length), '--store', store]);
    expect(again).toMatchObject({ code: 1, err: second.err });
    const asked = await run(['topics', '--store', store]);
    expect(asked).toMatchObject(failed(1, `--url ${first.url} in place of --store`));
    const migrated = await run(['migrate', '--store', store]);
    expect(migrated).toMatchObject(failed(1, /^Stop it first:/m));
    expect(migrated.err).not.toContain('--url');
    expect((await fetch(`${first.url}/readyz`)).status).toBe(200);
    first.child.kill('SIGTERM');
    await first.ended;
    await expect(stat(`${store.slice('sqlite:'.length)}-server`)).rejects.toThrow('ENOENT');
  });

  it('starts where a server was killed, whatever that one has left', async () => {
    const store = tempStore();
    const first = await serve(['--store', store]);
    first.child.kill('SIGKILL');
    await first.ended;
    expect((await stat(`${store.slice('sqlite:'.length)}-server`)).isFile()).toBe(true);
    const second = await serve(['--store', store]);
    expect((await run(['migrate', '--store', store])).err).toContain(`process ${second.child.pid}, ${second.url}`);
  });

  it('does not start on a store in a folder that is not there', async () => {
    const store = `sqlite:${join(directory, 'nope', 'x.db')}`;
    const { code, err } = await tryServe('--store', store);
    expect(code).toBe(1);
    expect(err).toContain(`the directory ${join(directory, 'nope')} does not exist`);
    await expect(stat(join(directory, 'nope'))).rejects.toThrow('ENOENT');
  });

  it('does not start on a damaged store, and leaves it as it is', async () => {
    const path = join(directory, 'damaged.db');
    await writeFile(path, 'this is a letter to my aunt, not a database'.repeat(100));
    const before = await readFile(path);
    const { code, err } = await tryServe('--store', `sqlite:${path}`);
    expect(code).toBe(1);
    expect(err).toContain(path);
    expect(err).not.toMatch(/\n\s+at /);
    expect((await readFile(path)).equals(before)).toBe(true);
  });

  it('says so when its address is taken, and creates no store', async () => {
    const first = await serve();
    const store = tempStore();
    const { code, err } = await run(['serve', '--listen', first.url.slice('http://'.length), '--store', store]);
    expect(code).toBe(1);
    expect(err).toContain('is in use by another program.\nUse another port:      ebbmark serve --listen 127.0.0.1:');
    await expect(stat(store.slice('sqlite:'.length))).rejects.toThrow('ENOENT');
    const server = await serve(['--store', store]);
    expect(server.out()).toContain(`"path":"${store.slice('sqlite:'.length)}","msg":"created a new store"`);
  });
});
