/** The dashboard in a real browser, against a real server. */
import { createServer, request } from 'node:http';
import { afterAll, describe, expect, it } from 'vitest';
import { serverForTest } from '../http/support/server.ts';
import { listen } from '../support/listen.ts';
import { tasksOf } from '../support/queue.ts';
import { expectAccessible } from './support/accessible.ts';
import { browserForFile, click, confirm, faultlessPage, logIn, pageForTest } from './support/pages.ts';
import { startScene } from './support/scene.ts';

const scene = await startScene(300);
afterAll(scene.close);
const browser = await browserForFile();

const open = (hash: string, url = scene.url) => faultlessPage(browser, `${url}/ui/${hash}`);

const VIEWS = {
  Overview: ['#/', 'Most ready tasks'],
  Tasks: ['#/tasks', 'There may be more'],
  'the results of a search': ['#/search?q=invoices', 'Read '],
  'the settings of a topic': ['#/topics/billing%2Finvoices?tab=settings', 'Set here'],
  Topics: ['#/topics', 'mail/newsletter'],
  'Topics by name': ['#/topics?prefix=crawl%2F&sort=name', 'crawl/host-0.example'],
  'a folder': ['#/topics?prefix=crawl%2F', '300 active topics'],
  'a topic': ['#/topics/mail%2Fwelcome', 'Redrive 22 dead letters'],
  'a topic that is held up': ['#/topics/billing%2Finvoices', 'billing-2'],
  'Dead letters': ['#/dead', 'connect ETIMEDOUT'],
  Workers: ['#/workers', 'billing-2'],
  Schedules: ['#/schedules', '30 8 * * MON'],
  Servers: ['#/server', 'Memory for incoming tasks'],
} as const;

/** The same of a server without any tasks. */
const EMPTY = {
  '#/': 'All is quiet',
  '#/tasks': 'No tasks yet',
  '#/topics': 'No topic has tasks',
  '#/dead': 'No dead letters',
  '#/workers': 'No worker is connected',
  '#/schedules': 'ebbmark schedule set',
} as const;

it.each(Object.entries(VIEWS))('%s is accessible, and fits a phone', async (_, [hash, text]) => {
  const page = await open(hash);
  await page.getByText(text).first().waitFor();
  await expectAccessible(page);
});

it.each(Object.entries(EMPTY))('%s is accessible on an empty server', async (hash, text) => {
  const server = await serverForTest();
  const page = await open(hash, server.url);
  await page.getByText(text).first().waitFor();
  await expectAccessible(page);
});

it('lists topics with leased or dead tasks before those that only come first by name', async () => {
  const { queue, url } = await serverForTest();
  await queue.enqueue('a', { payload: 1, delayMs: 3_600_000 });
  for (const topic of ['dead', 'leased']) await queue.enqueue(topic, { payload: 1 });
  await queue.lease({ topics: ['leased'], leaseMs: 600_000 });
  const [doomed] = await queue.lease({ topics: ['dead'] });
  await queue.settle({ nack: [{ leaseId: doomed!.leaseId, dead: true }] });
  const page = await open('#/topics', url);
  await expect
    .poll(() => page.locator('tbody th a').allTextContents(), { timeout: 30_000 })
    .toEqual(['leased', 'dead', 'a']);
});

it('loads at most 90 KB at first', async () => {
  const page = await open('#/');
  await page.getByText('Most ready tasks').waitFor();
  const bytes = await page.evaluate<number>(
    "performance.getEntries().filter(({ name }) => name.includes('/ui/')).reduce((sum, file) => sum + file.transferSize, 0)",
  );
  expect(bytes).toBeGreaterThan(10_000);
  expect(bytes).toBeLessThanOrEqual(90_000);
});

