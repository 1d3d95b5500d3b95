import { describe, expect, it } from 'vitest';
import type { Queue, SettingsPatch } from '../../src/api/queue.ts';
import { serverForTest, startServer } from '../http/support/server.ts';
import { expectAccessible } from './support/accessible.ts';
import { browserForFile, click, confirm, filledAgo, logIn, pageForTest } from './support/pages.ts';

const HOUR = 3_600_000;

/** A topic counts as stuck after five minutes. */
const STUCK_MS = 400_000;

const browser = await browserForFile();
const open = async (url: string) => (await pageForTest(browser, url)).page;

async function leaseOne(queue: Queue, topic: string, leaseMs = HOUR) {
  const [task] = await queue.lease({ topics: [topic], leaseMs, worker: 'worker-7' });
  return task!;
}
async function completeOne(queue: Queue, topic: string): Promise<void> {
  const { leaseId } = await leaseOne(queue, topic);
  await queue.settle({ ack: [{ leaseId }] });
}

interface Case {
  /** What somebody did, or what happened. The topic has three ready tasks before. */
  readonly happens: (queue: Queue, topic: string) => Promise<unknown>;
  readonly says: string;
  readonly button: string | RegExp;
  /** What the button says before it acts. Absent: it acts at once. */
  readonly asks?: string;
}
const limited =
  (patch: SettingsPatch): Case['happens'] =>
  async (queue, topic) => {
    await queue.configure(topic, patch);
    await completeOne(queue, topic);
  };

const LIMIT = 'This changes a limit';

const CASES: Readonly<Record<string, Case>> = {
  'somebody blocked it until a time': {
    happens: (queue, topic) => queue.configure(topic, { blockedUntil: Date.now() + 24 * HOUR }),
    says: 'The topic gives no tasks before a certain time',
    button: 'Unblock',
    asks: LIMIT,
  },
  'a worker hangs with the only task that may be in flight': {
    happens: async (queue, topic) => {
      await queue.configure(topic, { maxInFlight: 1 });
      await leaseOne(queue, topic);
    },
    says: 'The handler may be hanging.',
    button: 'End this attempt',
    asks: 'the attempt counts as failed',
  },
  'it cools down': {
    happens: limited({ cooldownMs: 2 * HOUR }),
    says: 'The topic rests for 2 h after each settled task.',
    button: 'Remove this limit',
    asks: LIMIT,
  },
  'its tasks go out too seldom': {
    happens: limited({ minIntervalMs: 2 * HOUR }),
    says: 'The topic gives one task every 2 h.',
    button: 'Remove this limit',
    asks: LIMIT,
  },
  'its rate is used up': {
    happens: limited({ rate: { tasks: 1, perMs: 2 * HOUR, burst: 1 } }),
    says: 'The topic gives 1 task in 2 h',
    button: 'Remove this limit',
    asks: LIMIT,
  },
  'a dead letter stops an ordered topic': {
    happens: async (queue, topic) => {
      await queue.configure(topic, { ordered: true, stopAtDead: true });
      const { leaseId } = await leaseOne(queue, topic);
      await queue.settle({ nack: [{ leaseId, dead: true, reason: 'card declined' }] });
    },
    says: 'failed: card declined',
    button: 'Redrive 1 dead letter',
    asks: 'another try',
  },
  'a worker holds the first task of an ordered topic': {
    happens: async (queue, topic) => {
      await queue.configure(topic, { ordered: true });
      await leaseOne(queue, topic);
    },
    says: 'worker-7 has been running',
    button: 'Cancel the first task',
    asks: 'This breaks the order',
  },
  'a task of an ordered topic waits for another attempt': {
    happens: async (queue, topic) => {
      await queue.configure(topic, { ordered: true });
      const { leaseId } = await leaseOne(queue, topic);
      await queue.settle({ nack: [{ leaseId, delayMs: 2 * HOUR, reason: 'timeout' }] });
    },
    says: 'failed: timeout',
    button: 'Try it again now',
  },
  'a worker has snoozed the first task of an ordered topic': {
    happens: async (queue, topic) => {
      await queue.configure(topic, { ordered: true });
      const { leaseId } = await leaseOne(queue, topic);
      await queue.settle({ release: [{ leaseId, delayMs: 2 * HOUR }] });
    },
    says: 'worker-7 gave',
    button: 'Try it again now',
  },
};

