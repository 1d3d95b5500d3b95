/**
 * Takes pictures of the dashboard.
 *
 *     npx tsx test/dashboard/picture.ts                    docs/dashboard.png, for the README
 *     npx tsx test/dashboard/picture.ts FOLDER [SCENE…]    each page of each scene: wide and on a phone, light and dark
 *
 * The scenes are idle, crawl, shop and died. The last one starts Cassandra, as the tests do.
 */
import { resolve } from 'node:path';
import type { Page } from 'playwright-core';
import { build } from '../../scripts/build.ts';
import { openPage, startBrowser } from './support/browser.ts';
import { type LiveScene, SCENES } from './support/live-scenes.ts';

const SIZES = { wide: { width: 1440, height: 900 }, phone: { width: 390, height: 1400 } };

async function shoot(page: Page, path: string): Promise<void> {
  for (const [size, viewport] of Object.entries(SIZES)) {
    await page.setViewportSize(viewport);
    for (const colorScheme of ['light', 'dark'] as const) {
      await page.emulateMedia({ colorScheme });
      // The charts follow the size and the colours with the next frame.
      await page.evaluate('new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))');
      await page.screenshot({
        path: `${path}-${size}-${colorScheme}.png`,
        fullPage: size === 'wide' && path.endsWith('overview'),
      });
    }
  }
  await page.setViewportSize(SIZES.wide);
}

async function shootPages({ url, key, topic, fail }: LiveScene, path: string): Promise<void> {
  const { page } = await openPage(browser, `${url}/ui/`);
  const visit = async (name: string, hash: string): Promise<void> => {
    await page.goto(`${url}/ui/${hash}`);
    await page.reload({ waitUntil: 'networkidle' });
    await shoot(page, `${path}-${name}`);
  };
  const follow = async (name: string, link: string) =>
    visit(name, (await page.locator(link).first().getAttribute('href'))!);
  if (key !== undefined) {
    await visit('login', '#/');
    await page.getByLabel('API key').fill(key);
    await page.keyboard.press('Enter');
    await visit('keys', '#/keys');
  }
  if (fail !== undefined) {
    await visit('server-before', '#/server');
    await fail();
    await visit('overview-at-once', '#/');
  }
  await visit('overview', '#/');
  for (const name of ['tasks', 'topics', 'workers', 'schedules', 'server', 'dead']) await visit(name, `#/${name}`);
  if (topic !== undefined) {
    if ((await page.locator('tbody th a').count()) > 0) {
      await follow('dead-group', 'tbody th a');
      await follow('task', 'a.id');
    }
    await visit('search', '#/search?q=invoice');
    await visit('settings', `#/topics/${encodeURIComponent(topic)}?tab=settings`);
    await visit('topic', `#/topics/${encodeURIComponent(topic)}`);
  }
  await page.context().close();
}

async function shootForReadme({ url }: LiveScene): Promise<void> {
  const { page } = await openPage(browser, `${url}/ui/`, {
    viewport: { width: 1280, height: 860 },
    deviceScaleFactor: 1.5,
  });
  await page.reload({ waitUntil: 'networkidle' });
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
  if (folder === undefined) await inScene('shop', shootForReadme);
  else {
    for (const name of names.length > 0 ? names : Object.keys(SCENES))
      await inScene(name, (scene) => shootPages(scene, resolve(folder, name)));
  }
} finally {
  await browser.close();
}
