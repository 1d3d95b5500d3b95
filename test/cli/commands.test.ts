/** Every command, against a running server and against a stopped one's store. */
import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { createProgram } from '../../src/cli/command-tree.ts';
import { SERVER_SETTINGS, SETTINGS } from '../../src/cli/config/server-settings.ts';
import { openQueue } from '../../src/index.ts';
import { serverForFile } from '../http/support/server.ts';
import { tempDirForFile } from '../support/temp.ts';
import { failed, printed, runHere, storeWith, words } from './support/commands.ts';
import { type Run, type RunOptions, run } from './support/run.ts';

const server = await serverForFile();
const directory = tempDirForFile();

const ebbmark = (args: readonly string[], options: RunOptions = {}): Promise<Run> =>
  run(args, { ...options, env: { EBBMARK_URL: server.url, ...options.env } });

/** Runs a command that has to do, with --json. */
// biome-ignore lint/suspicious/noExplicitAny: answers have every shape
async function json(args: readonly string[], options: RunOptions = {}): Promise<any> {
  const result = await ebbmark([...args, '--json'], options);
  expect(result, JSON.stringify(result)).toMatchObject({ code: 0, err: '' });
  return JSON.parse(result.out);
}

describe('the way of a task, against a running server', () => {
  it('enqueue, task, lease, ack', async () => {
    const flags = words('--priority 7 --message-id m1 --ttl 1h --metadata a=b=c --metadata d=');
    const { id } = await json(['enqueue', 'way', '{"n":1}', ...flags]);
    expect(await json(['task', 'way', id])).toMatchObject({
      state: 'ready',
      priority: 7,
      messageId: 'm1',
      payload: { n: 1 },
      metadata: { a: 'b=c', d: '' },
    });
    const again = await ebbmark(['enqueue', 'way', '2', '--message-id', 'm1']);
    expect(again).toMatchObject({ code: 0, out: expect.stringMatching(new RegExp(`^${id}  .*already there`)) });
    const { tasks } = await json(['lease', 'way', '--max', '5', '--lease', '2m', '--worker', 'me']);
    expect(tasks).toMatchObject([{ id, payload: { n: 1 } }]);
    const acked = await ebbmark(['ack', tasks[0].leaseId, '--result', '{"ok":true}']);
    expect(acked).toMatchObject(printed(`${tasks[0].leaseId}: ok\n`));
    const done = await ebbmark(['task', 'way', id, '--wait', '5s']);
    expect(done.out).toMatch(/^state +done$/m);
    expect(done.out).toMatch(/^result +\{"ok":true\}$/m);
    expect(done.out).toMatch(/^ +1 +me +\d{4}-/m);
  });

  it('enqueue, task, lease and extend with all that goes with them', async () => {
    const at = new Date(Date.now() + 3_600_000).toISOString();
    const later = await json(words(`enqueue more-flags 1 --run-at ${at} --message-id m2 --max-attempts 2`));
    expect(await json(['task', 'more-flags', '--message-id', 'm2'])).toMatchObject({
      id: later.id,
      state: 'delayed',
      dueAt: Date.parse(at),
      maxAttempts: 2,
    });
    const replaced = ['enqueue', 'more-flags', '2', '--message-id', 'm2', '--on-duplicate', 'replace'];
    expect(await json(replaced)).toMatchObject({ deduplicated: true });
    const keyed = ['enqueue', 'more-flags', '3', '--priority', '8', '--idempotency-key', 'k'];
    expect((await json(keyed)).id).toBe((await json(keyed)).id);
    expect(await json(['lease', 'more-flags', '--priority', '7'])).toEqual({ tasks: [] });
    const taken = ['lease', 'more-*', '--priority', '8', '--max', '9', '--max-per-topic', '1', '--order', 'priority'];
    const { tasks } = await json(taken);
    expect(tasks).toHaveLength(1);
    const [extended] = await json(['extend', tasks[0].leaseId, '--lease', '10m']);
    expect(extended.leaseUntil).toBeGreaterThan(tasks[0].leaseUntil);
    expect(await run(['--url', server.url, 'topics', '--prefix', 'more-flags'])).toMatchObject({ code: 0 });
    expect(await ebbmark(['enqueue', 'more-flags', '1', '--priority', '10'])).toMatchObject({
      code: 2,
      out: expect.stringMatching(/^Refused: invalid-input: /),
    });
  });

  it('dead letters: nack, tasks, redrive', async () => {
    await json(['enqueue', 'dead', '"x"']);
    const { tasks } = await json(['lease', 'dead']);
    expect((await ebbmark(['nack', tasks[0].leaseId, '--dead', '--reason', 'no\u001b[31mgood'])).code).toBe(0);
    const list = await ebbmark(['tasks', 'dead', '--state', 'dead']);
    expect(list.out).toMatch(/^id +state +priority +attempt/);
    expect(list.out).toContain('no\\u{1b}[31mgood');
    expect(await ebbmark(['redrive', 'dead'])).toMatchObject(printed('1 will be retried, 0 refused.\n'));
    const refused = await ebbmark(['redrive', 'dead', '--id', 'nothing']);
    expect(refused).toMatchObject({
      code: 1,
      out: expect.stringMatching(/^0 will be retried, 1 refused\.\nnothing: /),
    });
  });

  it('settings: set, topic, pause, resume, purge', async () => {
    await json(['enqueue', 'set', '1']);
    expect(
      (await json(['set', 'set', 'maxInFlight=3', 'rate={"tasks":1,"perMs":1,"burst":1}'])).settings,
    ).toMatchObject({ maxInFlight: 3, rate: { tasks: 1 } });
    expect((await json(['set', 'set', 'maxInFlight=null'])).settings.maxInFlight).toBeNull();
    const readable = ['leaseMs=45s', 'retentionMs=2h', 'rate=10/s', 'blockedUntil=2020-01-31T08:00:00Z'];
    const { settings } = await json(['set', 'set', ...readable, 'cooldownMs=5']);
    expect(settings).toMatchObject({
      leaseMs: 45_000,
      retentionMs: 7_200_000,
      rate: { tasks: 10, perMs: 1000, burst: 10 },
      blockedUntil: Date.UTC(2020, 0, 31, 8),
      cooldownMs: 5,
    });
    expect((await ebbmark(['topic', 'set'])).out).toMatch(/^cooldownMs +5ms\nrate +10\/s$/m);
    expect(await ebbmark(['pause', 'set'])).toMatchObject(printed('set is paused. To go on: ebbmark resume set\n'));
    expect(await ebbmark(['lease', 'set'])).toMatchObject(printed('Nothing is ready.\n'));
    expect(await ebbmark(['resume', 'set'])).toMatchObject(printed('set is resumed.\n'));
    expect((await ebbmark(['topic', 'set'])).out).toMatch(/^ready +1$/m);
    expect(await ebbmark(['purge', 'set'])).toMatchObject(printed('All tasks of set are cancelled.\n'));
    expect(await ebbmark(['lease', 'set'])).toMatchObject({ out: 'Nothing is ready.\n' });
    const enqueue = () => json(['enqueue', 'crawl/a', '1', '--message-id', 'page']);
    await enqueue();
    expect(await enqueue()).toMatchObject({ deduplicated: true, settled: false });
    expect(await json(['purge', 'crawl/*', '--forget'])).toEqual({ topic: 'crawl/*', purged: true });
    expect(await enqueue()).toMatchObject({ deduplicated: false });
  });

  it('cancel, reschedule, release, cursors', async () => {
    const first = await json(['enqueue', 'more', '1']);
    const second = await json(['enqueue', 'more', '2', '--delay', '1h']);
    expect(await json(['reschedule', 'more', first.id, '--priority', '9'])).toMatchObject({ priority: 9 });
    expect(await ebbmark(['cancel', 'more', second.id, '--reason', 'why'])).toMatchObject(
      printed(`${second.id.slice(0, 26)}… is cancelled.\n`),
    );
    const [held] = (await json(['lease', 'mo*'])).tasks;
    expect((await ebbmark(words(`nack ${held.leaseId} --delay 0s --priority 7 --payload [7]`))).code).toBe(0);
    const { tasks } = await json(['lease', 'mo*']);
    expect(tasks).toMatchObject([{ id: first.id, priority: 7, payload: [7], attempt: 2 }]);
    expect(await ebbmark(['release', tasks[0].leaseId, 'garbage'])).toMatchObject({
      code: 1,
      out: expect.stringMatching(/: ok\ngarbage: lease-invalid: /),
    });
    // All of it could never be taken.
    expect((await ebbmark(['release', 'garbage'])).code).toBe(2);
    const shown = await ebbmark(['cursors', 'more']);
    expect(shown).toMatchObject({ code: 0, err: '' });
    expect(shown.out).toMatch(/^priority +next +scan +completion/);
    expect(await json(['cursors', 'more'])).toMatchObject({ topic: 'more', priorities: expect.any(Array) });
    await json(['set', 'banded', 'bands=[1,10,100]']);
    await json(['enqueue', 'banded', '1', '--priority', '50']);
    expect((await ebbmark(['cursors', 'banded'])).out).toMatch(/^10 to 99 /m);
  });

  it('why', async () => {
    const { id } = await json(['enqueue', 'reasons', '1']);
    expect((await ebbmark(['why', 'reasons'])).out).toMatch(
      /^reasons is ready, but no worker has asked for this topic within the last minute/,
    );
    await ebbmark(['set', 'reasons', 'maxInFlight=1']);
    const { tasks } = await json(['lease', 'reasons']);
    const shown = await ebbmark(['why', 'reasons']);
    expect(shown.out).toMatch(
      /^reasons is not handed out now:\n\n {2}in-flight-limit: The limit of tasks in flight is reached: 1 of 1/,
    );
    expect(shown.out).toContain(tasks[0].id);
    expect((await json(['why', 'reasons', id])).blockers[0]).toMatchObject({ code: 'leased' });
  });

  it('topics and status', async () => {
    await server.enqueue('list/\u202e\u0300', { payload: 1 });
    await server.enqueue('list/b', { payload: 1 }, { payload: 1 });
    const table = await ebbmark(['topics', '--prefix', 'list/']);
    expect(table.out).toMatch(/^topic +ready +delayed +leased +dead\nlist\/b +2 /);
    expect(table.out).toContain('list/\\u{202e}');
    const one = await ebbmark(['topics', '--prefix', 'list/', '--limit', '1']);
    expect(one.err).toContain('--after list/b');
    expect((await json(['topics', '--prefix', 'list/', '--after', 'list/b'])).topics).toHaveLength(1);
    expect(await ebbmark(['topics', '--prefix', 'nothing'])).toMatchObject(printed('No topic has tasks.\n'));
    expect((await ebbmark(['status'])).out).toMatch(/^Ebbmark \d/);
    expect((await ebbmark(['servers'])).out).toMatch(/^server +shards +ready +leased +state\n.* up since \S+\n$/);
    expect(await json(['status'])).toMatchObject({ queue: { store: expect.any(String) } });
  });

  it('enqueue from files and lines', async () => {
    const file = join(directory, 'payload');
    await writeFile(file, Buffer.from([0, 255, 10]));
    const { id } = await json(['enqueue', 'files', '--file', file, '--bytes']);
    expect((await json(['task', 'files', id])).payload).toEqual({ base64: 'AP8K' });
    await json(['enqueue', 'files', '--file', '-'], { input: '[1]' });
    expect((await ebbmark(['enqueue', 'files', '--file', file])).code).toBe(2);
    expect(await ebbmark(['enqueue', 'files', '--file', join(directory, 'none')])).toMatchObject(
      failed(1, 'cannot be read'),
    );

    const lines = Array.from({ length: 450 }, (_, at) => `{"at":${at}}`).join('\n');
    expect(await json(['enqueue', 'lines', '--lines'], { input: `${lines}\r\n\n` })).toEqual({
      enqueued: 450,
      deduplicated: 0,
      refused: 0,
    });
    expect((await server.get('/v1/topics/lines')).json.counts.ready).toBe(450);
    const large = await ebbmark(['enqueue', 'lines', '--lines'], { input: `1\n"${'x'.repeat(1_100_000)}"\n2\n` });
    expect(large).toMatchObject({ code: 1, out: '2 enqueued, 0 already there, 1 refused\n' });
    expect(large.err).toMatch(/^line 2: payload-too-large: /);
    const broken = await ebbmark(['enqueue', 'lines', '--lines'], { input: '1\n{oops\n3\n' });
    expect(broken).toMatchObject(failed(1, /^line 2: "\{oops" is not JSON/));
    expect((await server.get('/v1/topics/lines')).json.counts.ready).toBe(450 + 2 + 1);
    const infinite = await ebbmark(['enqueue', 'lines', '--lines'], { input: '\n1e999\n' });
    expect(infinite).toMatchObject(failed(2, /^Failed to send lines 2 to 2/));
  });
});

