import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import type { SettingsPatch } from '../../src/api/queue.ts';
import { tasksOf } from '../support/queue.ts';
import { openPage } from './support/browser.ts';
import { browserForFile, click, confirm } from './support/pages.ts';
import { startFilled } from './support/scene.ts';

const scene = await startFilled(async () => {});
afterAll(scene.close);
const { queue } = scene;
const { page } = await openPage(await browserForFile(), 'about:blank');

/** Gives the topic `FOLDER/a` some dead letters, a running task and a ready one. @returns the addresses of its pages */
async function fill(folder: string, settings: SettingsPatch, dead = 0) {
  const topic = `${folder}/a`;
  await queue.enqueue(topic, tasksOf(dead + 2));
  const [running, ...failed] = await queue.lease({ topics: [topic], max: dead + 1, leaseMs: 3_600_000 });
  for (const { leaseId } of failed) await queue.settle({ nack: [{ leaseId, dead: true }] });
  await queue.configure(topic, settings);
  const base = `#/topics/${encodeURIComponent(topic)}`;
  return {
    topic: base,
    running: `${base}/${running!.id}`,
    dead: `${base}/${failed[0]?.id}`,
    prefix: `#/topics?prefix=${folder}/`,
    groups: `#/dead?prefix=${folder}/`,
    list: (state: string) => `#/tasks?state=${state}&prefix=${folder}/`,
  };
}

/** Loads the page anew, so that no button of the previous page can take a click. */
async function visit(hash: string): Promise<void> {
  await page.goto('about:blank');
  await page.goto(`${scene.url}/ui/${hash}`);
  if (hash.startsWith('#/tasks')) await page.getByLabel('Select all tasks').check();
}

/** Clicks a button, and returns the warnings of its question, which stays open. */
async function warningsOf(button: string): Promise<string> {
  await click(page, button);
  await page.getByRole('dialog').waitFor();
  return (await page.locator('dialog .warning').allTextContents()).join(' ');
}

const warningsAt = (hash: string, button: string) => visit(hash).then(() => warningsOf(button));

it('warns before each kind of redrive that breaks an order or exceeds a quota', async () => {
  const pages = await fill('orders', { ordered: true, maxWaiting: 1 }, 1);
  for (const [hash, button] of [
    [pages.groups, 'Redrive'],
    [pages.topic, 'Redrive'],
    [pages.dead, 'Redrive'],
    [pages.list('dead'), 'Retry'],
  ] as const)
    expect(await warningsAt(hash, button), hash).toMatch(/breaks the order of orders\/a.*the quota of orders\/a/);
  expect(await warningsAt(pages.prefix, 'Redrive')).toMatch(/may not apply.*any ordered topic.*any topic with a quota/);
  expect((await queue.topic('orders/a')).counts.dead).toBe(1);
});

it('warns that an early start changes the order of delayed tasks', async () => {
  const pages = await fill('early', { ordered: true });
  await queue.enqueue('early/a', { payload: null, delayMs: 3_600_000 });
  expect(await warningsAt(pages.list('delayed'), 'Retry')).toContain('can change the order of early/a');
});

it('counts the dead letters that a redrive takes', async () => {
  const pages = await fill('counted', { ordered: true, stopAtDead: true, maxWaiting: 3 }, 3);
  expect(await warningsAt(pages.list('dead'), 'Retry')).toMatch(
    /^If a task failed before[^.]*. This can fill or exceed the quota[^.]*.[^.]*.$/,
  );
  expect(await warningsAt(pages.dead, 'Redrive')).toMatch(
    /^If a task failed before[^.]*.[^.]*the other dead letters will run later.$/,
  );
});

it('warns before each action that lets a task start beside a running handler', async () => {
  const pages = await fill('limited', { maxInFlight: 1 });
  for (const [hash, button, topics] of [
    [pages.running, 'Cancel', 'limited/a'],
    [pages.running, 'End this attempt', 'limited/a'],
    [pages.running, 'Set a time-out', 'limited/a'],
    [pages.list('leased'), 'Cancel 1', 'limited/a'],
    [pages.topic, 'Purge', 'limited/a'],
    [pages.prefix, 'Purge', 'any topic with an order or a limit'],
  ] as const)
    expect(await warningsAt(hash, button), button).toContain(`a limit of ${topics}: the next attempt may start`);
  expect(await warningsAt(pages.list('ready'), 'Cancel 1')).toBe('');
});

