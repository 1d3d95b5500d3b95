/** pg-boss has a queue for each topic. Workers fetch batches without a pause, and NOTIFY wakes them. */
import { PgBoss } from 'pg-boss';

export async function open({ postgres }, topics) {
  const options = { schema: `boss_${process.pid}`, useListenNotify: true, connectionTimeoutMillis: 120_000 };
  const boss = new PgBoss({ ...postgres, ...options });
  await boss.start();
  for (const topic of topics) await boss.createQueue(topic, { notify: true });
  return {
    enqueue: (topic, data) => boss.send(topic, data),
    enqueueAll: (topic, all) =>
      boss.insert(
        topic,
        all.map((data) => ({ data })),
      ),
    work: async (handler) => {
      const each = { batchSize: 500, burstWhenBatchFull: true, localConcurrency: topics.length === 1 ? 2 : 1 };
      const handleAll = (jobs) => Promise.all(jobs.map(({ data }) => handler(data)));
      await Promise.all(topics.map((topic) => boss.work(topic, each, handleAll)));
      return () => Promise.all(topics.map((topic) => boss.offWork(topic, { wait: true })));
    },
  };
}
