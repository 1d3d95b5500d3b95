/** The dashboard shows the topics of two servers, also through a failover. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { expectAccessible } from '../../dashboard/support/accessible.ts';
import { openPage, startBrowser } from '../../dashboard/support/browser.ts';
import { serveTwo } from '../../support/serve.ts';
import { kill } from '../../support/server-process.ts';
import { database, newKeyspace } from './support/keyspace.ts';

describe.skipIf(database === null)('the dashboard of two servers', () => {
  it('lists the topics of both, changes them, and shows the owners of shards', async () => {
    const [first, second] = await serveTwo(newKeyspace());
    const browser = await startBrowser();
    onTestFinished(() => browser.close());
    const names = Array.from({ length: 12 }, (_, index) => `mail/${index}`);
    for (const name of names) await first.queue.enqueue(name, [{ payload: 1, messageId: 'same' }]);
    const { page, faults } = await openPage(browser, `${second.url}/ui/#/topics?prefix=mail%2F`);
    await page.getByText('12 active topics').waitFor();
    await page.getByRole('button', { name: 'Pause…' }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Pause' }).click();
    await page.getByText('Paused mail/*.').waitFor();
    expect(await first.queue.topic('mail/7')).toMatchObject({ settings: { paused: true } });

    expect((await second.queue.search({ text: 'same' })).tasks).toHaveLength(12);
    expect(await first.queue.findTasks({ state: 'ready' })).toMatchObject({ searchedTopics: 12, isComplete: true });
    expect((await first.queue.scanTasks({ contains: 'same' })).tasks).toHaveLength(12);
    expect((await second.queue.overview()).topics.ready).toHaveLength(12);
    const recorded = async (): Promise<readonly unknown[]> => {
      const { enqueued, ready } = await second.queue.history('mail/*');
      return [enqueued.reduce((sum, count) => sum! + (count ?? 0), 0), ready.at(-1)];
    };
    await expect.poll(recorded, { timeout: 60_000, interval: 1_000 }).toEqual([12, 12]);

    await page.getByRole('link', { name: 'Servers' }).click();
    await page.getByText('16 of 32').nth(1).waitFor();
    await kill(first);
    // The page shows the failover without a reload.
    await page.getByText('32 of 32').first().waitFor({ timeout: 60_000 });
    const notice = page.getByText(`The server ${first.url} died or was stopped.`);
    await notice.waitFor();
    expect(await recorded()).toEqual([12, 12]);
    await expectAccessible(page);
    await page.getByRole('link', { name: 'Overview' }).click();
    await page.getByText('1 server is missing.').waitFor();
    await notice.waitFor();
    await page.getByText('The remaining server serves all topics now.').waitFor();
    await expectAccessible(page);
    await page.getByRole('combobox', { name: 'Search by' }).fill('mail/');
    // The overview links to some topics three times, so it has to be gone first.
    await page.getByText('1 server is missing.').waitFor({ state: 'detached' });
    for (const name of names) await page.getByRole('link', { name, exact: true }).first().waitFor();
    // While shards have no server, the API may answer 503. The browser logs that.
    expect(faults.filter((fault) => !fault.includes('status of 503'))).toEqual([]);
  });
});