describe('tables', () => {
  const widthsOf = (text: string): readonly number[] => text.split('\n').map((line) => Array.from(line).length);

  it('fit 100 columns with ids of 106 characters, and the short ids work in every command', async () => {
    const messageId = 'x'.repeat(59);
    const { id } = await json(['enqueue', 'long/ids', '{"to":"ada@example.org"}', '--message-id', messageId]);
    expect(id).toHaveLength(106);
    const list = await ebbmark(['tasks', 'long/ids']);
    expect(Math.max(...widthsOf(list.out))).toBeLessThanOrEqual(100);
    const [short] = /^[0-9A-Z]{26}…/m.exec(list.out)!;
    expect((await ebbmark(['tasks', 'long/ids', '--wide'])).out).toContain(id);

    for (const typed of [short, short.slice(0, -1)]) expect((await json(['task', 'long/ids', typed])).id).toBe(id);
    expect((await json(['why', 'long/ids', short])).task.id).toBe(id);
    const other = await ebbmark(['task', 'long/ids', '01JC3V5H8N6N3Q0QAZ0S9QF6YD']);
    expect(other).toMatchObject(failed(1, 'ebbmark tasks long/ids --wide'));
    expect((await json(['reschedule', 'long/ids', short, '--priority', '9'])).priority).toBe(9);
    const leased = await ebbmark(['lease', 'long/ids']);
    expect(Math.max(...widthsOf(leased.out))).toBeLessThanOrEqual(100);
    const leaseId = /ebbmark ack (\S+)/.exec(leased.err)![1]!;
    const held = await ebbmark(['cursors', 'long/ids']);
    expect(Math.max(...widthsOf(held.out))).toBeLessThanOrEqual(100);
    await json(['nack', leaseId, '--dead', '--reason', 'a reason of many words that takes much room'.repeat(3)]);
    expect(Math.max(...widthsOf((await ebbmark(['tasks', 'long/ids'])).out))).toBeLessThanOrEqual(100);
    expect(await json(['redrive', 'long/ids', '--id', short])).toMatchObject({ redriven: 1 });
    expect((await ebbmark(['cancel', 'long/ids', short])).out).toBe(`${short} is cancelled.\n`);
  });
});