describe('an operator', () => {
  it('finds a topic by the keyboard alone, pauses it, and resumes it', async () => {
    const page = await open('#/');
    await page.getByText('Most ready tasks').waitFor();
    await page.keyboard.press('/');
    await page.keyboard.type('crawl/host-17.');
    const link = page.getByRole('link', { name: 'crawl/host-17.example' });
    await page.getByRole('heading', { name: 'Results for “crawl/host-17.”' }).waitFor();
    await link.first().press('Enter');
    await page.getByRole('heading', { name: 'No worker asks for these tasks' }).waitFor();
    await page.getByRole('button', { name: 'Pause' }).press('Enter');
    await page.getByRole('heading', { name: 'Workers get no tasks' }).waitFor();
    expect(await scene.queue.topic('crawl/host-17.example')).toMatchObject({ settings: { paused: true } });
    await page.getByRole('button', { name: 'Resume' }).first().press('Enter');
    await page.getByText('Resumed crawl/host-17.example.').waitFor();
  });

  it('is told topic and count before a purge, and types the name if there are many tasks', async () => {
    const tasks = tasksOf(1_000);
    await scene.queue.enqueue('old', tasks);
    await scene.queue.enqueue('old', { payload: 1 });
    const page = await open('#/topics/old');
    await click(page, 'Purge…');
    const dialog = page.getByRole('dialog');
    expect(await dialog.textContent()).toContain(
      'dead letters of old? The page has counted 1,001 waiting tasks. Any that arrive',
    );
    const purge = dialog.getByRole('button', { name: 'Purge' });
    expect(await purge.isDisabled()).toBe(true);
    await dialog.getByRole('textbox').fill('old');
    await purge.click();
    await page.getByText('Purged old.').waitFor();
    expect(await scene.queue.topic('old')).toMatchObject({ counts: { ready: 0 } });
  });

  it('gives the dead letters of one reason another try', async () => {
    await scene.queue.enqueue('broken', [{ payload: 1 }, { payload: 2 }]);
    const leased = await scene.queue.lease({ topics: ['broken'], max: 2 });
    const nack = leased.map(({ leaseId }, index) => ({
      leaseId,
      dead: true,
      reason: index === 0 ? 'teapot' : 'no route',
    }));
    await scene.queue.settle({ nack });
    const page = await open('#/dead');
    await page.getByRole('row', { name: 'teapot' }).getByRole('button', { name: 'Redrive' }).click();
    const dialog = page.getByRole('dialog');
    expect(await dialog.textContent()).toContain('Give 1 task of broken another try, with new attempts?');
    expect(await dialog.evaluate((box) => box.scrollWidth - box.clientWidth), 'hidden width').toBe(0);
    await click(dialog, 'Redrive');
    await page.getByText('Redrove 1 dead letter of broken.').waitFor();
    expect(await scene.queue.topic('broken')).toMatchObject({ counts: { ready: 1, dead: 1 } });
  });

  it('redrives all dead letters below a prefix, and types the prefix if there are many', async () => {
    for (const topic of ['hooks/a', 'hooks/b']) {
      await scene.queue.enqueue(topic, tasksOf(501));
      while ((await scene.queue.topic(topic)).counts.ready > 0) {
        const leased = await scene.queue.lease({ topics: [topic], max: 501 });
        await scene.queue.settle({ nack: leased.map(({ leaseId }) => ({ leaseId, dead: true })) });
      }
    }
    const page = await open('#/topics?prefix=hooks%2F');
    await click(page, 'Redrive all dead letters');
    await page.getByRole('dialog').getByLabel('Type hooks/* to confirm').fill('hooks/*');
    await confirm(page, 'Redrive');
    await page.getByText('Redrove 1,002 dead letters of hooks/*.').waitFor();
    expect(await scene.queue.topic('hooks/b')).toMatchObject({ counts: { ready: 501, dead: 0 } });
  });

  it('is offered no purge of a prefix before its own counts have arrived', async () => {
    const page = await open('#/topics');
    await page.getByRole('button', { name: 'Pause…' }).waitFor();
    await page.route(/prefix=mail/, () => {});
    await Promise.all([
      page.waitForRequest(/prefix=mail/),
      page.locator('.child-prefixes').getByRole('link', { name: 'mail/' }).click(),
    ]);
    expect(await page.getByRole('button', { name: 'Purge…' }).count()).toBe(0);
  });

  it('pauses all topics below a prefix after being told how many that are, and resumes them on the page of one', async () => {
    await scene.queue.enqueue('feeds/a', [{ payload: 1 }, { payload: 2 }]);
    await scene.queue.enqueue('feeds/b', { payload: 3 });
    const page = await open('#/topics?prefix=feeds%2F');
    await click(page, 'Pause…');
    const dialog = page.getByRole('dialog');
    expect(await dialog.textContent()).toContain('none of the 3 ready tasks of 2 active topics');
    await click(dialog, 'Pause');
    await page.getByText('Paused feeds/*.').waitFor();
    expect(await scene.queue.topic('feeds/b')).toMatchObject({ settings: { paused: true } });
    await page.getByRole('link', { name: 'feeds/b' }).click();
    await page.getByRole('button', { name: 'Resume feeds/*' }).first().click();
    await page.getByText('Resumed feeds/*.').waitFor();
    expect(await scene.queue.topic('feeds/a')).toMatchObject({ settings: { paused: false } });
  });

  it('finds a task by its message id, and others by a text in them', async () => {
    const page = await open('#/topics/billing%2Finvoices');
    const box = page.getByRole('searchbox', { name: 'Message id, short id or text' });
    // The unfiltered list has the sought tasks too, so the test waits until the other tasks are gone.
    const others = (text: string) => page.locator('.preview', { hasNotText: text }).first();
    await others('"invoice":3004').waitFor();
    await box.fill('invoice-3004');
    await box.press('Enter');
    await others('"invoice":3004').waitFor({ state: 'detached' });
    await page.getByText('"invoice":3004').waitFor();
    await box.fill('Customer-16"');
    await box.press('Enter');
    await page.getByText('"customer":"customer-16"').first().waitFor();
    await others('"customer-16"').waitFor({ state: 'detached' });
  });

  it('sees when a schedule runs next, and runs it now', async () => {
    const page = await open('#/schedules');
    const row = page.getByRole('row', { name: 'reports/weekly' });
    await row.locator('summary').click();
    await row.locator('details div').nth(2).waitFor();
    await click(row, 'Run now');
    await page.getByText('Put a task of reports/weekly into reports/weekly.').waitFor();
    await click(row, 'Pause');
    await row.getByText('Paused', { exact: true }).waitFor();
    expect(await scene.queue.schedule('reports/weekly')).toMatchObject({ paused: true, payload: { kind: 'weekly' } });
    await click(row, 'Resume');
    await page.getByText('Resumed the schedule reports/weekly.').waitFor();
    const { tasks } = await scene.queue.tasks('reports/weekly', { state: 'ready' });
    expect(tasks).toMatchObject([{ metadata: { 'ebbmark-schedule': 'reports/weekly' } }]);
  });

  it('changes the priority of a task, is told of dead letters before a purge, and cancels one', async () => {
    const [, second] = await scene.queue.enqueue('urgent', [{ payload: 1 }, { payload: 2 }]);
    const page = await open(`#/topics/urgent/${second!.id}`);
    await click(page, 'Change priority…');
    await page.getByLabel('New priority').fill('7');
    await page.keyboard.press('Enter');
    await page.getByText('Changed the priority.').waitFor();
    const [leased] = await scene.queue.lease({ topics: ['urgent'] });
    expect(leased).toMatchObject({ payload: 2, priority: 7 });
    await scene.queue.settle({ nack: [{ leaseId: leased!.leaseId, dead: true }] });

    const topic = await open('#/topics/urgent');
    await click(topic, 'Purge…');
    expect(await topic.getByRole('dialog').textContent()).toContain(
      'of urgent? The page has counted 1 waiting task and 1 dead letter.',
    );
    await page.getByRole('button', { name: 'Redrive' }).waitFor();
    await click(page, 'Cancel the task…');
    await confirm(page, 'Cancel');
    await page.getByText('Cancelled the task.').waitFor();
    expect(await scene.queue.topic('urgent')).toMatchObject({ counts: { ready: 1, dead: 0 } });
  });

  it('changes the settings of a prefix after being told how many topics it has, and undoes it', async () => {
    await scene.queue.enqueue('shops/a', { payload: 1 });
    await scene.queue.configure('shops/*', { weight: 3 });
    const page = await open('#/topics?prefix=shops%2F&tab=settings');
    await page.getByLabel('Keep dead letters', { exact: true }).fill('36');
    await page.getByLabel('Unit of Keep dead letters').selectOption('h');
    await page.getByLabel('Weight').fill('5');
    await page.getByLabel('Most waiting data', { exact: true }).fill('2');
    await page.getByRole('switch', { name: 'Keep the order' }).check();
    await click(page, 'Save');
    expect(await page.getByRole('dialog').textContent()).toMatch(
      /concerns 1 active topic.*14 d → 1 d 12 h.*2.0 MiB.*An undo does not bring deleted data back/,
    );
    await confirm(page, 'Save');
    await page.getByText(/^Changed /).waitFor();
    const changed = { deadRetentionMs: 36 * 3_600_000, weight: 5, ordered: true, maxWaitingBytes: 2 ** 21 };
    expect((await scene.queue.topic('shops/a')).settings).toMatchObject(changed);
    // A later message leaves the offer to undo in place.
    await page.evaluate("dispatchEvent(new CustomEvent('say', { detail: { text: 'Later.' } }))");
    await page.getByText('Later.').waitFor();
    await click(page, 'Undo');
    await confirm(page, 'Undo');
    await page.getByText(/^Restored /).waitFor();
    const { settings, sources } = await scene.queue.topic('shops/a');
    expect([settings.weight, sources]).toEqual([3, { weight: 'shops/*' }]);
  });

  it('sees the cursors on a bar that is to scale', async () => {
    await scene.queue.enqueue('busy', tasksOf(100));
    const leased = await scene.queue.lease({ topics: ['busy'], max: 100, leaseMs: 600_000 });
    await scene.queue.settle({ ack: leased.toSpliced(90, 1).map(({ leaseId }) => ({ leaseId })) });
    const page = await open('#/topics/busy');
    await page.getByText('9 later tasks ended or moved').waitFor();
    expect(await page.locator('[data-label$="cursor"]').allTextContents()).toEqual(['90', '100']);
    expect(await page.locator('.bar rect.leased').getAttribute('width')).toBe('1%');
    await page.getByText('The completion scanner').waitFor();
  });

  it('sees what happened to a task', async () => {
    const [dead] = (await scene.queue.tasks('mail/welcome', { state: 'dead', limit: 1 })).tasks;
    const page = await open(`#/topics/mail%2Fwelcome/${encodeURIComponent(dead!.id)}`);
    await page.getByRole('listitem').filter({ hasText: 'mailer-1' }).getByText('Given up').waitFor();
    await expectAccessible(page);
  });

  it.each(['a b/ü?#%2F&=+', 'https://example.org/?a=1#b', '<img src=x>', '%', 'a/../b', '//', '__proto__', '😀'])(
    'works with the topic %s',
    async (topic) => {
      await scene.queue.enqueue(topic, { payload: topic });
      const page = await open('#/topics');
      await page.getByRole('combobox', { name: 'Search by' }).fill(topic);
      await page.getByRole('link', { name: topic, exact: true }).first().click();
      await page.getByRole('button', { name: 'Pause' }).waitFor();
      await page.getByText(JSON.stringify(topic)).waitFor();
      await page.reload();
      await click(page, 'Pause');
      await page.getByText(`Paused ${topic}.`).waitFor();
      expect(await scene.queue.topic(topic)).toMatchObject({ settings: { paused: true } });
    },
  );
});

