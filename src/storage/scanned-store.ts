import type { Store } from './store.ts';
import { DELAYED_TIER, type KeyOf, type Rows, type Table } from './tables.ts';

export type Scanned = Exclude<Table, 'task' | 'delayed' | 'content'>;

/** A store that can be read as a whole. Only audits need this, the engine does not. */
export interface ScannedStore extends Store {
  /** Rows after a key, in the order of the store. It includes logs at rest. Fewer than `limit` rows mean the end. */
  scan<T extends Scanned>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]>;
  /** Each log that has tasks. It is found from the tasks, not from the table of logs. A log may come twice. */
  logsOfTasks(): AsyncIterable<KeyOf<'checkpoint'>>;
}

const LAST = Number.MAX_SAFE_INTEGER;

/** Finds all logs with tasks, for stores that order tasks by their log. It needs one read for each log. */
export async function* logsInOrder(
  next: <T extends 'task' | 'delayed'>(table: T, after: KeyOf<T> | null) => Promise<Rows[T] | undefined>,
): AsyncGenerator<KeyOf<'checkpoint'>> {
  for (let task = await next('task', null); task !== undefined; ) {
    const { topic, tier } = task;
    yield { topic, tier };
    task = await next('task', { topic, tier, id: LAST });
  }
  for (let task = await next('delayed', null); task !== undefined; ) {
    const { topic } = task;
    yield { topic, tier: DELAYED_TIER };
    task = await next('delayed', { topic, dueAt: LAST, uid: '' });
  }
}
