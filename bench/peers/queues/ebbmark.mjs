/** Ebbmark embedded in the caller's process, on a SQLite file, with default settings. */
import { join } from 'node:path';
import { Client } from '../../../dist/client/index.js';
import { openQueue } from '../../../dist/index.js';

export async function open({ folder }) {
  const queue = await openQueue({ store: `sqlite:${join(folder, `${process.pid}.db`)}` });
  const client = new Client(queue);
  return {
    enqueue: (topic, payload) => queue.enqueue(topic, { payload }),
    enqueueAll: (topic, all) =>
      queue.enqueue(
        topic,
        all.map((payload) => ({ payload })),
      ),
    work: workOf(client),
  };
}

export const workOf = (client) => async (handler, concurrency) => {
  const subscriber = client.subscriber('*');
  void subscriber.run(({ payload }) => handler(payload), { concurrency });
  return () => subscriber.drain();
};