describe('with keys', () => {
  it('makes a key, shows it once, and revokes it', async () => {
    const server = await serverForTest({ needsKeys: true });
    const { key } = await server.newKey({ name: 'operator' });
    const { page } = await pageForTest(browser, `${server.url}/ui/#/keys`);
    await logIn(page, key);
    await page.getByRole('textbox', { name: 'Name' }).fill('billing');
    await page.keyboard.press('Enter');
    await page.getByText('Tick at least one role.').waitFor();
    await page.getByLabel('produce').check();
    for (const prefix of ['mail/ ', 'a/, b/', 'mail/']) {
      await page.getByLabel('Topic prefix').fill(prefix);
      expect(await page.locator('input:invalid').count(), prefix).toBe(prefix === 'mail/' ? 0 : 1);
    }
    await page.locator('form.toolbar').evaluate((form: { requestSubmit(): void }) => {
      form.requestSubmit();
      form.requestSubmit();
    });
    const made = (await page.locator('.made code').textContent())!;
    const callWith = () => server.call('GET', '/v1/me', { headers: { authorization: `Bearer ${made}` } });
    expect((await callWith()).json).toMatchObject({ name: 'billing', roles: ['produce'] });
    await expectAccessible(page);
    await page.getByRole('row', { name: 'billing' }).getByRole('button', { name: 'Revoke…' }).click();
    await confirm(page, 'Revoke');
    await page.getByText('Revoked the key billing.').waitFor();
    expect((await callWith()).status).toBe(401);
    expect(await page.getByRole('row', { name: 'billing' }).count()).toBe(1);
    await page.getByRole('row', { name: 'operator' }).getByRole('button', { name: 'Revoke…' }).click();
    await page.getByRole('dialog').getByText('You are logged in with this key.').waitFor();
  });

  it('asks for one, and a key that can only look sees nothing to press', async () => {
    const server = await serverForTest({ needsKeys: true });
    await server.queue.enqueue('mail', { payload: 'hello' });
    const { key } = await server.newKey({ name: 'looker', roles: ['observe'] });
    const { page } = await pageForTest(browser, `${server.url}/ui/#/topics/mail`);
    await page.getByLabel('API key').fill(key);
    await expectAccessible(page);
    await page.keyboard.press('Enter');
    await page.getByText('"hello"').waitFor();
    expect(await page.getByRole('button').allTextContents()).toEqual(['Log out']);
    await click(page, 'Log out');
    await page.getByLabel('API key').waitFor();
  });
});

