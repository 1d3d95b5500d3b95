import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import { createServer } from '../../src/http/server.ts';
import { openLocalQueue } from '../../src/open.ts';
import { tasksOf } from '../support/queue.ts';
import { expectAccessible } from './support/accessible.ts';
import { openPage } from './support/browser.ts';
import { browserForFile, click } from './support/pages.ts';
import { addCrawl, startFilled } from './support/scene.ts';

const POLL = { timeout: 30_000 };

let retried: string;
let expired: string;

const fill: Parameters<typeof startFilled>[0] = async (queue, skip) => {
  const leaseIds = async (topic: string) =>
    (await queue.lease({ topics: [topic], max: 10, worker: 'w' })).map(({ leaseId }) => ({ leaseId }));
  for (const topic of ['hooks/good', 'hooks/bad']) await queue.enqueue(topic, tasksOf(10));
  await queue.settle({ ack: await leaseIds('hooks/good') });
  await queue.settle({ nack: (await leaseIds('hooks/bad')).map((one) => ({ ...one, dead: true, reason: '503' })) });
  expired = (await queue.enqueue('brief', [{ payload: 1, ttlMs: 60_000 }]))[0]!.id!;
  retried = (await queue.enqueue('retried', [{ payload: 1 }]))[0]!.id!;
  await skip(20_000);
  const [first] = await leaseIds('retried');
  await skip(20_000);
  await queue.settle({ nack: [{ ...first!, dead: true, reason: 'no route' }] });
  await vi.waitUntil(async () => (await queue.history('hooks/bad')).failed.includes(10), POLL);
  await skip(30_000);
  await addCrawl(queue, 40);
  for (const topic of ['mail/eu/welcome', 'mail/receipt']) await queue.enqueue(topic, tasksOf(2));
};
const scene = await startFilled(fill, { agoMs: 70_000 });
afterAll(scene.close);
const { page, faults } = await openPage(await browserForFile(), 'about:blank');
afterAll(() => expect(faults).toEqual([]));

async function visit(hash: string, url = scene.url): Promise<void> {
  await page.goto('about:blank');
  await page.goto(`${url}/ui/${hash}`);
}

const options = () => expect.poll(() => page.getByRole('option').locator('span').allTextContents(), POLL);
const facets = () => expect.poll(() => page.locator('.facets nav > a:has(.number)').allTextContents(), POLL);

it('completes a name step by step with the keyboard, and skips the topics below a prefix', async () => {
  await visit('#/workers');
  const box = page.getByRole('combobox', { name: 'Search by' });
  await box.press('ArrowDown');
  await options().toEqual(expect.arrayContaining(['crawl/', 'hooks/', 'mail/', 'retried']));
  await box.fill('ma');
  await options().toEqual(['mail/']);
  await box.press('ArrowDown');
  await box.press('Enter');
  await options().toEqual(['mail/eu/', 'mail/receipt']);
  await box.press('ArrowUp');
  await page.getByRole('option', { name: 'mail/receipt 2 ready', selected: true }).waitFor();
  await expectAccessible(page);
  await box.press('Enter');
  await page.waitForURL(/#\/topics\/mail%2Freceipt$/);
  await options().toEqual([]);
});

it('narrows the tasks by facets and completions, and counts only what the server counts', async () => {
  await visit('#/tasks?state=dead');
  await facets().toEqual(expect.arrayContaining(['Dead11', 'hooks/10', 'retried1']));
  await page.getByRole('link', { name: /^hooks\/ ?10$/ }).click();
  await facets().toEqual(['Ready0', 'Leased0', 'Delayed0', 'Dead10', 'bad10']);
  const field = page.getByRole('combobox', { name: 'Topic prefix' });
  await field.fill('crawl/');
  await page.getByText('These are the first by name').waitFor();
  await field.press('Escape');
  await options().toEqual([]);
  await field.fill('m');
  await page.getByRole('option', { name: 'mail/' }).click();
  await facets().toEqual(['Ready4', 'Leased0', 'Delayed0', 'Dead0']);
  await visit('#/tasks?find=host-1');
  await page.getByRole('link', { name: 'crawl/', exact: true }).waitFor();
  await facets().toEqual([]);
});

it.each(['Topic prefix', 'Text in payload or error'])('Back drops an unfinished edit of %s', async (label) => {
  await visit('#/workers');
  await page.getByRole('link', { name: 'Tasks', exact: true }).click();
  await page.getByLabel(label).pressSequentially('z');
  await page.goBack();
  await page.getByRole('heading', { name: 'Workers', exact: true }).waitFor();
  expect(await page.evaluate('location.hash')).toBe('#/workers');
});

it('tells the life of a task in order, and draws its attempt to scale', async () => {
  await visit(`#/topics/retried/${retried}`);
  await page.getByText(/Started 2\d(\.\d)? s later on w, and took 2\d(\.\d)? s/).waitFor();
  const steps = await page.locator('.timeline strong').allTextContents();
  expect(steps).toEqual(['Enqueued', 'Attempt 1', 'Became a dead letter']);
  const { enqueuedAt, settledAt, attempts } = await scene.queue.task('retried', retried);
  const width = Number.parseFloat((await page.locator('.strip .dead rect').getAttribute('width'))!);
  expect(width).toBeCloseTo((100 * (settledAt! - attempts[0]!.leasedAt)) / (settledAt! - enqueuedAt));
  await visit(`#/topics/brief/${expired}`);
  await page.getByText('1 min after the enqueue').waitFor();
});

it('shows the end of a long message id, and says that a cancel takes a replaced payload', async () => {
  await scene.queue.enqueue('urls', { payload: 1, messageId: `https://example.org/${'a/'.repeat(60)}page-17` });
  await visit('#/tasks?prefix=urls');
  await page.getByRole('link', { name: /^https.*….*page-17$/ }).click();
  await click(page, 'Cancel the task…');
  await page.getByRole('dialog').getByText('This cancels the newest payload').waitFor();
});

it('a headline is green only if attempts succeed', async () => {
  await visit('#/topics/hooks%2Fgood');
  await page.locator('.callout.done', { hasText: 'None of the latest 10 recorded attempts failed' }).waitFor();
  await visit('#/topics/hooks%2Fbad');
  await page.locator('.callout.dead', { hasText: /All of the latest 10 recorded attempts failed.*503/ }).waitFor();
  expect(await page.locator('.callout').count()).toBe(1);
});

it('a topic that is full by bytes says so, and shows no good news', async () => {
  const task = { payload: 'x'.repeat(1_000), delayMs: 3_600_000 };
  await scene.queue.configure('full', { maxWaitingBytes: 1_500 });
  await scene.queue.enqueue('full', task);
  expect(await scene.queue.enqueue('full', [task])).toMatchObject([{ code: 'topic-full' }]);
  await visit('#/topics/full');
  await page.getByRole('heading', { name: /^New tasks of more than 3\d\d \w+ are refused/ }).waitFor();
  expect(await page.locator('.callout').count()).toBe(1);
});

it('a topic says that the store is full', async () => {
  const queue = await openLocalQueue({ store: 'sqlite::memory:', maxStoreBytes: 2 ** 20 });
  const server = await createServer(queue);
  onTestFinished(async () => {
    await page.goto('about:blank');
    await server.stop(0);
    await queue.stop();
  });
  await queue.enqueue('large', Array(20).fill({ payload: 'x'.repeat(100_000) }));
  await visit('#/topics/large', await server.listen('127.0.0.1', 0));
  await page.locator('.callout.dead', { hasText: /New tasks are refused.*size limit/ }).waitFor();
});