describe('a topic is stuck', () => {
  it.each(Object.entries(CASES))('since %s', async (name, { happens, says, button, asks }) => {
    const server = await filledAgo(STUCK_MS, async (queue) => {
      await queue.enqueue(name, [{ payload: 1 }, { payload: 2 }, { payload: 3 }]);
      await happens(queue, name);
    });
    const { queue } = server;
    const page = await open(`${server.url}/ui/`);
    await page.getByRole('heading', { name: '1 topic is stuck' }).waitFor();
    const [blocker] = (await queue.why(name)).blockers;
    await page.locator('.callout', { hasText: blocker!.detail }).getByRole('link', { name }).click();
    const why = page.locator('.callout.dead');
    await why.getByRole('heading', { name: 'Workers get no tasks' }).waitFor();
    await why.getByText(says).waitFor();
    await expectAccessible(page);
    await click(why, button);
    if (asks !== undefined) {
      await page.getByRole('dialog').getByText(asks).waitFor();
      await confirm(page, button);
    }
    expect(await queue.lease({ topics: [name], waitMs: 20_000 })).toHaveLength(1);
  });

  it('since no worker asks for it', async () => {
    const server = await filledAgo(STUCK_MS, (queue) => queue.enqueue('nobody', { payload: 1 }));
    const page = await open(`${server.url}/ui/`);
    await page.getByText('No worker asks for it.').waitFor();
    await page.getByRole('heading', { name: 'Longest wait' }).waitFor();
    await expectAccessible(page);
    await page.getByRole('link', { name: 'nobody' }).first().click();
    await page.getByText('1 task is ready, but no worker has asked for it within the last minute.').waitFor();
  });
});

describe('a handler hangs', () => {
  const failOne = async (queue: Queue) =>
    queue.settle({ nack: [{ leaseId: (await leaseOne(queue, 'mail')).leaseId, delayMs: HOUR }] });
  const leaseUrgent = async (queue: Queue) => {
    await queue.enqueue('mail', { payload: null, priority: 9 });
    await leaseOne(queue, 'mail');
  };
  const limit = (patch: SettingsPatch) => (queue: Queue) => queue.configure('mail', patch);

  /** `before` happens before the hanging attempt begins, and `now` just before the page opens. */
  const BESIDE: Readonly<Record<string, { before?: (queue: Queue) => Promise<unknown>; now?: typeof leaseUrgent }>> = {
    'nothing else': {},
    'an earlier task that waits for its retry': { before: failOne },
    'a new attempt of a higher priority': { now: leaseUrgent },
    'a rate that is used up': { before: limit({ rate: { tasks: 1, perMs: HOUR, burst: 1 } }) },
    'a limit of tasks in flight that others still pass': { before: limit({ maxInFlight: 2 }), now: leaseUrgent },
    'a pause': { now: async (queue) => void (await queue.pause('mail')) },
  };

  async function hang({ before, now }: (typeof BESIDE)[string]) {
    let hanging = '';
    const server = await filledAgo(STUCK_MS, async (queue) => {
      await queue.enqueue('mail', [{ payload: 1 }, { payload: 2 }, { payload: 3 }]);
      await before?.(queue);
      hanging = (await leaseOne(queue, 'mail')).id;
    });
    await now?.(server.queue);
    return { ...server, hanging };
  }

  it.each(Object.entries(BESIDE))('beside %s', async (name, beside) => {
    const { url, queue, hanging } = await hang(beside);
    const page = await open(`${url}/ui/#/topics/mail`);
    const callout = page.locator('.callout', { hasText: 'The handler may be hanging.' });
    await callout.getByRole('button', { name: 'Set a time-out' }).waitFor();
    const headings = (await page.locator('.callout').getByRole('heading').allTextContents()).join();
    expect(headings).not.toMatch(/No worker asks|Tasks are ready/);
    expect(headings.includes('Workers get no tasks')).toBe(/rate|pause/.test(name));
    await click(callout, 'End this attempt');
    await confirm(page, 'End this attempt');
    await page.getByText('Ended the attempt.').waitFor();
    expect((await queue.task('mail', hanging)).state).not.toBe('leased');
  });

  it('before a task that waits, whose page names it', async () => {
    const { url, queue } = await hang({});
    const [waiting] = (await queue.tasks('mail', { state: 'ready' })).tasks;
    const page = await open(`${url}/ui/#/topics/mail/${encodeURIComponent(waiting!.id)}`);
    await page.getByText('The handler may be hanging.').waitFor();
  });
});