it.each([['observe'], ['produce'], ['consume', 'admin']] as const)(
  'shows a key for some topics (%s) nothing that the server refuses',
  async (...roles) => {
    const server = await serverForTest({ needsKeys: true });
    await server.queue.enqueue('mine/a', { payload: 'hello' });
    await server.queue.enqueue('other/a', { payload: 'secret' });
    const { key } = await server.newKey({ name: 'somebody', roles, prefixes: ['mine/'] });
    const { page, faults } = await pageForTest(browser, `${server.url}/ui/`);
    await logIn(page, key);
    await page.getByRole('button', { name: 'Log out' }).waitFor();
    // The server refuses the calls from before the login. A reload ends them, so no refusal arrives late.
    await page.reload();
    faults.length = 0;
    await page.getByRole('link', { name: 'mine/a' }).first().waitFor();
    const pages = await page.getByRole('navigation', { name: 'Pages' }).getByRole('link').allTextContents();
    for (const name of pages) {
      await page.getByRole('link', { name, exact: true }).first().click();
      await page.reload({ waitUntil: 'networkidle' });
    }
    await page.getByRole('link', { name: 'Topics', exact: true }).first().click();
    await page.getByRole('link', { name: 'mine/a' }).first().click();
    await page.getByText('"hello"').waitFor();
    expect(await page.getByText('other/').count()).toBe(0);
    expect(faults).toEqual([]);
  },
);

