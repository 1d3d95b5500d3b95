/** The dashboard says what it does not know, and warns before it breaks something. */
import type { Page } from 'playwright-core';
import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { RECORD_RUNS_MS } from '../../src/core/bounds.ts';
import { shortIdOf } from '../../src/core/short-id.ts';
import { cutAt } from '../../src/dashboard/parts/chart-axes.ts';
import { createServer } from '../../src/http/server.ts';
import { startProxy } from '../client/support/proxy.ts';
import { started } from '../engine/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { expectAccessible } from './support/accessible.ts';
import { browserForFile, click, confirm, filledAgo, pageForTest } from './support/pages.ts';
import { addCrawl, startFilled } from './support/scene.ts';

const HOUR = 3_600_000;

let queue: Queue;
let forgotten: string;

async function leaseOne(topic: string) {
  const [task] = await queue.lease({ topics: [topic], leaseMs: 4 * HOUR, waitMs: 20_000, worker: 'worker-7' });
  return task!;
}

async function addDeadLetter(topic: string): Promise<void> {
  await queue.enqueue(topic, tasksOf(1));
  await queue.settle({ nack: [{ leaseId: (await leaseOne(topic)).leaseId, dead: true }] });
}

const fill: Parameters<typeof startFilled>[0] = async (filled, skip) => {
  queue = filled;
  // Seven good runs, and two in a lower priority that nobody takes. A list of the topic has those two last.
  await queue.configure('sync', { retentionMs: 24 * HOUR });
  const sync = { topic: 'sync', pattern: '0 * * * *', payload: 1, priority: 5 };
  await queue.setSchedule('sync', sync);
  for (let run = 0; run < 7; run++) {
    await skip(HOUR);
    await queue.settle({ ack: [{ leaseId: (await leaseOne('sync')).leaseId }] });
  }
  await queue.setSchedule('sync', { ...sync, priority: 3, ttlMs: 1_000 });
  for (const fired of [8, 9]) {
    await skip(HOUR);
    await vi.waitUntil(async () => (await queue.schedule('sync')).fired === fired, 30_000);
  }
  await queue.setSchedule('sync', { ...sync, paused: true });
  for (const [name, topic, outcomes] of [
    ['nightly', 'reports', ['ack']],
    ['crm', 'crm', ['dead', 'ack']],
  ] as const) {
    const schedule = { topic, pattern: '* * * * *', payload: 1 };
    await queue.setSchedule(name, schedule);
    for (const outcome of outcomes) {
      await skip(60_000);
      const { leaseId } = await leaseOne(topic);
      await queue.settle(outcome === 'ack' ? { ack: [{ leaseId }] } : { nack: [{ leaseId, dead: true }] });
    }
    await queue.setSchedule(name, { ...schedule, paused: true });
    // The last run of `crm` is past its retention before the recorder's next pass.
    if (name === 'crm') continue;
    await skip(RECORD_RUNS_MS);
    await vi.waitUntil(async () => (await queue.schedule(name)).lastRuns[0]!.outcome, 30_000);
  }
  await queue.enqueue('hanging', tasksOf(2));
  await leaseOne('hanging');
  await queue.enqueue('starved/low', [{ payload: 1, priority: 1 }]);
  forgotten = (await queue.enqueue('small', [{ payload: 'forgotten' }]))[0]!.id!;
  await skip(2 * HOUR);
  await addCrawl(queue, 300);
};
const scene = await startFilled(fill, { agoMs: 11 * HOUR + 3 * 60_000 + RECORD_RUNS_MS });
afterAll(scene.close);
const browser = await browserForFile();

/** Opens a page whose timers the test can advance. */
async function open(hash: string, time = Date.now()): Promise<Page> {
  const { page } = await pageForTest(browser, 'about:blank');
  await page.clock.install({ time });
  await page.goto(`${scene.url}/ui/${hash}`);
  return page;
}
const poll = (page: Page) => page.evaluate("dispatchEvent(new Event('refresh'))");