it('a paused topic is not stuck, and stands in a list of its own', async () => {
  const server = await serverForTest();
  await server.queue.enqueue('mail/a', { payload: 1 });
  await server.queue.pause('mail/*');
  const page = await open(`${server.url}/ui/`);
  await page.getByText('1 topic is active, none is stuck. 1 topic is paused.').waitFor();
  await page.getByRole('heading', { name: 'Paused' }).waitFor();
  await page.getByRole('link', { name: 'mail/a' }).first().click();
  await page.getByText('All topics of mail/* are paused.').waitFor();
  await page.locator('.callout').getByRole('button', { name: 'Resume mail/*' }).click();
  expect(await server.queue.lease({ waitMs: 20_000 })).toHaveLength(1);
});

it('a topic that has just reached its limit is not stuck', async () => {
  const server = await serverForTest();
  await server.queue.enqueue('polite', [{ payload: 1 }, { payload: 2 }]);
  await server.queue.configure('polite', { maxInFlight: 1 });
  await leaseOne(server.queue, 'polite');
  const page = await open(`${server.url}/ui/#/topics?sort=stuck`);
  await page.getByText('No topic matches').waitFor();
});

it('the key of the workers has ended: the topic says so, and another key takes its place', async () => {
  const server = await serverForTest({ needsKeys: true });
  await server.queue.enqueue('billing/a', { payload: 1 });
  const { key } = await server.newKey({ name: 'operator' });
  const old = await server.newKey({ name: 'billing-workers', roles: ['consume'], prefixes: ['billing/'] });
  await server.queue.keys.revokeKey(old.id);
  const page = await open(`${server.url}/ui/#/topics/billing%2Fa`);
  const box = page.getByLabel('API key');
  await logIn(page, old.key);
  await page.getByText('The server does not accept this key.').waitFor();
  await expectAccessible(page);
  // No header can hold this character.
  await logIn(page, 'ebb_12…');
  await expect.poll(() => box.inputValue(), { timeout: 20_000 }).toBe('');
  await logIn(page, key);
  await page.getByRole('link', { name: 'key billing-workers' }).click();
  await page.getByRole('row', { name: old.id }).getByRole('button', { name: 'Replace' }).click();
  await confirm(page, 'Replace');
  const made = (await page.locator('.made code').textContent())!;
  await expectAccessible(page);
  const authorization = `Bearer ${made}`;
  const body = { topics: ['billing/a'] };
  expect((await server.call('POST', '/v1/leases', { body, headers: { authorization } })).json.tasks).toHaveLength(1);
});

it('the server dies: the page says from when its numbers are', async () => {
  const server = await startServer();
  const page = await open(`${server.url}/ui/`);
  await page.getByText('All is quiet').waitFor();
  // The page repeats a call only after it has read the answer, so two calls prove one answer.
  const poll = () => page.evaluate("dispatchEvent(new Event('refresh'))");
  for (const _ of [1, 2]) await Promise.all([page.waitForRequest('**/readyz'), poll()]);
  await server.close();
  await poll();
  await page.getByText('This server does not answer. All numbers are from').waitFor();
  await expectAccessible(page);
});