it('the page of the HTTP API wears the mark, keeps its policy, and stays below the base path', async () => {
  const server = await serverForTest({ basePath: '/queue' });
  const { page, faults } = await pageForTest(browser, 'about:blank');
  page.on('request', (request) => /^data:|\/queue\//.test(request.url()) || faults.push(request.url()));
  await page.goto(`${server.url}/queue/docs`);
  await page.locator('.topbar img').waitFor();
  await page.getByText('List active topics by name').waitFor();
  await expectAccessible(page);
  await page.getByText('List active topics by name').click();
  await click(page, 'Try it out');
  await Promise.all([page.waitForResponse('**/v1/topics?*'), click(page, 'Execute')]);
  expect(faults).toEqual([]);
});

it('works below a path of a proxy that rewrites the host', async () => {
  const { port } = new URL(scene.url);
  const proxy = createServer((from, to) => {
    const path = from.url!.replace(/^\/a\/b\//, '/');
    const headers = { ...from.headers, host: `127.0.0.1:${port}` };
    const onward = request({ host: '127.0.0.1', port, path, method: from.method, headers }, (answer) => {
      to.writeHead(answer.statusCode!, answer.headers);
      answer.pipe(to);
    });
    onward.on('error', () => to.destroy());
    from.pipe(onward);
  });
  const page = await open('#/topics/reports%2Fweekly', `${(await listen(proxy)).url}/a/b`);
  await click(page, 'Pause');
  await page.getByText('Paused reports/weekly.').waitFor();
});
