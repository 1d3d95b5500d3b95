/**
 * The interface between the outbox and the user's database.
 *
 * The outbox adds three tables:
 * - `ebbmark_outbox` holds published tasks until the relay (`relay.ts`) has enqueued them.
 * - `ebbmark_done` holds the results of tasks whose effects are committed.
 * - `ebbmark_relay` names the leader: the one relay that does the work now.
 */

/** The limit on the total size of the tasks that the relay reads at once. */
export const WAITING_BYTES = 16 * 1024 * 1024;

/** A task that waits for the relay. */
export interface Waiting {
  /** The row's sequence number. It increases with each row, so the tasks of a transaction keep their order. */
  readonly id: string;
  /** A random id of the row. It becomes the default message id, so the queue deduplicates repeated enqueues. */
  readonly key: string;
  readonly topic: string;
  readonly task: string;
}

/**
 * The outbox's operations on the user's database.
 * @typeParam T the type of an open transaction in the user's code
 * @typeParam W the result of a write: nothing on SQLite, which writes at once, and a promise on PostgreSQL
 */
export interface OutboxDatabase<T, W = unknown> {
  /** Creates missing tables. */
  prepare(): Promise<void>;
  /** Adds a task in the user's open transaction. */
  add(transaction: T, task: string): W;
  /**
   * Makes this relay the leader for `leadMs`, unless another relay leads. The election only avoids duplicate work. Two
   * leaders would be harmless: they would enqueue the same tasks in the same order, and the queue would deduplicate
   * them.
   */
  lead(relay: string, leadMs: number): Promise<boolean>;
  /**
   * Reads the oldest tasks, skipping the topics in `except`. It stops once their total size reaches `WAITING_BYTES`.
   */
  waiting(limit: number, except: readonly string[]): Promise<readonly Waiting[]>;
  remove(ids: readonly string[]): Promise<void>;
  /** Marks a task as rejected for good. Its row stays in the table, with the reason. */
  markRejected(id: string, error: string): Promise<void>;
  /**
   * Runs `work` in a transaction, and stores its result in the same transaction. If the task already has a stored
   * result, `work` does not run.
   * @param timeoutMs the time limit of the transaction
   * @returns the stored result
   */
  once(task: string, timeoutMs: number, work: (transaction: T) => Promise<string>): Promise<string>;
  /** Deletes at most `limit` results that are older than `keepMs`. @returns how many it has deleted */
  prune(keepMs: number, limit: number): Promise<number>;
}
