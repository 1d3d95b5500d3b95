/** BullMQ needs a queue and a worker for each topic. They share one connection, except for blocking reads. */
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';

/** @param appendfsync how often Redis syncs to the disk. BullMQ's production guide advises `everysec` */
export async function open({ redis }, topics, appendfsync = 'everysec') {
  const connection = new Redis({ path: redis, maxRetriesPerRequest: null });
  connection.setMaxListeners(0);
  await connection.flushall();
  await connection.config('SET', 'appendfsync', appendfsync);
  const options = { connection, defaultJobOptions: { removeOnComplete: true } };
  const queues = new Map(topics.map((topic) => [topic, new Queue(topic, options)]));
  return {
    enqueue: (topic, data) => queues.get(topic).add('task', data),
    enqueueAll: (topic, all) => queues.get(topic).addBulk(all.map((data) => ({ name: 'task', data }))),
    work: async (handler, concurrency) => {
      // Raises `lockDuration`, because a default lock can expire while 2,000 workers start.
      const each = { connection, lockDuration: 600_000, concurrency: Math.ceil(concurrency / topics.length) };
      const workers = topics.map((topic) => new Worker(topic, ({ data }) => handler(data), each));
      return () => Promise.all(workers.map((worker) => worker.close()));
    },
  };
}
