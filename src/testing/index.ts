export type { DrainHandler, DrainOptions, DrainReport, DrainTask } from './drain.ts';
export { TestQueue, type TestQueueOptions } from './test-queue.ts';
export { TestTimeoutError } from './timeout-error.ts';
export type { TaskFilter, WaitOptions } from './wait-for.ts';
