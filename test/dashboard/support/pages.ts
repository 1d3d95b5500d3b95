/** Browsers, pages and servers that close with their test or file, and the steps that many tests take. */
import type { Browser, Locator, Page } from 'playwright-core';
import { afterAll, expect, onTestFinished } from 'vitest';
import { openPage, startBrowser } from './browser.ts';
import { startFilled } from './scene.ts';

/** Call it at the top level. */
export async function browserForFile(): Promise<Browser> {
  const browser = await startBrowser();
  afterAll(() => browser.close());
  return browser;
}

export async function pageForTest(browser: Browser, url: string) {
  const opened = await openPage(browser, url);
  onTestFinished(() => opened.page.context().close());
  return opened;
}

/** Opens a page, and expects that nothing has gone wrong in it when the test is over. */
export async function faultlessPage(browser: Browser, url: string): Promise<Page> {
  const { page, faults } = await openPage(browser, url);
  onTestFinished(async () => {
    await page.context().close();
    expect(faults).toEqual([]);
  });
  return page;
}

/** Starts a server whose queue was filled `agoMs` ago. */
export async function filledAgo(agoMs: number, fill: Parameters<typeof startFilled>[0]) {
  const server = await startFilled(fill, { agoMs });
  onTestFinished(server.close);
  return server;
}

export const click = (within: Page | Locator, name: string | RegExp) => within.getByRole('button', { name }).click();

/** Clicks a button of the open dialog. */
export const confirm = (page: Page, name: string | RegExp) => click(page.getByRole('dialog'), name);

export async function logIn(page: Page, key: string): Promise<void> {
  await page.getByLabel('API key').fill(key);
  await page.keyboard.press('Enter');
}