describe('a command to copy', () => {
  it('quotes names, so that a topic cannot run a program', async () => {
    const topic = "$(touch x); 'y'";
    await json(['enqueue', topic, '1']);
    const [, command] = /ebbmark (ack .*)$/m.exec((await ebbmark(['lease', topic])).err)!;
    const { stdout } = await promisify(execFile)('sh', ['-c', `printf '%s\\n' ${command}`]);
    const [ack, leaseId, ...more] = stdout.trimEnd().split('\n');
    expect([ack, ...more]).toEqual(['ack']);
    expect(await json(['ack', leaseId!])).toMatchObject([{ ok: true }]);
  });
});

describe('an empty lease', () => {
  it('says why, and what to do', async () => {
    const typo = await ebbmark(['lease', 'no/such/topic']);
    expect(typo).toMatchObject(printed('Nothing is ready.\n'));
    expect(typo.err).toMatch(/^topic-not-found: .*\nSee what there is: +ebbmark topics$/m);
    await json(['enqueue', 'waits', '1']);
    await json(['pause', 'waits']);
    expect((await ebbmark(['lease', 'waits'])).err).toContain('ebbmark resume waits');
    expect((await ebbmark(['lease', 'wait.*'])).err).toBe('See which topics have tasks:  ebbmark topics\n');
  });
});

