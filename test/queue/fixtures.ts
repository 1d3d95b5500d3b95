import { test as base } from 'vitest';
import { testQueue } from '../support/queue.ts';

/** A test that names one of these fixtures gets a new `testQueue`, on SQLite in memory. */
export const test = base
  .extend('world', () => testQueue())
  .extend('queue', ({ world }) => world.queue)
  .extend('env', ({ world }) => world.env);
