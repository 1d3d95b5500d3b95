/**
 * A conditional write is a batch with an `IF` clause: a lightweight transaction on one partition of one table.
 * Cassandra applies all of it or nothing.
 *
 * After a time-out, the outcome is unknown: the coordinator may still apply the batch. Repeating the identical batch
 * settles it. If Cassandra refuses the repetition, a serial read tells whether the first attempt was applied.
 */
import { setTimeout as wait } from 'node:timers/promises';
import { backoffMs } from '../../core/backoff.ts';
import { StoreUnavailableError } from '../store.ts';
import type { Cluster, Statement } from './client.ts';
import { storeError, verdictOf } from './driver-errors.ts';

type Answer =
  | { readonly kind: 'applied' }
  | { readonly kind: 'refused' }
  | { readonly kind: 'unknown'; readonly error: unknown };

/** How long a write is retried while Cassandra is unavailable. A write with an unknown outcome is retried without a limit. */
const GIVE_UP_MS = 10_000;
const RETRY = { backoffMs: 50, maxBackoffMs: 500 };

/** Sends a conditional write once. @throws StoreUnavailableError if Cassandra has not applied it, and never will */
async function sendOnce(cluster: Cluster, statements: readonly Statement[]): Promise<Answer> {
  try {
    const rows = await cluster.conditional(statements);
    return { kind: rows[0]?.['[applied]'] === true ? 'applied' : 'refused' };
  } catch (error) {
    if (error instanceof StoreUnavailableError) throw error;
    if (verdictOf(error) === 'unknown') return { kind: 'unknown', error };
    throw storeError(error, cluster.name);
  }
}

/**
 * Sends a conditional write, and repeats it until its outcome is certain. That can take as long as an outage.
 * @param wasApplied reads whether an earlier attempt was applied. It runs only after a refused repetition
 * @returns whether Cassandra applied the write
 * @throws StoreUnavailableError if no attempt was applied, or if the client was closed meanwhile
 */
export async function writeIf(
  cluster: Cluster,
  statements: readonly Statement[],
  wasApplied: () => Promise<boolean> = async () => false,
): Promise<boolean> {
  const startedAt = performance.now();
  for (let [isUnknown, attempt] = [false, 1]; ; await wait(backoffMs(attempt++, RETRY, Math.random()))) {
    try {
      const answer = await sendOnce(cluster, statements);
      if (answer.kind === 'applied') return true;
      if (answer.kind === 'refused') return isUnknown && (await wasApplied());
      isUnknown = true;
      cluster.warn({ err: answer.error, attempt }, 'failed to learn the outcome of a conditional write; will retry');
    } catch (error) {
      if (!(error instanceof StoreUnavailableError) || cluster.isClosed) throw error;
      if (!isUnknown && performance.now() - startedAt > GIVE_UP_MS) throw error;
      cluster.warn({ err: error, attempt }, 'failed to send a conditional write; will retry');
    }
  }
}
