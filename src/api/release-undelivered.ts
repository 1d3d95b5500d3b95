/** Releases leases that no worker will receive. If such a lease ran out instead, its task would lose an attempt. */

import { QueueError } from '../core/errors.ts';
import type { Runtime } from '../core/runtime.ts';
import type { Queue } from './queue.ts';

const RETRY_MS = 500;
const OUTAGE_CODES: ReadonlySet<string> = new Set(['store-unavailable', 'not-owner', 'outcome-unknown', 'busy']);

export const RELEASE_FAILED = 'failed to release undelivered tasks; they return when their leases end';

export interface ReleaseContext extends Pick<Runtime, 'timer'>, Pick<Queue, 'settle'> {
  /** Whether retries must end, for example because the server has stopped. */
  isOver(): boolean;
  /** Called if the release fails with a permanent error. */
  onError(error: unknown): void;
}

/**
 * Releases leases. It resolves after the first attempt, and never rejects. In an outage, it retries in the background.
 * Retries are safe, because a release is idempotent.
 * @param delayMs how long the tasks wait before they are ready again
 */
export async function releaseUndelivered(
  context: ReleaseContext,
  leaseIds: readonly string[],
  delayMs = 0,
): Promise<void> {
  if (leaseIds.length === 0) return;
  let left = leaseIds;
  try {
    const items = leaseIds.map((leaseId) => ({ leaseId, ...(delayMs > 0 && { delayMs }) }));
    const { release } = await context.settle({ release: items });
    left = release.flatMap((item) => (!item.ok && OUTAGE_CODES.has(item.code) ? item.leaseId : []));
  } catch (error) {
    if (!(error instanceof QueueError && OUTAGE_CODES.has(error.code))) return context.onError(error);
  }
  if (left.length === 0 || context.isOver()) return;
  context.timer(RETRY_MS, () => {
    if (!context.isOver()) void releaseUndelivered(context, left, delayMs);
  });
}
