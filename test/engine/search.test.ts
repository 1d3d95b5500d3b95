/** Finding tasks without knowing their topic, and the kinds of failures. */
import { expect } from 'vitest';
import { failureKind } from '../../src/core/reason.ts';
import { shortIdOf } from '../../src/core/short-id.ts';
import { mergeSums } from '../../src/engine/queries/merge-answers.ts';
import { addDeadLetters, nackNext, tasksOf } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { fill, namesOf, restart } from './support/parking.ts';
import { Server, started } from './support/server.ts';

test('finds a task by each form of its id, also after a move, and topics by part of their names', async ({ queue }) => {
  await queue.enqueue('crawl/a', [{ payload: 0 }, { payload: 0 }]);
  const tasks = await queue.enqueue('billing/Invoices', [
    { payload: 1, priority: 9 },
    { payload: 2, messageId: 'invoice-2041' },
    { payload: 3, delayMs: 60_000 },
    { payload: 4 },
  ]);
  await nackNext(queue, { dead: true }, { topics: ['billing/*'] });
  for (const { id } of tasks) {
    expect((await queue.search({ text: id! })).tasks, id!).toMatchObject([{ id, topic: 'billing/Invoices' }]);
    expect((await queue.findTasks({ contains: shortIdOf(id!).toLowerCase() })).tasks).toMatchObject([{ id }]);
  }
  expect(await queue.search({ text: 'invoice-2041' })).toMatchObject({ tasks: [{ payload: '2' }], searchedTopics: 2 });
  expect(await queue.search({ text: 'invoices' })).toMatchObject({
    tasks: [],
    topics: [{ topic: 'billing/Invoices' }],
  });
  const ofOtherKey = { tasks: [], topics: [], activeTopics: 1 };
  for (const text of ['invoice-2041', 'invoices'])
    expect(await queue.search({ text }, ['crawl/'])).toMatchObject(ofOtherKey);
  expect((await queue.findTasks({}, ['crawl/'])).tasks.map(({ topic }) => topic)).toEqual(['crawl/a', 'crawl/a']);
});

test('Q10: reads a bounded number of topics, those with dead letters first, and says so', async ({ server, queue }) => {
  await Promise.all(Array.from({ length: 5_100 }, (_, host) => queue.enqueue(`crawl/${host}`, { payload: host })));
  await server.pass(1_000);
  await queue.enqueue('mail', { payload: 'to ada', messageId: 'welcome-ada' });
  await nackNext(queue, { dead: true }, { topics: ['mail'] });
  const dead = { tasks: [{ state: 'dead' }] };
  expect(await queue.search({ text: 'welcome-ada' })).toMatchObject({
    ...dead,
    searchedTopics: 5_000,
    activeTopics: 5_101,
  });
  expect(await queue.findTasks({ contains: 'ADA' })).toMatchObject({ ...dead, isComplete: false });
  expect((await queue.findTasks({ contains: 'ADA' })).searchedTopics).toBeLessThanOrEqual(250);
  expect(await queue.findTasks({ state: 'dead' })).toMatchObject({ ...dead, matchingTopics: 1, isComplete: true });
  const all = await queue.findTasks({ limit: 5 });
  expect([all.tasks.length, all.tasks[0]!.topic]).toEqual([5, 'mail']);
  expect(all.searchedTopics).toBeLessThanOrEqual(100);
});

