/** graphile-worker, with the batching of https://worker.graphile.org/docs/performance. A topic is a task identifier. */
import { Logger, makeWorkerUtils, run } from 'graphile-worker';

export async function open({ postgres: { host, user, database } }, topics) {
  const worker = {
    connectionString: `postgres://${user}@/${database}?host=${host}`,
    schema: `graphile_${process.pid}`,
    logger: new Logger(() => () => {}),
    maxPoolSize: 25,
    localQueue: { size: 500 },
    completeJobBatchDelay: 0,
    failJobBatchDelay: 0,
  };
  const utils = await makeWorkerUtils({ preset: { worker } });
  await utils.migrate();
  return {
    enqueue: (topic, payload) => utils.addJob(topic, payload),
    enqueueAll: (identifier, all) => utils.addJobs(all.map((payload) => ({ identifier, payload }))),
    work: async (handler, concurrentJobs) => {
      const taskList = Object.fromEntries(topics.map((topic) => [topic, handler]));
      const runner = await run({ taskList, noHandleSignals: true, preset: { worker: { ...worker, concurrentJobs } } });
      return () => runner.stop();
    },
  };
}
