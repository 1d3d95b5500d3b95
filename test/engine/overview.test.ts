/** The sums and the topics of an overview come from one moment. */
import { expect, it } from 'vitest';
import { tasksOf } from '../support/queue.ts';
import { started } from './support/server.ts';

it('has current sums and a current order, although its ranking is cached', async () => {
  // Each reading of this clock takes 100 ms, so each scan is slow enough to be cached.
  let ms = 0;
  const { queue } = await started({ monotonic: () => (ms += 100) });
  await queue.enqueue('shop/mail/a', tasksOf(2));
  await queue.enqueue('shop/mail/b', tasksOf(1));
  await queue.overview({ prefix: 'shop/' });
  await queue.enqueue('shop/mail/b', tasksOf(4));
  expect(await queue.overview({ prefix: 'shop/' })).toMatchObject({
    counts: { ready: 7 },
    prefixes: [{ prefix: 'shop/mail/', counts: { ready: 7 } }],
    topics: { ready: [{ counts: { ready: 5 } }, { counts: { ready: 2 } }] },
  });
});