it('finds a short id in an old, small topic, which the quick search does not read', async () => {
  const text = shortIdOf(forgotten);
  expect(await queue.findTasks({ contains: text })).toMatchObject({ tasks: [], isComplete: false });
  const page = await open(`#/search?q=${text}`);
  await page.getByText('"forgotten"').waitFor();
  await page.getByText(/There are no others. As of \d\d:\d\d:\d\d/).waitFor();
});

it('does not suggest that a task which it cannot find was completed', async () => {
  const page = await open('#/search?prefix=small&q=deleted-mail');
  await page.getByText('This does not mean that the task has run.').waitFor();
});

it('shows new figures only together with the new table below them', async () => {
  await queue.enqueue('together', [{ payload: 'first' }]);
  const page = await open('#/topics/together');
  await page.getByText('"first"').waitFor();
  const pending = new Set<unknown>();
  page.on('request', (request) => pending.add(request));
  page.on('requestfinished', (request) => pending.delete(request));
  await page.clock.pauseAt(Date.now() + 10_000);
  const tile = page.getByRole('link', { name: 'waiting for a worker' });
  const snapshot = '**/v1/admin/topics/together';
  await page.evaluate(`{
    const main = document.querySelector('main');
    window.seen = new Set();
    const note = () => seen.add(/Ready\\s*2\\s*waiting/.test(main.textContent) === main.textContent.includes('second'));
    new MutationObserver(note).observe(main, { subtree: true, childList: true, characterData: true });
  }`);
  await expect.poll(() => pending.size, { timeout: 20_000 }).toBe(0);
  await queue.enqueue('together', [{ payload: 'second' }]);
  const figures = page.waitForResponse(snapshot).then((response) => response.finished());
  await page.route('**/together/tasks?*', (route) => figures.then(() => route.continue()));
  await poll(page);
  await page.getByText('"second"').waitFor();
  await tile.getByText('2').waitFor();
  expect(await page.evaluate('[...seen]')).toEqual([true]);
});

it('offers nothing that the server refuses in a folder that is too deep for a prefix', async () => {
  const prefix = 'a/b/c/d/e/f/g/h/i/';
  await addDeadLetter(`${prefix}mail`);
  const { page, faults } = await pageForTest(browser, `${scene.url}/ui/#/topics?tab=charts&prefix=${prefix}`);
  await page.getByRole('link', { name: `${prefix}mail` }).waitFor();
  await page.goto(`${scene.url}/ui/#/dead?prefix=${prefix}`);
  await click(page, 'Redrive');
  await confirm(page, 'Redrive');
  await page.getByText('Redrove 1 dead letter').waitFor();
  expect(faults).toEqual([]);
});

it('names the refusals of each topic after the redrive of a group', async () => {
  for (const topic of ['full/a', 'full/b']) await addDeadLetter(topic);
  const page = await open('#/dead?prefix=full%2F');
  const refused = [{ id: '1', code: 'topic-full', detail: 'The topic is full' }];
  await page.route('**/redrive', (route) => route.fulfill({ json: { redriven: 0, refused } }));
  await click(page, 'Redrive');
  await confirm(page, 'Redrive');
  await page.getByText(/refused 1 in full\/[ab].*refused 1 in full\/[ab]/).waitFor();
});

it('says that tasks expire, although no attempt fails', async () => {
  const expiring = await filledAgo(60_000, async (queue, skip) => {
    await queue.enqueue('codes', [...tasksOf(9, { ttlMs: 5_000 }), { payload: 1 }]);
    for (let step = 0; step < 4; step++) await skip(10_000);
  });
  const { page } = await pageForTest(browser, `${expiring.url}/ui/#/topics/codes`);
  await page.getByRole('link', { name: '9 tasks expired' }).waitFor();
});

