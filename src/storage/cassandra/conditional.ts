/**
 * Conditional writes, and what their answers mean. A batch covers one partition of one table. It is applied as a whole
 * or not at all.
 */
import { setTimeout as wait } from 'node:timers/promises';
import { backoffMs } from '../../core/backoff.ts';
import { StoreUnavailableError } from '../store.ts';
import type { Cluster, Row, Statement } from './client.ts';
import { storeError, verdictOf } from './driver-errors.ts';

type Answer =
  | { readonly kind: 'applied' }
  /** The existing rows that the conditions named. Each has its key and the columns of the conditions. */
  | { readonly kind: 'refused'; readonly rows: readonly Row[] }
  | { readonly kind: 'unknown' };

/** A write fails if no node has accepted it for this time. */
const GIVE_UP_MS = 10_000;
const RETRY = { backoffMs: 50, maxBackoffMs: 500 };

/** The column that says whether the write was applied. */
const APPLIED_COLUMN = '[applied]';

/** Sends conditional statements once. @throws StoreUnavailableError if nothing was written, and nothing will be */
async function conditionally(cluster: Cluster, statements: readonly Statement[]): Promise<Answer> {
  try {
    const rows = await cluster.conditional(statements);
    if (rows[0]?.[APPLIED_COLUMN] === true) return { kind: 'applied' };
    // If none of the rows exists, the answer has one row with only this column.
    return { kind: 'refused', rows: rows.filter((row) => Object.keys(row).length > 1) };
  } catch (error) {
    if (error instanceof StoreUnavailableError) throw error;
    if (verdictOf(error) === 'unknown') return { kind: 'unknown' };
    throw storeError(error, cluster.name);
  }
}

/**
 * Repeats a conditional write until it is certain whether it was applied. This may take long.
 * @param isThere reads whether an earlier attempt was applied. Called if a repetition is refused
 * @throws StoreUnavailableError if nothing was written, and nothing will be; or if the connection was closed meanwhile
 */
export async function definite(
  cluster: Cluster,
  statements: readonly Statement[],
  isThere: () => Promise<boolean> = async () => false,
): Promise<boolean> {
  const startedAt = performance.now();
  for (let [isUnknown, attempt] = [false, 1]; ; await wait(backoffMs(attempt++, RETRY, Math.random()))) {
    try {
      const { kind } = await conditionally(cluster, statements);
      if (kind === 'applied') return true;
      if (kind === 'refused') return isUnknown && (await isThere());
      isUnknown = true;
    } catch (error) {
      if (!(error instanceof StoreUnavailableError) || cluster.isClosed) throw error;
      if (!isUnknown && performance.now() - startedAt > GIVE_UP_MS) throw error;
    }
  }
}
