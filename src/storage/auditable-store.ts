import { KNOBS } from '../core/knobs.ts';
import type { Store } from './store.ts';
import { DELAYED_TIER, type KeyOf, type Rows, type Table } from './tables.ts';

export type Scanned = Exclude<Table, 'task' | 'delayed' | 'content'>;

/**
 * The key of a log that has tasks. `segment` is the number of a range of its ids, set only by stores with
 * `readSegment`.
 */
export type LogOfTasks = KeyOf<'checkpoint'> & { readonly segment?: number };

/** A store whose tables can be read whole. The audit needs this. */
export interface AuditableStore extends Store {
  /**
   * Reads up to `limit` rows after the key `after`, in the store's order. Only the last page has fewer than `limit`
   * rows.
   */
  scan<T extends Scanned>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]>;
  /** Yields each log that has tasks, once per `segment`. Reads the task rows, because checkpoints may be wrong. */
  logsOfTasks(): AsyncIterable<LogOfTasks>;
  /**
   * Reads tasks of one segment, even if the log's checkpoint is wrong or missing. A store omits this method if its
   * `readRange` does not depend on the checkpoint.
   */
  readSegment?(from: KeyOf<'task'>, limit: number): Promise<readonly Rows['task'][]>;
  /**
   * Makes later reads return `LOST_CONTENT` for a missing payload or result, instead of throwing. A store omits this
   * method if its reads never throw for missing content.
   */
  tolerateLostContent?(): void;
}

/** Yields a whole table, page by page. */
export async function* scanPages<T extends Scanned>(
  store: AuditableStore,
  table: T,
): AsyncGenerator<readonly Rows[T][]> {
  for (let after: Rows[T] | null = null; ;) {
    const page: readonly Rows[T][] = await store.scan(table, after as KeyOf<T> | null, KNOBS.auditPageRows);
    yield page;
    if (page.length < KNOBS.auditPageRows) return;
    after = page.at(-1)!;
  }
}

/** Yields a whole table, row by row. */
export async function* scanRows<T extends Scanned>(store: AuditableStore, table: T): AsyncGenerator<Rows[T]> {
  for await (const page of scanPages(store, table)) yield* page;
}

const LAST = Number.MAX_SAFE_INTEGER;

/** Implements `logsOfTasks` for a store that sorts tasks by log, with one read for each log. */
export async function* logsInOrder(
  next: <T extends 'task' | 'delayed'>(table: T, after: KeyOf<T> | null) => Promise<Rows[T] | undefined>,
): AsyncGenerator<KeyOf<'checkpoint'>> {
  for (let task = await next('task', null); task !== undefined;) {
    const { topic, tier } = task;
    yield { topic, tier };
    task = await next('task', { topic, tier, id: LAST });
  }
  for (let task = await next('delayed', null); task !== undefined;) {
    const { topic } = task;
    yield { topic, tier: DELAYED_TIER };
    task = await next('delayed', { topic, dueAt: LAST, uid: '' });
  }
}