it('offers no redrive of a dead letter whose time to live is over', async () => {
  const late = await filledAgo(60_000, async (queue, skip) => {
    await queue.enqueue('codes', { payload: 1, ttlMs: 5_000 });
    const [task] = await queue.lease({ topics: ['codes'] });
    await queue.settle({ nack: [{ leaseId: task!.leaseId, dead: true }] });
    await skip(60_000);
  });
  const [task] = (await late.queue.tasks('codes', { state: 'dead' })).tasks;
  const { page } = await pageForTest(browser, `${late.url}/ui/#/topics/codes/${encodeURIComponent(task!.id)}`);
  await page.getByText('it cannot be redriven').waitFor();
  expect(await page.getByRole('button', { name: 'Redrive' }).count()).toBe(0);
});

it('does not cancel a ticked dead letter that runs again by now', async () => {
  await queue.enqueue('ticked', [{ payload: 1, messageId: 'invoice-7' }]);
  await queue.settle({ nack: [{ leaseId: (await leaseOne('ticked')).leaseId, dead: true }] });
  const page = await open('#/topics/ticked');
  await page.getByLabel('Select invoice-7').check();
  // The task moves on while the call is under way.
  let leaseId = '';
  await page.route('**/ticked/tasks/*', async (route) => {
    await queue.redrive('ticked', {});
    ({ leaseId } = await leaseOne('ticked'));
    await route.continue();
  });
  await click(page, 'Cancel 1');
  await page
    .getByRole('dialog')
    .getByText(/^Cancel 1 task of \S+\? They/)
    .waitFor();
  await confirm(page, 'Cancel 1');
  await page.getByText('Cancelled 0 of 1 task. invoice-7: Refused: The task is leased now, not dead.').waitFor();
  expect((await queue.topic('ticked')).counts.leased).toBe(1);
  await queue.settle({ ack: [{ leaseId }] });
});

it('spares the dead letters and the attempt that came while a question was open', async () => {
  const confirmAfter = async (name: string, meanwhile: () => Promise<unknown>) => {
    await page.getByRole('button', { name }).click();
    await page.getByRole('dialog').waitFor();
    await meanwhile();
    await page.getByRole('dialog').getByRole('button', { name }).click();
  };
  await addDeadLetter('late/a');
  const page = await open('#/dead?prefix=late/');
  await confirmAfter('Discard', () => addDeadLetter('late/b'));
  await page.getByText('Discarded 1 task.').waitFor();
  await page.getByRole('link', { name: 'late/b' }).waitFor();
  await confirmAfter('Redrive', () => addDeadLetter('late/a').then(() => addDeadLetter('late/b')));
  await page.getByText('Redrove 1 dead letter of late/b.').waitFor();
  await page.goto(`${scene.url}/ui/#/topics/late%2Fa`);
  await confirmAfter('Redrive 1 dead letter', () => addDeadLetter('late/a'));
  await page.getByText('Redrove 1 dead letter of late/a.').waitFor();

  await queue.enqueue('late/c', tasksOf(1));
  const { id, leaseId } = await leaseOne('late/c');
  await page.goto(`${scene.url}/ui/#/topics/late%2Fc/${id}`);
  await confirmAfter('End this attempt', () =>
    queue.settle({ nack: [{ leaseId, delayMs: 0 }] }).then(() => leaseOne('late/c')),
  );
  await page.getByText('That attempt has ended already.').waitFor();
  expect((await queue.topic('late/*')).counts).toMatchObject({ dead: 2, leased: 1 });
});

it('warns before a retry starts a delayed task that has never run, and offers none for a debounced task that must wait', async () => {
  const debounced = { payload: 1, messageId: 'sync', onDuplicate: 'debounce' } as const;
  await queue.enqueue('early', debounced);
  await leaseOne('early');
  const [held] = await queue.enqueue('early', [debounced, { payload: 2, delayMs: HOUR }]);
  const page = await open('#/topics/early?state=delayed');
  await page.getByLabel('Select all tasks').check();
  await click(page, 'Retry 1 now');
  await page.getByRole('dialog').getByText('This starts 1 delayed task early').waitFor();
  await page.goto(`${scene.url}/ui/#/topics/early/${held!.id}`);
  await page.getByText('waits for a running task with its message id').waitFor();
  await page.getByRole('button', { name: 'Cancel the task' }).waitFor();
  expect(await page.getByRole('button', { name: 'Run now' }).count()).toBe(0);
});

