/** A child process that measures the processor time of a task from enqueue to ack, with the queue embedded. */
import type { Queue } from '../../src/index.ts';
import { openBuiltQueue } from '../support/build.ts';
import { together } from '../support/rounds.ts';
import { answerRequests } from './child.ts';

export interface CpuRequest {
  readonly store: string;
  readonly tasks: number;
  readonly topics: number;
  readonly callers: number;
  readonly tasksPerEnqueue: number;
  readonly tasksPerLease: number;
}

const payload = { text: 'x'.repeat(180) };

async function fillAndDrain(queue: Queue, request: CpuRequest): Promise<void> {
  const { tasks, topics, callers, tasksPerEnqueue, tasksPerLease } = request;
  let calls = 0;
  await together(callers, async () => {
    while (calls * tasksPerEnqueue < tasks) {
      const batch = Array.from({ length: tasksPerEnqueue }, () => ({ payload }));
      await queue.enqueue(`t/${calls++ % topics}`, batch);
    }
  });
  let left = tasks;
  await together(callers, async () => {
    while (left > 0) {
      const leased = await queue.lease({ max: tasksPerLease, waitMs: 20 });
      left -= leased.length;
      if (leased.length > 0) await queue.settle({ ack: leased.map(({ leaseId }) => ({ leaseId })) });
    }
  });
}

// Answers with the microseconds per task.
answerRequests<CpuRequest, number>(async (request) => {
  const queue = await openBuiltQueue(request.store);
  // Warms up with the full load. After a shorter warm-up, V8's compiler was still running, and took an eighth of the
  // measured time.
  await fillAndDrain(queue, request);
  const before = process.cpuUsage();
  await fillAndDrain(queue, request);
  const { user, system } = process.cpuUsage(before);
  await queue.stop();
  return (user + system) / request.tasks;
});