describe('schedules', () => {
  it('set, show, list, delete', async () => {
    const args = ['nightly', 'reports', '30 8 * * MON-FRI', '{"kind":"daily"}', '--time-zone', 'Europe/Berlin'];
    const more = ['--priority', '8', '--ttl', '2h', '--max-attempts', '2', '--metadata', 'a=b', '--catch-up', '10m'];
    const made = await json(['schedule', 'set', ...args, ...more]);
    expect(made).toMatchObject({
      name: 'nightly',
      topic: 'reports',
      pattern: '30 8 * * MON-FRI',
      timeZone: 'Europe/Berlin',
      payload: { kind: 'daily' },
      priority: 8,
      ttlMs: 7_200_000,
      maxAttempts: 2,
      metadata: { a: 'b' },
      catchUpMs: 600_000,
    });
    expect(await json(['schedule', 'show', 'nightly'])).toEqual(made);
    const shown = await ebbmark(['schedule', 'show', 'nightly']);
    expect(shown).toMatchObject({ code: 0, err: '' });
    expect(shown.out).toMatch(/^pattern +30 8 \* \* MON-FRI$/m);
    expect(shown.out).toMatch(new RegExp(`^next runs +${new Date(made.next[0]).toISOString()}$`, 'm'));
    expect(shown.out).toMatch(/^last run +–$/m);
    await json(['schedule', 'set', 'bytes', 'reports', '@daily', '--file', '-', '--bytes'], { input: 'x' });
    expect((await server.queue.schedule('bytes')).payload).toEqual(new Uint8Array([120]));

    expect(await json(['schedule', 'pause', 'nightly'])).toMatchObject({ paused: true, metadata: made.metadata });
    expect((await ebbmark(['schedule', 'list'])).out).toContain('paused');
    expect(await json(['schedule', 'resume', 'nightly'])).toMatchObject({ paused: false, payload: made.payload });
    const { schedules } = await json(['schedule', 'list']);
    expect(schedules.map((one: { name: string }) => one.name)).toEqual(['bytes', 'nightly']);
    const listed = await run(['--url', server.url, 'schedule', 'list', '--limit', '1']);
    expect(listed).toMatchObject({ code: 0, err: expect.stringContaining('--after bytes') });
    expect(listed.out).toMatch(/^bytes +reports +@daily +UTC +\d{4}-\d\d-\d\dT00:00:00Z +0 +0$/m);
    expect((await ebbmark(['schedule', 'list', '--after', 'bytes'])).out).toContain('nightly');

    expect(await ebbmark(['schedule', 'delete', 'nightly'])).toMatchObject(printed('nightly is deleted.\n'));
    await json(['schedule', 'delete', 'bytes']);
    expect(await ebbmark(['schedule', 'list'])).toMatchObject(printed('There are no schedules.\n'));
    const gone = await ebbmark(['schedule', 'show', 'nightly']);
    expect(gone).toMatchObject(failed(1, 'There is no schedule with the name "nightly"'));
  });

  it('are refused with the rule that they break', async () => {
    const set = (...args: readonly string[]) => ebbmark(['schedule', 'set', ...args]);
    const pattern = await set('s', 't', '61 * * * *', '1');
    expect(pattern).toMatchObject(failed(2, 'for example: "30 8 * * MON-FRI"'));
    const zone = await set('s', 't', '@daily', '1', '--time-zone', 'Berlin');
    expect(zone).toMatchObject(failed(2, '"Berlin" is not the IANA name'));
    const two = await set('s', 't', '@daily', '1', '--file', '-');
    expect(two).toMatchObject(failed(2, 'Give one payload'));
    expect(await set('s', 't', '@daily', '1', '--bytes')).toMatchObject(failed(2, '--bytes needs --file'));
    expect(await set('s', 'a*', '@daily', '1')).toMatchObject({ code: 2 });
  });
});