it('does not say that a task has ended if it has left its log for a long back-off', async () => {
  await queue.enqueue('outage', tasksOf(2));
  await leaseOne('outage');
  await queue.settle({ nack: [{ leaseId: (await leaseOne('outage')).leaseId, delayMs: 2 * HOUR }] });
  const page = await open('#/topics/outage');
  const text = await page.locator('.card', { hasText: 'Progress by priority' }).textContent();
  expect(text).toContain('1 later task ended or moved');
  expect(text).not.toMatch(/ended(?! or moved)/i);
});

it('ends the backlog chart with the figures above it, and shows no chart under the name of another span', async () => {
  const page = await open('#/');
  const backlog = page.locator('figure', { hasText: 'Backlog' });
  await backlog.waitFor();
  await queue.enqueue('burst', tasksOf(7));
  const ready = (await queue.topic('*')).counts.ready.toLocaleString('en-US');
  await page.route('**/history?*', () => {});
  await poll(page);
  await page.locator('.tile.ready').getByText(ready).waitFor();
  expect(await backlog.locator('.key.ready b').textContent()).toBe(ready);
  await page.getByRole('link', { name: 'Week' }).click();
  await backlog.waitFor({ state: 'detached' });
});

it('takes a prefix with a star in filters and in the search', async () => {
  await queue.enqueue('starred/a', tasksOf(1));
  const page = await open('#/tasks?prefix=starred/*');
  await page.getByRole('link', { name: 'starred/a' }).waitFor();
  await page.goto(`${scene.url}/ui/#/search?q=starred/*`);
  await page.getByText('Searched the names').waitFor();
  await page.getByRole('rowheader', { name: 'starred/a' }).waitFor();
});

it('finds a name of two characters in a payload, and searches again on Enter', async () => {
  const [task] = await queue.enqueue('customers', [{ payload: { name: '山田' } }]);
  const page = await open('#/search?q=山田');
  await page.getByRole('row', { name: /customers.*Ready/ }).waitFor();
  await queue.cancel('customers', task!.id!);
  await page.getByRole('combobox', { name: /^Search by/ }).press('Enter');
  await page.getByRole('row', { name: /customers.*Cancelled/ }).waitFor();
});

it('shows the match in the middle of a long payload, and the number of tasks in each state', async () => {
  await queue.enqueue('letters/a', [{ payload: { body: 'x'.repeat(500), to: 'Ada@example.org' } }]);
  const page = await open('#/tasks?prefix=letters/');
  await page.getByRole('link', { name: /^Ready ?1$/ }).waitFor();
  await page.goto(`${scene.url}/ui/#/tasks?prefix=letters/&find=ada@example`);
  await page.locator('mark', { hasText: 'Ada@example' }).waitFor();
  await expectAccessible(page);
});

it('does not indent a payload that would grow a hundredfold', async () => {
  const payload = JSON.parse(`${'['.repeat(100)}${'0,'.repeat(50_000)}0${']'.repeat(100)}`);
  const [task] = await queue.enqueue('nested', [{ payload }]);
  const page = await open(`#/topics/nested/${task!.id}`);
  await page.getByText('of 100,201 characters').waitFor();
});

it('does not undo a setting that somebody has changed since', async () => {
  await queue.enqueue('contested', tasksOf(1));
  const page = await open('#/topics/contested?tab=settings');
  await page.getByLabel('Tasks at a time').fill('5');
  await click(page, 'Save');
  await confirm(page, 'Save');
  await page.getByText(/^Changed /).waitFor();
  // The other change arrives while the undo is under way.
  await page.route('**/topics/contested', async (route) => {
    if (route.request().method() === 'PUT') await queue.configure('contested', { maxInFlight: 1 });
    await route.continue();
  });
  await click(page, 'Undo');
  await confirm(page, 'Undo');
  await page.getByText('Another call has changed maxInFlight meanwhile.').waitFor();
  expect((await queue.topic('contested')).settings.maxInFlight).toBe(1);
});

