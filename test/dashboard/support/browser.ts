import { existsSync } from 'node:fs';
import { type Browser, chromium, type Page } from 'playwright-core';

/** The headless shell is Chromium without its own user interface. It opens a page in a third of the time. */
const SHELL = '/usr/bin/chromium-headless-shell';

/** Starts the Chromium of the system. CHROMIUM names another one. */
export const startBrowser = (): Promise<Browser> =>
  chromium.launch({
    executablePath: process.env.CHROMIUM ?? (existsSync(SHELL) ? SHELL : '/usr/bin/chromium'),
    args: ['--no-sandbox', '--disable-gpu'],
  });

/** Opens a page that keeps all that went wrong in it: errors, and violations of its Content-Security-Policy. */
export async function openPage(browser: Browser, url: string, options = {}): Promise<{ page: Page; faults: string[] }> {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  const page = await context.newPage();
  const faults: string[] = [];
  page.on('pageerror', (error) => faults.push(String(error)));
  page.on('console', (message) => {
    if (message.type() === 'error') faults.push(message.text());
  });
  await page.goto(url);
  return { page, faults };
}