describe('with --store', () => {
  it('does the same on the store of a stopped server', async () => {
    const store = `sqlite:${join(directory, 'stopped.db')}`;
    const missing = await run(['topics', '--store', store]);
    expect(missing).toMatchObject(failed(1, `ebbmark migrate --store ${store}`));
    expect(await run(['migrate', '--store', store])).toMatchObject(printed(`${store} was created (schema 1).\n`));
    expect(await run(['migrate', '--store', store])).toMatchObject(printed(`${store} is up to date (schema 1).\n`));

    const onStore = async (...args: string[]) => JSON.parse((await run([...args, '--store', store, '--json'])).out);
    const { id } = await onStore('enqueue', 'a', '{"n":1}');
    const { tasks } = await onStore('lease', 'a', '--lease', '10m');
    expect(tasks).toMatchObject([{ id, payload: { n: 1 } }]);
    expect(await onStore('ack', tasks[0].leaseId, '--result', '1')).toMatchObject([{ ok: true }]);
    expect(await onStore('task', 'a', id)).toMatchObject({ state: 'done', result: 1 });
    expect(await onStore('topics')).toMatchObject({ topics: [{ topic: 'a' }] });
    expect(await onStore('status')).toMatchObject({ queue: { store: expect.any(String) } });
  });

  it('leases a task that has become due while no program ran', async () => {
    const store = `sqlite:${join(directory, 'overdue.db')}`;
    const anHourAgo = { ...systemEnvironment(), now: () => Date.now() - 3_600_000 };
    const queue = await openQueue({ store, environment: anHourAgo });
    await queue.enqueue('a', { payload: 1, delayMs: 60_000 });
    await queue.stop();
    expect(JSON.parse((await run(['lease', 'a', '--store', store, '--json'])).out).tasks).toHaveLength(1);
  });

  it('obeys the limit on payloads in the environment', async () => {
    const args = ['enqueue', 'mail', JSON.stringify('x'.repeat(2_000)), '--store', await storeWith([])];
    const { out } = await run(args, { env: { EBBMARK_MAX_PAYLOAD_BYTES: '1k' } });
    expect(out).toContain('payload-too-large');
  });
});