it('says that a longer retention saves no existing dead letter, and that an end to “for ever” deletes sooner', async () => {
  await queue.configure('kept', { dedupWindowMs: null });
  const page = await open('#/topics/kept?tab=settings');
  await page.getByLabel('Keep dead letters', { exact: true }).fill('90');
  await page.getByLabel('Keep message ids', { exact: true }).fill('60');
  await click(page, 'Save');
  for (const text of ['still deletes earlier ones at their old time', 'for ever → 1 min', 'may delete data sooner'])
    await page.getByRole('dialog').getByText(text).waitFor();
});

it('takes a double click for one click, also if the server answers in between', async () => {
  await queue.enqueue('doubled', tasksOf(1));
  const page = await open('#/topics/doubled');
  await click(page, 'Pause');
  await page.getByRole('button', { name: 'Resume' }).first().hover();
  await page.evaluate(
    '{ const send = fetch; window.sent = []; fetch = (url, init) => (sent.push(init.method), send(url, init)); }',
  );
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });
  expect(await page.evaluate('sent')).not.toContain('POST');
});

it('runs a schedule once for each click, also if the browser repeats the call after a lost answer', async () => {
  await queue.setSchedule('yearly', { topic: 'yearly', pattern: '0 0 1 1 *', payload: 1, paused: true });
  const proxy = await startProxy(scene.url);
  const { page } = await pageForTest(browser, `${proxy.url}/ui/#/schedules`);
  // Holds back the answer to the first POST. The click begins with a read, whose answer must pass.
  await page.exposeFunction('hold', () => proxy.hold());
  await page.evaluate(`{
    const send = fetch;
    fetch = async (url, init) => {
      if (init.method === 'POST') await ((fetch = send), hold());
      return send(url, init);
    };
  }`);
  const button = page.getByRole('row', { name: 'yearly' }).getByRole('button', { name: 'Run now', disabled: false });
  await button.click();
  await queue.lease({ topics: ['yearly'], waitMs: 20_000, leaseMs: HOUR });
  proxy.cut();
  await page.getByText('Put a task of yearly').waitFor();
  expect((await queue.topic('yearly')).counts).toMatchObject({ leased: 1, ready: 0 });
  await button.click();
  expect(await queue.lease({ topics: ['yearly'], waitMs: 20_000, max: 2 })).toHaveLength(1);
  await queue.deleteSchedule('yearly');
  await queue.purge('yearly');
});

it('does not claim to have resumed a topic that a prefix still pauses', async () => {
  await queue.enqueue('twice/in/a', tasksOf(1));
  for (const scope of ['twice/*', 'twice/in/*']) await queue.pause(scope);
  const page = await open('#/topics/twice%2Fin%2Fa');
  const resume = page.getByRole('button', { name: 'Resume twice/' }).first();
  await resume.click();
  await page.getByText('twice/in/* stays paused, because twice/* is paused too.').waitFor();
});

it('finds a task of bytes by its message id in a topic, also with a pasted space, and only in its state', async () => {
  await queue.enqueue('files', [
    { payload: new Uint8Array(3), messageId: 'pdf' },
    { payload: 1, messageId: 'other' },
  ]);
  const page = await open('#/topics/files');
  const box = page.getByLabel('Message id, short id or text');
  await box.fill('pdf ');
  // The list finds the task too. Without its answer, the row can only come from the lookup.
  await page.route(/contains=pdf/, (route) => route.fulfill({ json: { tasks: [] } }));
  await box.press('Enter');
  await page.getByRole('link', { name: 'other' }).waitFor({ state: 'detached' });
  await page.getByText('3 bytes').waitFor();
  await page.getByRole('link', { name: 'Done', exact: true }).click();
  await page.getByText('No matching tasks').waitFor();
});

