/**
 * Takes pictures of the dashboard.
 *
 *     npx tsx test/dashboard/picture.ts                    docs/dashboard.png, for the README
 *     npx tsx test/dashboard/picture.ts FOLDER [SCENE…]    each page of each scene: light, dark, and on a phone
 *
 * The scenes are idle, crawl, stuck and died. The last one starts Cassandra, as the tests do.
 */
import { resolve } from 'node:path';
import type { Page } from 'playwright-core';
import { build } from '../../scripts/build.ts';
import { openPage, startBrowser } from './support/browser.ts';
import { type LiveScene, SCENES } from './support/live-scenes.ts';

const DESKTOP = { width: 1200, height: 900 };
const LOOKS = [
  ['light', 'light', DESKTOP],
  ['dark', 'dark', DESKTOP],
  ['phone', 'light', { width: 375, height: 1200 }],
] as const;

async function shoot(page: Page, path: string): Promise<void> {
  for (const [look, colorScheme, size] of LOOKS) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(size);
    await page.screenshot({ path: `${path}-${look}.png` });
  }
}

async function shootPages({ url, key, topic, fail }: LiveScene, path: string): Promise<void> {
  const { page } = await openPage(browser, `${url}/ui/`);
  const visit = async (name: string, hash: string): Promise<void> => {
    await page.goto(`${url}/ui/${hash}`);
    await page.reload({ waitUntil: 'networkidle' });
    await shoot(page, `${path}-${name}`);
  };
  if (key !== undefined) {
    await visit('login', '#/');
    await page.getByLabel('API key').fill(key);
    await page.keyboard.press('Enter');
    await visit('keys', '#/keys');
  }
  // A line in the chart shows that the server has some history.
  await page.goto(`${url}/ui/#/`);
  await page.locator('.line.in[d*=L]').waitFor({ state: 'attached' });
  if (fail !== undefined) {
    await visit('server-before', '#/server');
    await fail();
    await visit('overview-at-once', '#/');
  }
  for (const name of ['topics', 'dead', 'workers', 'schedules', 'server']) await visit(name, `#/${name}`);
  if (topic !== undefined) {
    await visit('topic', `#/topics/${encodeURIComponent(topic)}`);
    await page.getByRole('button', { name: 'Purge…' }).click();
    await shoot(page, `${path}-dialog`);
    await visit('task', (await page.locator('.why li a, tbody a.name').first().getAttribute('href'))!);
  }
  await visit('overview', '#/');
  await page.context().close();
}

async function shootForReadme({ url, topic }: LiveScene): Promise<void> {
  const { page } = await openPage(browser, `${url}/ui/#/topics/${encodeURIComponent(topic!)}`, {
    viewport: { width: 1000, height: 590 },
    deviceScaleFactor: 1.5,
  });
  // Rates are known from the second answer on.
  await page.locator('td[data-label="in/s"]', { hasText: /\d/ }).first().waitFor();
  await page.screenshot({ path: resolve(import.meta.dirname, '../../docs/dashboard.png') });
}

async function inScene(name: string, use: (scene: LiveScene) => Promise<void>): Promise<void> {
  if (!(name in SCENES)) throw new Error(`failed to find the scene ${name}; use ${Object.keys(SCENES).join(', ')}`);
  const scene = await SCENES[name as keyof typeof SCENES]();
  await use(scene).finally(scene.close);
}

const [folder, ...names] = process.argv.slice(2);
await build();
const browser = await startBrowser();
try {
  if (folder === undefined) await inScene('stuck', shootForReadme);
  else {
    for (const name of names.length > 0 ? names : Object.keys(SCENES))
      await inScene(name, (scene) => shootPages(scene, resolve(folder, name)));
  }
} finally {
  await browser.close();
}