const leaseAll = async (topic: string) =>
  (await queue.lease({ topics: [topic], max: 10 })).map(({ priority }) => priority);

it('warns before a setting that lets an urgent task wait behind earlier ones', async () => {
  await queue.enqueue('banded', { payload: null, priority: 5 });
  await visit('#/topics/banded?tab=settings');
  await page.getByLabel('Priority bands').fill('1, 101, 1001');
  expect(await warningsOf('Save')).toContain('An urgent task may wait');
  await confirm(page, 'Save');
  expect(await warningsOf('Undo')).toContain('An urgent task may wait');
  await queue.enqueue('banded', { payload: null, priority: 5_000 });
  expect(await leaseAll('banded')).toEqual([5, 5_000]);

  for (const [folder, settings] of Object.entries({ spread: { buckets: 4 }, lined: { ordered: true } })) {
    const { topic } = await fill(folder, settings);
    expect(await warningsAt(`${topic}?tab=settings`, 'Reset'), folder).toContain('An urgent task may wait');
  }
});

it('warns that a higher priority of the same band puts a task further back', async () => {
  await queue.configure('raised', { bands: [1, 101] });
  await queue.enqueue('raised', tasksOf(2, { priority: 10 }));
  await visit('#/topics/raised');
  expect(await page.locator('[data-label=Priority]').textContent()).toBe('1 to 100');
  await page.locator('tbody').getByRole('checkbox').first().check();
  expect(await warningsOf('Change priority')).toContain('Only a higher band gives precedence in raised');
  expect(await page.getByRole('dialog').textContent()).toContain('goes to the end of the line');
  await page.getByLabel('New priority').fill('99');
  await confirm(page, 'Change priority');
  await page.getByText('Changed the priority').waitFor();
  expect(await leaseAll('raised')).toEqual([10, 99]);
});

it('warns before a time-out in the settings, if a limit may break', async () => {
  const [limited, free] = [await fill('timed', { maxInFlight: 1 }), await fill('free', {})];
  for (const [hash, warning] of [
    [`${limited.topic}?tab=settings`, /a limit of timed\/a: the next attempt may start/],
    [`${limited.prefix}&tab=settings`, /a limit of any topic with an order or a limit/],
    [`${free.topic}?tab=settings`, /^$/],
  ] as const) {
    await visit(hash);
    await page.getByLabel('Time-out', { exact: true }).fill('60');
    expect(await warningsOf('Save')).toMatch(warning);
  }
});

it('warns before a change of settings, and before its undo', async () => {
  await visit(`${(await fill('undone', {})).topic}?tab=settings`);
  await page.getByRole('switch', { name: 'Keep the order' }).check();
  await page.getByLabel('Tasks at a time').fill('5');
  await page.getByLabel('Most waiting tasks').fill('1');
  await page.getByLabel('Keep dead letters', { exact: true }).fill('90');
  expect(await warningsOf('Save')).toMatch(/ignore priorities.*A longer time.*changes a quota/);
  await confirm(page, 'Save');
  expect(await warningsOf('Undo')).toMatch(/breaks the order.*delete data sooner.*changes a limit.*changes a quota/);
  await page.getByRole('dialog').getByText('Tasks at a time: 5 → inherited').waitFor();
  expect((await queue.topic('undone/a')).settings.ordered).toBe(true);
  await confirm(page, 'Undo');
  await page.getByText('Restored the settings').waitFor();
  expect((await queue.topic('undone/a')).settings.ordered).toBe(false);
  expect(await page.getByRole('button', { name: 'Undo' }).count()).toBe(0);
});