it('leaves nothing of a page that has failed to render', async () => {
  const page = await open('#/topics/hanging');
  await page.getByRole('button', { name: 'End this attempt' }).waitFor();
  await page.route(/hanging\/tasks\?/, (route) => route.fulfill({ json: { tasks: [{ id: 'x' }] } }));
  await poll(page);
  await page.getByRole('alert').getByText('Failed to show this page').waitFor();
  await page.getByRole('link', { name: 'Servers' }).click();
  await page.getByRole('heading', { name: 'Servers' }).waitFor();
  expect(await page.locator('main :is(button, .callout, .tile, .problem)').count()).toBe(0);
});

it('says that it has cut off the tasks with a message id, and repeats a failed search soon', async () => {
  for (let shop = 0; shop < 21; shop++) await queue.enqueue(`fan/${shop}`, { payload: 1, messageId: 'event' });
  const page = await open('#/workers');
  await page.route('**/admin/search?*', (route) => route.abort(), { times: 1 });
  await page.goto(`${scene.url}/ui/#/search?q=event`);
  await page.getByText('The server does not answer').waitFor();
  for (const _ of [1, 2]) await page.clock.fastForward(4_000);
  await page.getByText('The search stopped after 20 tasks with this id').waitFor();
  await page.getByRole('link', { name: 'Find other tasks' }).click();
  await page.locator('a.id').nth(20).waitFor();
});

it('takes a held Enter key for one press', async () => {
  const page = await open('#/topics/hanging');
  await page.getByRole('button', { name: 'Purge…' }).focus();
  await page.keyboard.down('Enter');
  await page.getByRole('dialog').waitFor();
  await page.keyboard.down('Enter');
  expect(await page.locator('dialog[open]').count()).toBe(1);
});

it('lists more tasks on demand', async () => {
  const page = await open('#/tasks?state=ready');
  await click(page, 'Look further');
  await page.locator('tbody tr').nth(99).waitFor();
});

it('a question keeps its task, although another one has taken its place meanwhile', async () => {
  await queue.configure('steps', { ordered: true });
  await queue.enqueue('steps', tasksOf(3));
  const first = await leaseOne('steps');
  const page = await open('#/topics/steps');
  await click(page, 'Cancel the first task…');
  await page.getByRole('dialog').waitFor();
  await queue.settle({ ack: [{ leaseId: first.leaseId }] });
  await poll(page);
  await page.locator('.callout button').first().waitFor({ state: 'detached' });
  const second = await leaseOne('steps');
  await poll(page);
  await page.locator('.callout a', { hasText: shortIdOf(second.id) }).waitFor();
  await confirm(page, 'Cancel the first task');
  await page.getByText('The task is done now, not leased.').waitFor();
  expect(await queue.task('steps', second.id)).toMatchObject({ state: 'leased' });
});

it('says from when its numbers are if a read gets no answer, and that a change may have happened', async () => {
  const page = await open('#/topics/small');
  await page.getByRole('button', { name: 'Pause' }).waitFor();
  await page.route('**/v1/admin/topics/small', () => {});
  await Promise.all([page.waitForRequest('**/v1/admin/topics/small'), poll(page)]);
  await page.clock.fastForward(21_000);
  await page.getByRole('alert').getByText('numbers are from').waitFor();
  await page.route('**/pause', (route) => route.fulfill({ body: '<h1>Log in</h1>' }));
  await click(page, 'Pause');
  await page.getByText('The change may have happened, or a part of it.').waitFor();
});

it("points to a hanging handler that blocks the only worker, by the server's clock", async () => {
  const page = await open('#/topics/hanging', Date.now() - 5 * HOUR);
  await page.getByText(/worker-7 has been running .* for (2 h|1 h 59)/).waitFor();
  await page.getByRole('button', { name: 'End this attempt…' }).waitFor();
});

it('does not say that workers get the tasks of a topic that another topic starves', async () => {
  await queue.enqueue('starved/high', [{ payload: 1, priority: 9 }]);
  await queue.lease({ topics: ['starved/*'], order: 'priority' });
  const page = await open('#/topics/starved%2Flow');
  await page.getByRole('heading', { name: /^A ready task has waited for (2 h|1 h 59)/ }).waitFor();
  await page.locator('a.id').click();
  await page.getByText('Workers may serve other topics first.').waitFor();
});