describe('what goes wrong', () => {
  it('no server: says how to go on', async () => {
    // Port 9 of loopback: nothing listens there.
    const result = await run(['topics', '--url', 'http://127.0.0.1:9']);
    expect(result).toMatchObject({ code: 1, out: '' });
    for (const hint of ['ebbmark serve', '--url', 'EBBMARK_URL', '--store']) expect(result.err).toContain(hint);
  });

  it('no cluster: says why', async () => {
    const result = await run(['topics', '--store', 'cassandra://127.0.0.1:9/none']);
    expect(result).toMatchObject({ code: 1, out: '' });
    expect(result.err).toMatch(/^cassandra:\/\/127\.0\.0\.1:9\/none: no node answered .*ECONNREFUSED/);
  });

  it('not found: the code and the detail', async () => {
    expect(await ebbmark(['task', 'way', 'nothing'])).toMatchObject({
      code: 1,
      out: '',
      err: expect.stringMatching(/^task-not-found: /),
    });
    expect(await ebbmark(['topic', 'never'])).toMatchObject(failed(1, /^topic-not-found: /));
    // A typing mistake looks the same in every command.
    for (const command of ['tasks', 'why', 'cursors']) {
      expect(await ebbmark([command, 'never']), command).toMatchObject({
        code: 1,
        out: '',
        err: expect.stringMatching(/^topic-not-found: .*\nSee what there is: +ebbmark topics$/m),
      });
    }
    expect((await ebbmark(['topics', '--prefix', 'never'])).out).toBe('No topic has tasks.\n');
  });

  it.each([
    ['nonsense', 'unknown command'],
    ['topics --nonsense', 'unknown option'],
    ['enqueue', 'missing required argument'],
    ['enqueue a', 'Give one payload'],
    ['enqueue a 1 --lines', 'Give one payload'],
    ['enqueue a hello', 'payload: "hello" is not JSON (text needs double quotes inside single ones)'],
    ['enqueue a* 1', "free of '*'"],
    ['enqueue a 1 --delay 5', '--delay: "5" is not a number with a unit (ms, s, m, h, d); for example: 30s'],
    ['schedule set s t 30 8 * * *', 'A value with spaces or * needs quotes around it.\nSee how it is used:'],
    ['schedule set s', 'ebbmark schedule set --help'],
    ['enqueue a 1 --priority high', 'an integer'],
    ['enqueue a 1 --metadata x', 'NAME=VALUE'],
    ['tasks a --state gone', 'is not one of ready'],
    ['topics --limit 0', 'a positive integer'],
    ['set a nonsense=1', 'is not SETTING=VALUE'],
    ['set a maxInFlight=many', 'is not a value; for example: maxInFlight=1'],
    ['set a leaseMs=soon', 'for example: leaseMs=30s (a plain number is milliseconds)'],
    ['set a leaseMs=30', 'leaseMs=30 means milliseconds. Seconds are:  leaseMs=30s'],
    ['set a rate=10/x', 'for example: rate=10/s'],
    ['serve now', 'too many arguments'],
    ['set a maxInFlight=0', 'invalid-input'],
    ['reschedule a b', 'Give --priority or --delay'],
    ['task a', 'Name one task'],
    ['extend x', 'required option'],
    ['enqueue a 1 --run-at tomorrow', 'a time with its offset'],
    ['topics --url nonsense', '--url: "nonsense" is not'],
    ['topics --store nonsense', '--store: "nonsense" is not the address of a store'],
    ['topics --store cassandra://a/B', '--store: "B" is not a keyspace'],
  ])('%j is bad usage', async (line, message) => {
    const { code, err } = await runHere(words(line), { EBBMARK_URL: server.url });
    expect(code, err).toBe(2);
    expect(err).toContain(message);
    expect(err).not.toMatch(/\n\s+at /);
  });

  it('a comment that zsh has passed on', async () => {
    const result = await run(['serve', '--listen', '127.0.0.1:0', '#', 'runs', 'the', 'server']);
    expect(result).toMatchObject({ code: 2, out: '' });
    expect(result.err).toBe(
      '"# runs the server" looks like a comment, which zsh passes on to the command. Leave it out:\n  ebbmark serve --listen 127.0.0.1:0\n',
    );
  });

  it('bad usage, as a process', async () => {
    const result = await ebbmark(['enqueue', 'a', 'hello']);
    expect(result).toMatchObject({ code: 2, out: '', err: expect.stringContaining('payload: "hello" is not JSON') });
  });
});