it('saves no mistyped or missing value, and points to its field', async () => {
  await visit(`${(await fill('mistyped', { maxInFlight: 3 })).topic}?tab=settings`);
  await page.getByLabel('Rate', { exact: true }).fill('5');
  for (const [label, wrong, right] of [
    ['Period of Rate', '', '2'],
    ['Tasks at a time', '1,5', '2'],
    ['Priority bands', '1.5 high', '1, 5'],
    ['Attempts', '', '4'],
    ['Rate', '1.5', '5'],
    ['Weight', '0', '2'],
  ] as const) {
    const field = page.getByLabel(label, { exact: true });
    await field.clear();
    await field.pressSequentially(wrong);
    await click(page, 'Save');
    expect(await page.locator('input:focus').getAttribute('aria-label')).toBe(label);
    await field.fill(right);
  }
  expect(await warningsOf('Save')).toContain('refuses new tasks with a priority below 1.');
});

it('points to a mistyped value in a field that was empty', async () => {
  await visit(`${(await fill('comma', {})).topic}?tab=settings`);
  const field = page.getByLabel('Most waiting tasks', { exact: true });
  await field.pressSequentially('1,000');
  await field.blur();
  expect(await page.evaluate('document.activeElement.validity?.patternMismatch')).toBe(true);
});

it("says that a topic's lease time does not reach the clients' subscribers", async () => {
  await visit(`${(await fill('leases', {})).topic}?tab=settings`);
  await page.getByLabel('Lease', { exact: true }).fill('600');
  expect(await warningsOf('Save')).toContain('does not reach the subscribers');
});

it('names the bounds of a setting in its units', async () => {
  await visit(`${(await fill('bounded', {})).topic}?tab=settings`);
  await page.getByLabel('Keep ended tasks', { exact: true }).fill('0.01');
  await click(page, 'Save');
  expect(await page.evaluate('document.activeElement.validationMessage')).toMatch(/^Enter 5 min to /);
});

/** Holds back the page's calls with this method. @returns a function that lets them pass */
async function hold(method: string): Promise<() => void> {
  const { promise: released, resolve: release } = Promise.withResolvers<void>();
  await page.route('**/v1/**', async (route) => {
    if (route.request().method() === method) await released;
    await route.continue();
  });
  onTestFinished(() => page.unrouteAll({ behavior: 'ignoreErrors' }));
  return release;
}

it('keeps an edit that the user makes during a save, and drops it at a reset', async () => {
  await visit(`${(await fill('edited', {})).topic}?tab=settings`);
  const weight = page.getByLabel('Weight', { exact: true });
  await weight.fill('4');
  const release = await hold('PUT');
  await warningsOf('Save');
  await confirm(page, 'Save');
  await weight.fill('5');
  release();
  await page.getByText('Changed 1 setting of edited/a.').waitFor();
  await warningsOf('Reset');
  expect(await page.getByText('1 unsaved change').count()).toBe(1);
  await confirm(page, 'Reset');
  await page.getByText('Set here').waitFor({ state: 'detached' });
  expect([await weight.inputValue(), await page.locator('.dock').count()]).toEqual(['1', 0]);
});

it('offers no way to change the ticks from the click on their button until the end of their change', async () => {
  await visit((await fill('locked', {})).list('ready'));
  const answerCheck = await hold('GET');
  await click(page, 'Cancel 1');
  const controls = page.locator('.dock button:enabled:text("Clear"), table input:enabled');
  const enabled = await controls.count();
  answerCheck();
  expect(enabled).toBe(0);
  await click(page, 'Keep as it is');
  expect(await controls.count()).toBe(3);

  const release = await hold('DELETE');
  await warningsOf('Cancel 1');
  await confirm(page, 'Cancel 1');
  await page.getByText('Changing the tasks').waitFor();
  expect(await page.locator('.dock button, table input:enabled').count()).toBe(0);
  release();
  await page.getByText('Cancelled 1 task.').waitFor();
});

it('opens a paused topic without tasks from the search', async () => {
  await queue.pause('dormant');
  await visit('#/search?q=dormant');
  await page.getByRole('link', { name: 'open it by this name' }).click();
  await page.getByRole('button', { name: 'Resume' }).first().waitFor();
});

it('opens a topic whose address was typed by hand', async () => {
  await fill('typed/by', {});
  await visit('#/topics/typed/by/a?tab=unknown');
  await page.getByLabel('Select all tasks').waitFor();
});

it('offers to resume a paused prefix that has no topics', async () => {
  await queue.pause('vacant/*');
  await visit('#/topics/vacant/*');
  await page.getByText('No topic matches').waitFor();
  await click(page, 'Resume vacant/*');
  await page.getByText('Resumed vacant/*.').waitFor();
});