it('shows how a deleted run has ended, and does not take an unrecorded one for a success', async () => {
  const page = await open('#/schedules');
  const [nightly, crm] = [page.getByRole('row', { name: 'nightly' }), page.getByRole('row', { name: 'crm' })];
  await nightly.getByRole('img', { name: 'done, no longer kept' }).waitFor();
  await crm.getByRole('link', { name: /^dead, / }).waitFor();
  await crm.getByText('Last run: outcome unknown').waitFor();
});

it('leaves the later tasks of a topic alone after a refused retry, so that they keep their order', async () => {
  await queue.enqueue('refused', tasksOf(3));
  const leased = await queue.lease({ topics: ['refused'], max: 3 });
  await queue.settle({ nack: leased.map(({ leaseId }) => ({ leaseId, dead: true })) });
  const page = await open('#/topics/refused?state=dead');
  await page.getByLabel('Select all tasks').check();
  let calls = 0;
  await page.route(/redrive$/, (route) =>
    ++calls === 2
      ? route.fulfill({
          status: 429,
          contentType: 'application/problem+json',
          json: { code: 'rate-limited', title: 'Too many.' },
        })
      : route.continue(),
  );
  await click(page, 'Retry 3 now');
  await page.getByText(/^Retried 1 of 3 tasks.*left as they are/).waitFor();
  expect((await queue.topic('refused')).counts).toMatchObject({ ready: 1, dead: 2 });
});

it('asks before a reload that would stop a running change', async () => {
  const page = await open('#/topics/small');
  await page.route('**/pause', () => {});
  await Promise.all([page.waitForRequest('**/pause'), click(page, 'Pause')]);
  await page.clock.fastForward(600_000);
  await page.getByText('Keep this tab open').waitFor();
  const [dialog] = await Promise.all([
    page.waitForEvent('dialog'),
    page.evaluate('setTimeout(() => location.reload())'),
  ]);
  expect(dialog.type()).toBe('beforeunload');
  await dialog.dismiss();
});

it("does not take a gateway's JSON error for a refusal of the server", async () => {
  const page = await open('#/topics/small');
  await page.route('**/pause', (route) => route.fulfill({ status: 504, json: { code: 504, message: 'time-out' } }));
  await click(page, 'Pause');
  await page.getByText('The change may have happened, or a part of it.').waitFor();
});

it('shows the last runs of a schedule, in whichever log they lie', async () => {
  const runs = (await open('#/schedules')).getByRole('row', { name: 'sync' }).locator('.runs a');
  await expect
    .poll(() => runs.evaluateAll((links) => links.map(({ className }) => className)))
    .toEqual(['done', 'done', 'done', 'done', 'expired', 'expired']);
});

it('draws a log to scale, also with more open tasks than the server lists', async () => {
  const enqueued = await queue.enqueue('wide', tasksOf(400));
  const lease = async () => (await queue.lease({ topics: ['wide'], max: 100 })).map(({ leaseId }) => ({ leaseId }));
  const [waiting, due, done] = [await lease(), await lease(), await lease()];
  await queue.settle({ nack: waiting.map((one) => ({ ...one, delayMs: HOUR / 2 })) });
  await queue.settle({ nack: due.map((one) => ({ ...one, delayMs: 0 })), ack: done });
  await Promise.all(enqueued.slice(-60).map(({ id }) => queue.cancel('wide', id!)));
  const page = await open('#/topics/wide');
  await page.getByText('100 later tasks ended or moved').waitFor();
  const percentOf = (tone: string) =>
    page.evaluate(
      `[...document.querySelectorAll('.marked .${tone}')].reduce((sum, one) => sum + parseFloat(one.getAttribute('width')), 0)`,
    );
  expect([await percentOf('leased'), await percentOf('ready')]).toEqual([50, 10]);
});

