import { test as base } from 'vitest';
import { started } from './server.ts';

/** A test that names one of these fixtures gets a new server. A restart does not update `queue` and `store`. */
export const test = base
  .extend('server', () => started())
  .extend('queue', ({ server }) => server.queue)
  .extend('store', ({ server }) => server.store);
