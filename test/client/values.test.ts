/** The client sends each value as it was at the time of the call. */
import { expect } from 'vitest';
import { tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { onBoth } from './support/queue.ts';

interface Counter {
  n: number;
}

onBoth('a value that its caller reuses', (it) => {
  it('is the result of its own task', async ({ client, queue }) => {
    await queue.enqueue('t', tasksOf(20));
    const reused: Counter = { n: 0 };
    void client.subscriber('t', { prefetch: 20 }).run(({ payload }) => Object.assign(reused, { n: payload }));
    await queue.drained('t');
    const { tasks } = await queue.tasks('t');
    expect(tasks.map(({ result }) => result)).toEqual(tasks.map(({ payload }) => ({ n: payload })));
  });

  it('is the progress and the new payload of its own call', async ({ client, queue }) => {
    await queue.enqueue('t', { payload: 0 });
    const reused: Counter = { n: 1 };
    for await (const task of client.subscriber('t')) {
      if (task.progress !== null) {
        expect([task.progress.n, task.payload.n]).toEqual([1, 2]);
        break;
      }
      void task.saveProgress(reused);
      reused.n++;
      void task.release({ payload: reused });
      reused.n++;
    }
  });

  it('is the payload of its own schedule, also if the call waits for a connection', async ({ client }) => {
    const payload: Counter = { n: 0 };
    const calls = times(12, (n) => {
      payload.n = n;
      return client.setSchedule(`s${n}`, { topic: 't', pattern: '0 8 1 1 *', payload });
    });
    await Promise.all(calls);
    expect(await client.schedule('s10')).toMatchObject({ payload: { n: 10 } });
  });
});

onBoth('a setting', (it) => {
  it('of NaN is refused, because its JSON would remove the limit', async ({ client }) => {
    await expect(client.configure('t', { maxInFlight: Number.NaN })).rejects.toThrow('/maxInFlight: NaN');
  });
});