it('long names push no button out of the window', async () => {
  const long = 'w'.repeat(100);
  await queue.enqueue(long, { payload: 1, messageId: long });
  await queue.lease({ topics: [long], worker: long });
  await queue.setSchedule(long, { topic: long, pattern: '0 0,1,2,3,4,5,6,7,8,9,10,11,12 1 1 *', payload: 1 });
  const page = await open('#/workers');
  for (const name of ['Workers', 'Schedules', 'Tasks']) {
    await page.getByRole('link', { name, exact: true }).click();
    await page.getByRole('heading', { name, exact: true }).waitFor();
    await page.getByText(long).first().waitFor();
    expect(await page.evaluate('document.documentElement.scrollWidth'), name).toBe(1280);
  }
});

it('a chart cuts off a past burst, but not a rise that still lasts', () => {
  const usual = Array.from({ length: 100 }, () => 10);
  expect([cutAt([[500, ...usual]]), cutAt([[...usual, 500]])]).toEqual([16, null]);
  expect(cutAt([[500, ...usual.map(() => 0.4)]]), 'among stray events').toBe(null);
});

it('says which lists and numbers come from a sample', async () => {
  const engine = await started();
  await Promise.all(Array.from({ length: 300 }, (_, host) => engine.queue.enqueue(`crawl/www${host}`, { payload: 1 })));
  await engine.queue.stop();
  const server = await createServer(await engine.start({ topicBytes: 0, spareTopics: 0 }));
  const url = await server.listen('127.0.0.1', 0);
  onTestFinished(() => server.stop(0));
  const { page } = await pageForTest(browser, 'about:blank');
  for (const [hash, text] of [
    ['#/', 'Among 200 of 300 topics, none is stuck.'],
    ['#/topics?sort=paused', 'No match among 200 of 300 topics'],
    ['#/topics?prefix=crawl%2Fwww', 'At least 200 active topics'],
    ['#/search?q=zz', 'Searched the names of 200 of 300 topics'],
  ] as const) {
    await page.goto(`${url}/ui/${hash}`);
    await page.getByText(text).waitFor();
  }
});

it('discards only what its question names, also if the summary is incomplete', async () => {
  let [time, stepMs] = [0, 0];
  const engine = await started({ monotonic: () => (time += stepMs) });
  const fail = async (topic: string, reasons: readonly string[]) => {
    await engine.queue.enqueue(topic, tasksOf(reasons.length));
    const leased = await engine.queue.lease({ topics: [topic], max: reasons.length });
    await engine.queue.settle({
      nack: leased.map(({ leaseId }, at) => ({ leaseId, dead: true, reason: reasons[at]! })),
    });
  };
  // More groups than a server reports.
  await fail('many/a', ['broken', 'broken', ...Array.from({ length: 100 }, (_, at) => 'x'.repeat(at + 1))]);
  // The scan of the ranking seems slow, so it stays cached, and lacks `late/unseen`.
  await fail('late/a', ['broken']);
  stepMs = 1;
  await engine.queue.overview({ prefix: 'late/' });
  stepMs = 0;
  await engine.pass(1);
  for (const topic of ['late/unseen', 'late/a']) await fail(topic, ['broken']);

  const server = await createServer(engine.queue);
  const url = await server.listen('127.0.0.1', 0);
  onTestFinished(() => server.stop(0));
  const page = await open('#/workers');
  // A discard empties the cache, so the cached prefix comes first.
  for (const prefix of ['late/', 'many/']) {
    await page.goto(`${url}/ui/#/dead?prefix=${prefix}`);
    await page.getByText(`Dead letters of ${prefix}`).waitFor();
    await page.getByRole('button', { name: 'Discard' }).first().click();
    expect(await page.getByRole('dialog').textContent()).toContain(`Discard 2 tasks of ${prefix}a?`);
    // The clock stands still, so no time tells this letter from the counted ones. Nor would the clock of a slower server.
    await fail(`${prefix}a`, ['broken']);
    const answer = page.waitForResponse('**/discard');
    await confirm(page, 'Discard');
    expect(await (await answer).json(), prefix).toEqual({ discarded: 2 });
  }
});