describe('the whole API', () => {
  it('has commands from the table of operations, and takes prefixes where the API does', async () => {
    await server.enqueue('hooks/a', { payload: 1 });
    const [{ leaseId }] = await server.lease('hooks/a');
    await server.settle({ nack: [{ leaseId, dead: true, reason: 'gone' }] });
    expect(await json(['dead-letter-summary', '--prefix', 'hooks/'])).toMatchObject({ dead: 1 });
    expect(await json(['redrive', 'hooks/*'])).toMatchObject({ redriven: 1 });
    expect(await ebbmark(['drained', 'hooks/*', '--timeout', '1ms'])).toMatchObject({ code: 1, out: 'false\n' });
    expect((await ebbmark(['why', 'hooks/*'])).err).toContain('not the name of one topic, but a prefix');
  });

  it.each(['.', '..'])('takes %s as the start of topic names', async (start) => {
    await json(['enqueue', `${start}hidden`, '1']);
    expect(await json(['lease', `${start}*`])).toMatchObject({ tasks: [{ topic: `${start}hidden` }] });
  });

  it('refuses a key whose prefix does not end with a slash', async () => {
    const store = await storeWith([]);
    const refused = await runHere(words(`keys create shop --role admin --prefix shop- --store ${store}`));
    expect(refused).toMatchObject(failed(2, 'ends with a slash'));
  });

  it('says that a redrive takes ids for one topic only', async () => {
    const refused = await ebbmark(['redrive', 'hooks/*', '--id', '01JC3V5H8N6N3Q0QAZ0S9QF6YD']);
    expect(refused).toMatchObject(failed(2, 'given for one topic only'));
  });

  it('refuses an integer that would lose digits', async () => {
    const refused = await ebbmark(['enqueue', 'ids', '{"id": 3889108265204450031}']);
    expect(refused).toMatchObject(failed(2, 'would lose digits'));
  });
});

describe('help', () => {
  it('suffices', async () => {
    const { out, code } = await run(['--help']);
    expect(code).toBe(0);
    const list = out.split('Server:')[1]!.split('Examples:')[0]!;
    const commands = [...list.matchAll(/^ {2}(\w+) /gm)].map((match) => match[1]!);
    expect(commands).toEqual(
      expect.arrayContaining(['serve', 'topics', 'cursors', 'enqueue', 'migrate', 'lease', 'ack', 'status']),
    );
    expect(out).toContain('Exit codes');
    const serve = await run(['serve', '--help']);
    for (const name of SERVER_SETTINGS) {
      const { flag, env } = SETTINGS[name];
      expect(serve.out).toContain(flag === null ? env : `--${flag} `);
    }
    expect(await run(['--version'])).toMatchObject({ code: 0, out: expect.stringMatching(/^\d+\.\d+\.\d+\n$/) });
    expect((await run([])).code).toBe(2);
  });

  it('is complete for every command: what it does, its arguments, an example, and no line about TLS', () => {
    const program = createProgram({});
    const commands = program.commands.flatMap((one) => (one.commands.length === 0 ? [one] : one.commands));
    expect(commands.length).toBeGreaterThan(25);
    for (const command of commands) {
      const name = command.name();
      let help = '';
      command.configureOutput({ writeOut: (text) => (help += text) }).outputHelp();
      expect(help, name).toMatch(/^Examples?:\n {2}ebbmark /m);
      expect(command.description(), name).toMatch(/^[A-Z].*\.$/);
      for (const argument of command.registeredArguments) expect(argument.description, name).not.toBe('');
      if (name !== 'serve') expect(help, name).not.toMatch(/TLS|tls|PEM/);
    }
    expect(program.helpInformation()).toContain('--tls-ca');
  });
});