test('a group of similar dead letters can be listed and discarded, within the prefixes of a key', async ({ queue }) => {
  for (const tenant of ['acme', 'globex', 'initech']) {
    await queue.enqueue(`hooks/${tenant}`, [{ payload: 1 }, { payload: 2 }]);
    const leased = await queue.lease({ topics: [`hooks/${tenant}`], max: 2 });
    const reasons = [`POST https://hooks.${tenant}.example/in failed: 503`, 'other'];
    await queue.settle({ nack: leased.map(({ leaseId }, at) => ({ leaseId, dead: true, reason: reasons[at]! })) });
  }
  const reason = 'POST … failed: 503';
  expect((await queue.deadLetterSummary()).groups).toMatchObject([{ reason, count: 3 }, { count: 3 }]);
  expect((await queue.findTasks({ state: 'dead', reason })).tasks).toHaveLength(3);
  expect(await queue.discardDeadLetters({ reason }, ['hooks/a'])).toEqual({ discarded: 1 });
  expect(await queue.discardDeadLetters({ prefix: 'hooks/', reason })).toEqual({ discarded: 2 });
  expect((await queue.topic('hooks/*')).counts.dead).toBe(3);
});

test('a discard with `topics` keeps to their counts, oldest first, also over several steps', async ({ queue }) => {
  for (const topic of ['named', 'other']) await addDeadLetters(queue, topic, 450, 'broken');
  const discard = (count: number) =>
    queue.discardDeadLetters({ reason: 'broken', topics: [{ topic: 'named', count }] });
  await expect(discard(-1)).rejects.toMatchObject({ code: 'invalid-input' });
  expect(await discard(250)).toEqual({ discarded: 250 });
  expect((await queue.tasks('named', { state: 'dead', limit: 1 })).tasks).toMatchObject([{ payload: 250 }]);
  expect((await queue.topic('other')).counts.dead).toBe(450);
});

const JAVASCRIPT = `Error: x
    at request (/app/node_modules/got/index.js:1:1)
    at deliver (file:///app/src/hooks.js:12:9)
    at async run (/app/src/main.js:3:1)`;
const PYTHON = `Traceback (most recent call last):
  File "/app/main.py", line 3, in run
  File "/app/hooks.py", line 12, in deliver
  File "/venv/lib/python3.12/site-packages/httpx/_api.py", line 7, in post`;
const thrownAt = (frame: string) => ({ name: 'Error', stack: `Error: x\n    at ${frame}` });
const causedBy = (cause: object) => ({ ...thrownAt('h (/app/a.js:1:1)'), causes: [{ message: '', ...cause }] });

