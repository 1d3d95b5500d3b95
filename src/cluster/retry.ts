import type { Environment } from '../api/environment.ts';
import { backoffMs } from '../core/backoff.ts';

/** The longest delay is short, because calls wait for most jobs of the cluster. */
const BACKOFF = { backoffMs: 250, maxBackoffMs: 4_000 };

/** The delay before the next attempt of a background job. @param failures in a row, at least 1 */
export const retryMs = (env: Pick<Environment, 'random'>, failures: number): number =>
  backoffMs(failures, BACKOFF, env.random());
