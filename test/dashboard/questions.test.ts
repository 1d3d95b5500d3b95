import { afterAll, expect, it, vi } from 'vitest';
import { tasksOf } from '../support/queue.ts';
import { expectAccessible } from './support/accessible.ts';
import { browserForFile, click, confirm, faultlessPage, filledAgo, pageForTest } from './support/pages.ts';
import { startFilled } from './support/scene.ts';

const HOUR = 3_600_000;

const fill: Parameters<typeof startFilled>[0] = async (queue, skip) => {
  // Thumbnails took a tenth of a second yesterday, and take five seconds today. So do the two daily reports.
  for (const runMs of [100, 5_000]) {
    await queue.enqueue('thumbnails', tasksOf(20));
    await queue.enqueue('reports', tasksOf(2));
    const leased = await queue.lease({ topics: ['thumbnails', 'reports'], max: 22 });
    await skip(runMs);
    await queue.settle({ ack: leased.map(({ leaseId }) => ({ leaseId })) });
    await skip(20_000);
    await vi.waitUntil(async () => (await queue.history('thumbnails')).completed.includes(20), { timeout: 30_000 });
    if (runMs === 100) await skip(25 * HOUR);
  }
  await queue.setSchedule('sync', { topic: 'crm', pattern: '* * * * *', payload: 1 });
  await skip(60_000);
  const [run] = await queue.lease({ topics: ['crm'], waitMs: 20_000 });
  await queue.settle({ nack: [{ leaseId: run!.leaseId, dead: true, reason: 'no login' }] });
  for (const name of ['ada', 'grace', 'linus']) {
    await queue.enqueue(`mail/${name}`, { payload: 1, messageId: `welcome-${name}` });
    const [mail] = await queue.lease({ topics: [`mail/${name}`] });
    const causes = [{ name: 'SmtpError', message: 'Mailbox is full' }];
    const error = { name: 'MailError', stack: 'MailError\n    at send (/app/mailer.js:87:13)', causes };
    await queue.settle({ nack: [{ leaseId: mail!.leaseId, dead: true, reason: `no mail for ${name}`, error }] });
  }
};
const scene = await startFilled(fill, { agoMs: 25 * HOUR + 180_000 });
afterAll(scene.close);
const browser = await browserForFile();

const open = (hash: string) => faultlessPage(browser, `${scene.url}/ui/${hash}`);

it('why did the mail to this customer not go out? The message id leads to the error, its cause and its stack', async () => {
  const page = await open('#/');
  await page.getByRole('combobox', { name: 'Search by' }).fill('welcome-grace');
  await page.getByRole('link', { name: 'welcome-grace' }).click();
  await page.getByRole('heading', { name: 'This task failed for good after 1 attempt' }).waitFor();
  await page.getByText('Caused by SmtpError: Mailbox is full').waitFor();
  await page.getByText('at send (/app/mailer.js:87:13)').waitFor();
});

it('what got slower since yesterday? The overview names it, and its chart has a value under the pointer', async () => {
  expect((await scene.queue.trends()).trends).toMatchObject([
    { scope: '*' },
    { scope: 'thumbnails' },
    { scope: 'reports' },
  ]);
  const page = await open('#/');
  await page.getByRole('row', { name: 'reports Running time' }).waitFor();
  await page.getByRole('row', { name: 'thumbnails Running time' }).getByRole('link').click();
  await page.getByRole('heading', { name: 'thumbnails' }).waitFor();
  const chart = page.locator('figure', { hasText: 'Running time' });
  await chart.getByText(/Median [45](\.\d)? s/).waitFor();
  // The chart of the week begins with yesterday's value, not with six empty days.
  await chart.locator('.u-over').hover({ position: { x: 1, y: 20 } });
  await chart.getByText(/Median \d+ ms/).waitFor();
  await chart.locator('.u-over').hover();
  await chart.getByText('Median –').waitFor();
  await expectAccessible(page);
});