test.each([
  ['550 <ada@example.org> unknown', undefined, '550 <…> unknown'],
  ['connect ETIMEDOUT smtp.example.org:25', undefined, 'connect ETIMEDOUT …'],
  ['no tenant "acme"', { name: 'Error' }, 'no tenant …'],
  ["can't find 'acme', won't retry", undefined, "can't find …, won't retry"],
  ['acme answered 503', { name: 'HttpError', stack: JAVASCRIPT }, 'HttpError 503 at /app/src/hooks.js:12'],
  ['acme is gone', { name: 'OSError', code: 'EPIPE', stack: PYTHON }, 'OSError EPIPE at /app/hooks.py:12'],
  ['order 404 not found in /orders/512', undefined, 'order … not found in /orders/…'],
  ['invoice 450: upstream 502 Bad Gateway', undefined, 'invoice …: upstream 502 Bad Gateway'],
  ['Cannot deliver to Ada Lee, 404 Main Street', thrownAt('h (/app/a.js:1:1)'), 'Error at /app/a.js:1'],
  ['No text message for (415) 550-0100', thrownAt('h (/app/a.js:1:1)'), 'Error at /app/a.js:1'],
  ['failed (503) 250ms', thrownAt('h (/app/a.js:1:1)'), 'Error 503 at /app/a.js:1'],
  ['error 503-001', thrownAt('h (/app/a.js:1:1)'), 'Error 503 at /app/a.js:1'],
  ['timed out, 503', thrownAt('h (/app/a.js:1:1)'), 'Error 503 at /app/a.js:1'],
  ['the gateway sent 429', thrownAt('h (/app/a.js:1:1)'), 'Error 429 at /app/a.js:1'],
  ['Zoe exceeded 412 calls', thrownAt('h (/app/a.js:1:1)'), 'Error at /app/a.js:1'],
  ['acme returned 599', thrownAt('h (/app/a.js:1:1)'), 'Error 599 at /app/a.js:1'],
  ['charge of $500 declined', undefined, 'charge of $… declined'],
  ['order 404 failed with status code 503', thrownAt('h (/app/a.js:1:1)'), 'Error 503 at /app/a.js:1'],
  ["{'ada@x.org': (451, b'4.3.0 Try later')}", { name: 'Refused', stack: PYTHON }, 'Refused 451 at /app/hooks.py:12'],
  ['GET https://a.org/x -> 503', undefined, 'GET … -> 503'],
  ['{"status":404,"order":503}', undefined, '{"status":404,"order":…}'],
  ['{"code":"57014","hint":null,"message":"time-out', undefined, '{"code":"57014","hint":null,"message":"time-out"'],
  ['{"message":"no tenant \\"acme\\" in 7"}', undefined, '{"message":"no tenant … in …"}'],
  ['{"error":"declined","customer":"ada"}', undefined, '{"error":"declined","customer":…}'],
  ['no frames', { name: 'Error', code: '23505' }, '23505 no frames'],
  ['Customer not found: 477', thrownAt('h (/app/a.js:1:1)'), 'Error at /app/a.js:1'],
  ['477', { name: 'KeyError', stack: PYTHON }, 'KeyError at /app/hooks.py:12'],
  ['Key (id)=(404) exists, id=512', undefined, 'Key (id)=(…) exists, id=…'],
  ['all recipients were rejected: 550 5.1.1 unknown', undefined, 'all recipients were rejected: 550 … unknown'],
  ["Client error '429 Too Many Requests' for 'acme'", undefined, "Client error '429 Too Many Requests' for …"],
  [
    '550 mailbox of ada is unknown',
    { ...thrownAt('f (/node_modules/smtp/index.js:7:1)'), code: 'EENVELOPE' },
    'Error EENVELOPE 550 at /node_modules/smtp/index.js:7',
  ],
  ['ls /ada failed', thrownAt('exit (node:child_process:422:12)'), 'Error at node:child_process:422'],
  ['status 503', { ...thrownAt('h (/app/a.js:1:1)'), code: '503' }, 'Error 503 at /app/a.js:1'],
  ['Not Found', { ...thrownAt('h (/app/a.js:1:1)'), status: 404 }, 'Error 404 at /app/a.js:1'],
  ['no frames', { name: 'Error', status: 404 }, '404 no frames'],
  ['wrapped', causedBy({ status: 429 }), 'Error 429 at /app/a.js:1'],
  ['fetch failed', causedBy({ code: 'EPIPE' }), 'Error EPIPE at /app/a.js:1'],
  ['send failed', causedBy({ message: 'HTTP 503' }), 'Error 503 at /app/a.js:1'],
  ['lookup failed', causedBy({ message: 'no order 404' }), 'Error at /app/a.js:1'],
  ['no frames', { name: 'TimeoutException' }, 'TimeoutException no frames'],
  [
    "'KEY'",
    { name: 'KeyError', stack: '  File "/app/w.py", line 14, in run\n  File "<frozen os>", line 679, in get' },
    'KeyError at /app/w.py:14',
  ],
  ['in a folder', thrownAt('h (/app/(shop)/index.js:12:3)'), 'Error at /app/(shop)/index.js:12'],
  ['without a function', thrownAt('async file:///app/mail/index.js:12:3'), 'Error at /app/mail/index.js:12'],
  ['in a bundle', thrownAt('a (/app/main.js:1:77000)'), 'Error at /app/main.js:1:77000'],
  ['in a release', thrownAt('h (/releases/20260101120000/a.js:5:7)'), 'Error at /releases/…/a.js:5'],
])('the kind of the failure %s', (reason, error, kind) => {
  expect(failureKind({ reason, history: JSON.stringify([{ error }]) })).toBe(kind);
});