it('names this server in a suggested command, so that the command changes no other server', async () => {
  await visit('#/schedules');
  expect(await page.locator('.command code').textContent()).toContain(` --url '${scene.url}'`);
});

it('moves no tick box when the diagnosis changes above a frozen list', async () => {
  await visit((await fill('frozen', { maxInFlight: 1 })).topic);
  const running = page.getByText('has been running');
  await running.waitFor();
  const all = page.getByLabel('Select all tasks');
  await all.check();
  const before = await all.boundingBox();
  await queue.configure('frozen/a', { maxInFlight: null });
  await running.waitFor({ state: 'detached' });
  expect(await all.boundingBox()).toEqual(before);

  await queue.configure('frozen/a', { maxInFlight: 1, maxWaiting: 1, paused: true });
  await page.evaluate("dispatchEvent(new Event('refresh'))");
  // The page scrolls, so that the new callouts do not push the cursors out of their box.
  await vi.waitUntil(() => page.evaluate('scrollY > 0'), { timeout: 30_000 });
  // The page scrolls in a ResizeObserver, just before a frame is painted. A later observer sees what the user sees.
  const painted = await page.evaluate<number>(`new Promise((resolve) => {
    const box = document.querySelector('[aria-label="Select all tasks"]');
    new ResizeObserver(() => resolve(box.getBoundingClientRect().y)).observe(box);
  })`);
  expect(Math.abs(painted - before!.y)).toBeLessThan(1);
});

it('says so if the browser denies the clipboard', async () => {
  await visit('#/schedules');
  await page.context().grantPermissions([]);
  await click(page, 'Copy the command');
  await page.getByText('Copy the command by hand.').waitFor();
});

it('gives no warning or remedy that cannot apply', async () => {
  const loose = await fill('loose', { stopAtDead: true });
  expect(await warningsAt(`${loose.topic}?tab=settings`, 'Reset')).toBe('');
  await visit((await fill('single', { ordered: true, maxInFlight: 1 })).topic);
  await click(page, 'Set a time-out');
  await page.getByLabel('Time-out in minutes').fill('0');
  expect([await page.getByText('Allow 2').count(), await page.locator('input:invalid').count()]).toEqual([0, 1]);
  await visit('#/keys');
  await page.getByText('This server does not ask for API keys.').waitFor();
});

it('shows odd texts: a blank reason, a reversing character, and a match after İ or with a quote', async () => {
  await queue.enqueue('odd/a', { payload: { city: 'İstanbul ÄÖ', say: 'a"b' }, messageId: 'x\u202Ey' });
  const [task] = await queue.lease({ topics: ['odd/a'] });
  await queue.settle({ nack: [{ leaseId: task!.leaseId, dead: true, reason: ' ' }] });
  await visit(`#/search?q=${'x'.repeat(3_000)}`);
  await page.getByText('the text has more than 1,000 characters').waitFor();
  await visit('#/dead?prefix=odd/');
  await page.getByRole('link', { name: 'No reason given' }).waitFor();
  for (const [find, marked] of Object.entries({ äö: 'ÄÖ', 'a"b': 'a\\"b' })) {
    await visit(`#/tasks?prefix=odd/&find=${find}`);
    expect(await page.locator('mark').textContent()).toBe(marked);
  }
  await page.locator('a.id').click();
  const [name, badge] = [await page.locator('h1 .id').boundingBox(), await page.locator('h1 .badge').boundingBox()];
  expect(badge!.x).toBeGreaterThanOrEqual(name!.x + name!.width);
});

it('covers no button of the dock with a toast on a phone', async () => {
  await visit((await fill('phone', {})).list('ready'));
  await page.setViewportSize({ width: 360, height: 700 });
  onTestFinished(() => page.setViewportSize({ width: 1280, height: 800 }));
  await page.evaluate("dispatchEvent(new CustomEvent('say', { detail: { text: 'Refused.', isFailure: true } }))");
  const [toast, dock] = [await page.locator('.toast').boundingBox(), await page.locator('.dock').boundingBox()];
  expect(toast!.y + toast!.height).toBeLessThanOrEqual(dock!.y);
});
