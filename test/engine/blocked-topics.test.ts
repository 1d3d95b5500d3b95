/** A topic can become blocked while it is still listed as ready. It must not hide the topics behind it (Q8). */
import { describe, expect, test, vi } from 'vitest';
import { TopicScan } from '../../src/engine/queries/topic-scan.ts';
import { fill, namesOf } from './support/parking.ts';
import { Server, started } from './support/server.ts';

describe.each(['fair', 'priority'] as const)('order: %s', (order) => {
  test('while the pause of its prefix is being applied', async () => {
    const { queue } = await started();
    await fill(queue, namesOf('a/', 300));
    await fill(queue, ['mail']);
    vi.spyOn(TopicScan.prototype, 'reschedule').mockResolvedValue();
    await queue.pause('a/*');
    expect(await queue.lease({ order })).toMatchObject([{ topic: 'mail' }]);
  });

  test('after the clock was set back before its `blockedUntil`', async () => {
    const server = new Server();
    let skewMs = 0;
    server.clock.environment.now = () => server.clock.now + skewMs;
    const queue = await server.start();
    await queue.configure('a', { blockedUntil: server.clock.now });
    for (const topic of ['a', 'mail']) await fill(queue, [topic]);
    skewMs = -600_000;
    expect(await queue.lease({ order })).toMatchObject([{ topic: 'mail' }]);
    await server.pass(600_000);
    expect(await queue.lease({ topics: ['a'] })).toHaveLength(1);
  });
});