test.each([
  ['\tat java.base/java.util.Objects.check(Objects.java:9)\n\tat shop.Mail.send(Mail.java:12)', 'Mail.java:12'],
  [
    '\tat com.google.Preconditions.check(Preconditions.java:9)\n\tat shop.Mail.send(Mail.java:12)',
    'Preconditions.java:9',
  ],
  [
    'runtime.panic()\n\t/usr/lib/go/src/runtime/panic.go:9 +0x1\nmain.send()\n\t/app/mail.go:12 +0x2',
    '/app/mail.go:12',
  ],
  ["/usr/lib/ruby/3.3.0/net/smtp.rb:9:in `check'\n/app/mail.rb:12:in `send'", '/app/mail.rb:12'],
  ['   at Shop.Mail.Send() in /app/Mail.cs:line 12', '/app/Mail.cs:12'],
  ['#0 /app/vendor/smtp.php(9): check()\n#1 /app/mail.php(12): send()', '/app/mail.php:12'],
  ['   at /root/.cargo/anyhow/src/error.rs:9:1\n   at ./src/mail.rs:12:5', './src/mail.rs:12'],
])('failures in another language have one kind only if all frames agree: %s', (stack, place) => {
  const kindOf = (reason: string, stack: string) =>
    failureKind({ reason, history: JSON.stringify([{ error: { name: 'Refused', stack } }]) });
  expect(kindOf('no mail for Ada', stack)).toContain(`Refused at ${place} #`);
  expect(kindOf('no mail for Ada', stack)).toBe(kindOf('no mail for Bob', stack));
  expect(kindOf('no mail for Ada', stack)).not.toBe(kindOf('no mail for Ada', stack.replace('12', '13')));
});

test('finds a text as the user sees it, although its JSON escapes or spaces it differently', async ({ queue }) => {
  await queue.enqueue('files', { payload: { path: 'C:\\data\\a.pdf', to: 'ada' } });
  await nackNext(queue, { reason: 'relation "users" does not exist' });
  for (const contains of ['relation "users"', 'C:\\data', '"to":"ada"', 'a.pdf", "to": "ada"'])
    expect((await queue.findTasks({ contains })).tasks, contains).toHaveLength(1);
});

test('a text matches the errors of a task, but not what the queue stores beside them', async ({ queue }) => {
  const traceId = '0af7651916cd43dd8448eb211c80319c';
  const metadata = { traceparent: `00-${traceId}-b7ad6b7169203331-01`, tenant: 'acme' };
  await queue.enqueue('hooks', { payload: 'x', metadata }, { idempotencyKey: 'key' });
  const [task] = await queue.lease({ worker: 'worker-429' });
  const causes = [{ name: 'SocketError', code: 'EPIPE', message: 'broken pipe' }];
  const error = { name: 'HttpError', status: 503, stack: '    at send (/app/hooks.js:404:9)', causes };
  await queue.settle({ nack: [{ leaseId: task!.leaseId, reason: 'upstream failed', error }] });
  const { leasedAt } = (await queue.task('hooks', task!.id)).attempts[0]!;
  const isFound = async (contains: string) => (await queue.tasks('hooks', { contains })).tasks.length === 1;
  for (const text of ['upstream', 'httperror', '503', 'EPIPE', 'broken pipe', 'acme', traceId])
    expect(await isFound(text), text).toBe(true);
  for (const text of [String(leasedAt).slice(0, 5), 'lease', 'reason', 'nack', '429', '404', '8448', 'idempotency'])
    expect(await isFound(text), text).toBe(false);
});

test('a summary finds the dead letters between two large groups that were discarded', async ({ queue }) => {
  await addDeadLetters(queue, 'mail', 1, 'first');
  await addDeadLetters(queue, 'mail', 1_000, 'gone');
  await addDeadLetters(queue, 'mail', 30, 'middle');
  await addDeadLetters(queue, 'mail', 1_000, 'gone');
  await queue.discardDeadLetters({ reason: 'gone' });
  expect((await queue.deadLetterSummary()).groups).toMatchObject([
    { reason: 'middle', count: 30 },
    { reason: 'first' },
  ]);
});