it('what got slower, if many topics wait for one? The overview names that one first, and all on request', async () => {
  const others = Array.from({ length: 7 }, (_, index) => `other-${index}`);
  const fill: Parameters<typeof startFilled>[0] = async (queue, skip) => {
    const work = async (topics: readonly string[], runMs: number) => {
      const leased = await queue.lease({ topics, max: 100 });
      await skip(runMs);
      await queue.settle({ ack: leased.map(({ leaseId }) => ({ leaseId })) });
    };
    for (const runMs of [500, 10_000]) {
      for (const topic of ['pdf', ...others]) await queue.enqueue(topic, tasksOf(10));
      await work(['pdf'], runMs);
      await work(others, 0);
      await skip(20_000);
      const isRecorded = async () => (await queue.history('other-0')).completed.includes(10);
      await vi.waitUntil(isRecorded, { timeout: 30_000 });
      if (runMs === 500) await skip(25 * HOUR);
    }
  };
  const shared = await filledAgo(25 * HOUR + 60_000, fill);
  const { page } = await pageForTest(browser, `${shared.url}/ui/`);
  const card = page.locator('.card', { hasText: 'Slower than yesterday' });
  await click(card, 'Show all');
  await card.getByRole('row', { name: 'Waiting time' }).nth(6).waitFor();
  expect(await card.getByRole('row').nth(1).textContent()).toMatch(/^pdfRunning time/);
  // The row of a prefix stays, because unrecorded topics below it may be slower too.
  await card.getByRole('row', { name: 'All topics Running time' }).waitFor();
});

it('what is a new queue doing? Its charts show five minutes, not an empty hour', async () => {
  const young = await filledAgo(20_000, async (queue, skip) => {
    await queue.enqueue('first', tasksOf(1));
    await skip(20_000);
    await vi.waitUntil(async () => (await queue.history('*')).ready.includes(1), { timeout: 30_000 });
  });
  const { page } = await pageForTest(browser, `${young.url}/ui/`);
  await page.locator('[aria-current]', { hasText: '5 min' }).waitFor();
  await page.getByRole('link', { name: 'Hour' }).click();
  await page.locator('[aria-current]', { hasText: 'Hour' }).waitFor();
});

it('did the schedule work? Its last run leads to the dead task', async () => {
  const page = await open('#/schedules');
  await page.getByRole('link', { name: /^dead, / }).click();
  await page.getByText('no login').first().waitFor();
});

it('opens a group of dead letters, retries a ticked one, and discards the rest', async () => {
  const page = await open('#/dead');
  await page.getByRole('link', { name: 'MailError at /app/mailer.js:87' }).click();
  await page.getByLabel('Select welcome-ada').check();
  await click(page, 'Retry 1 now');
  await page.getByText('Retried 1 task.').waitFor();
  await click(page, 'Discard');
  await expectAccessible(page);
  await confirm(page, 'Discard');
  await page.getByText('Discarded 2 tasks.').waitFor();
  expect((await scene.queue.topic('mail/*')).counts).toMatchObject({ ready: 1, dead: 0 });
});

it('changes the priority of tasks of several topics, and cancels them', async () => {
  for (const topic of ['bulk/a', 'bulk/b']) await scene.queue.enqueue(topic, { payload: 1 });
  const page = await open('#/tasks?prefix=bulk%2F&state=ready');
  const act = async (button: string, outcome: string) => {
    await page.getByLabel('Select all tasks').check();
    await click(page, button);
    await confirm(page, button);
    await page.getByText(outcome).waitFor();
  };
  await act('Change priority of 2', 'Changed the priority of 2 tasks.');
  expect((await scene.queue.findTasks({ prefix: 'bulk/' })).tasks).toMatchObject([{ priority: 9 }, { priority: 9 }]);
  await act('Cancel 2', 'Cancelled 2 tasks.');
  expect((await scene.queue.topic('bulk/*')).counts.ready).toBe(0);
});