test('after a group of the newest dead letters has gone, the next summary shows the older ones', async () => {
  const server = new Server();
  // Each reading moves this clock, so that scans seem slow and their results are cached.
  let readings = 0;
  const queue = await server.start({ monotonic: () => server.clock.environment.monotonic() + readings++ / 100 });
  await addDeadLetters(queue, 'mail', 3, 'oldest');
  await addDeadLetters(queue, 'mail', 2, 'older');
  for (let batch = 0; batch < 10; batch++) await addDeadLetters(queue, 'mail', 100, 'new');
  const reasons = async () => (await queue.deadLetterSummary()).groups.map(({ reason }) => reason);
  expect(await reasons()).toEqual(['new']);
  await queue.discardDeadLetters({ reason: 'new' });
  expect(await reasons()).toEqual(['oldest', 'older']);
  await queue.redrive('*', { reason: 'oldest' });
  expect(await reasons()).toEqual(['older']);
});

test('finds a task once, although its message id and its uid both point to it', async ({ queue }) => {
  const [task] = await queue.enqueue('mail', [{ payload: 1, messageId: 'invoice-7' }]);
  await nackNext(queue, { dead: true }, { topics: ['mail'] });
  expect((await queue.search({ text: task!.id! })).tasks).toHaveLength(1);
});

test('a merged prefix is a lower bound if a server has cut it off its list', async ({ queue }) => {
  await Promise.all(Array.from({ length: 100 }, (_, at) => queue.enqueue(`f${at}/a`, { payload: 1 })));
  const full = await queue.topTopics({});
  const other = { ...full, prefixes: [{ ...full.prefixes[0]!, prefix: 'other/', topics: 2 }] };
  expect(mergeSums([full, other]).prefixes.slice(0, 2)).toMatchObject([
    { prefix: 'other/', isLowerBound: true },
    { isLowerBound: false },
  ]);
});

test('does not advise more workers for a task of a paused topic', async ({ queue }) => {
  const [, second] = await queue.enqueue('mail', tasksOf(2));
  await queue.pause('mail');
  const { blockers } = await queue.why('mail', { task: second!.id! });
  expect(blockers.at(-1)!.remedy).toBe('A higher priority: reschedule the task.');
});

test('a redrive keeps the cached results of other tenants (Q10)', async () => {
  const server = new Server();
  let [ticks, tick] = [0, 1];
  const queue = await server.start({ monotonic: () => (ticks += tick / 100) });
  const counts = () =>
    Promise.all([['a/1'], ['a/2'], ['b/']].map(async (only) => (await queue.deadLetterSummary({}, only)).dead));
  for (const topic of ['a/1', 'a/2', 'b/1']) await addDeadLetters(queue, topic, 1);
  expect(await counts()).toEqual([1, 1, 1]);
  // Stops the clock, so that no result expires.
  tick = 0;
  await addDeadLetters(queue, 'b/1', 1);
  await queue.redrive('a/*');
  expect(await counts()).toEqual([0, 0, 1]);
});

test('a scan with a key of many prefixes loads only one page of topics (Q10)', async () => {
  const { server, queue } = await started();
  const prefixes = namesOf('p', 10).map((name) => `${name}/`);
  for (const prefix of prefixes) await fill(queue, namesOf(prefix, 300));
  const restarted = await restart(server, { topicBytes: 2 ** 21 });
  const { loads } = restarted.status();
  expect(await restarted.scanTasks({ state: 'dead' }, prefixes)).toMatchObject({ after: '~p0001/0199' });
  expect(restarted.status().loads - loads).toBeLessThan(600);
});
