/**
 * Reads the logs of the source: for each, its tasks and then its checkpoint.
 *
 * SQLite keeps large payloads and results in rows of their own, and Cassandra keeps them in the task's row. So a task's
 * row can have another size in the target. The copy updates the checkpoint's `largeBytes` and `largeUntil`, which track
 * large rows.
 */
import { KNOBS } from '../core/knobs.ts';
import { rowsWithinBytes } from '../engine/state/steps.ts';
import { stepBytes } from '../engine/state/task-row.ts';
import type { AuditableStore } from '../storage/auditable-store.ts';
import { delayedAfter, delayedPage, type Store, StoreDamagedError } from '../storage/store.ts';
import {
  type CheckpointRow,
  contentRef,
  DELAYED_TIER,
  type DelayedRow,
  isContentRef,
  type KeyOf,
  LOST_CONTENT,
  type TaskRow,
} from '../storage/tables.ts';
import { type Item, keyOf, type LogPosition, type Position, type TableRow } from './items.ts';

export interface Route {
  readonly source: AuditableStore;
  readonly target: Pick<Store, 'largeBytes' | 'shards'>;
  /** When the copy began. */
  readonly startedAt: number;
}

interface TaskPage {
  readonly rows: readonly (TaskRow | DelayedRow)[];
  /** The key at which the next page begins. Null: this page is the last one. */
  readonly next: object | null;
}

const PAGE_ROWS = 500;
/** The number of logs whose first pages are read at once. Most logs are short, so this hides Cassandra's latency. */
const READ_AHEAD_LOGS = 16;

export async function* logItems(route: Route, from: Position): AsyncGenerator<Item> {
  const { source } = route;
  let { after, log: resumed } = from;
  for (let isEnd = false; !isEnd;) {
    const logs = [...(await source.scan('checkpoint', after as KeyOf<'checkpoint'> | null, PAGE_ROWS))];
    isEnd = logs.length < PAGE_ROWS;
    while (logs.length > 0) {
      const group = logs.splice(0, resumed === undefined ? READ_AHEAD_LOGS : 1);
      const starts = group.map((log) => resumed ?? startOf(log));
      const pages = await Promise.all(
        group.map((log, index) => (log.largeBytes > 0 ? null : readTasks(source, log, starts[index]!.next))),
      );
      for (const [index, log] of group.entries()) {
        yield* itemsOfLog(route, log, after, starts[index]!, pages[index] ?? null);
        after = keyOf('checkpoint', log);
      }
      resumed = undefined;
    }
  }
}

const startOf = ({ topic, tier, trimmed, largeBytes, largeUntil }: CheckpointRow): LogPosition => ({
  next: tier === DELAYED_TIER ? { topic, dueAt: 0, uid: '' } : { topic, tier, id: trimmed },
  largeBytes,
  largeUntil,
});

/** Yields a log's tasks, and then its checkpoint. @param after the key of the previous checkpoint */
async function* itemsOfLog(
  route: Route,
  log: CheckpointRow,
  after: object | null,
  start: LogPosition,
  firstPage: TaskPage | null,
): AsyncGenerator<Item> {
  let { largeBytes, largeUntil } = start;
  for (let page = firstPage ?? (await readTasks(route.source, log, start.next)); ;) {
    for (const stored of page.rows) {
      const { task, contents } = await inFormOfTarget(route, stored);
      if (stepBytes(task) > KNOBS.largeRowBytes) {
        largeBytes = Math.max(largeBytes, stepBytes(task));
        // `largeUntil` is the id after the last large task. Delayed tasks have no ids, so they all count as id 0.
        largeUntil = Math.max(largeUntil, ('id' in task ? task.id : 0) + 1);
      }
      const row: TableRow = 'id' in task ? { table: 'task', row: task } : { table: 'delayed', row: task };
      const position = { table: 'checkpoint', after, log: { next: keyAfter(task), largeBytes, largeUntil } } as const;
      yield { rows: [...contents, row], position };
    }
    if (page.next === null) break;
    page = await readTasks(route.source, log, page.next);
  }
  // Sets an overdue timer to the start time of the copy. A server reads the timer index hour by hour, so a timer from
  // an old backup could make it read years of empty hours.
  const timerAt = log.timerAt === null ? null : Math.max(log.timerAt, route.startedAt);
  yield {
    rows: [{ table: 'checkpoint', row: { ...log, largeBytes, largeUntil, timerAt } }],
    position: { table: 'checkpoint', after: keyOf('checkpoint', log) },
  };
}

const keyAfter = (task: TaskRow | DelayedRow): object =>
  'id' in task ? { topic: task.topic, tier: task.tier, id: task.id + 1 } : delayedAfter(task);

/** Reads a page of a log's tasks. The page is limited in both rows and bytes. */
async function readTasks(source: Store, log: CheckpointRow, from: object): Promise<TaskPage> {
  if (log.tier === DELAYED_TIER) {
    return delayedPage(source, from as KeyOf<'delayed'>, Math.min(PAGE_ROWS, rowsWithinBytes(log, 0)));
  }
  const { id } = from as KeyOf<'task'>;
  const limit = Math.min(PAGE_ROWS, rowsWithinBytes(log, id), log.nextId - id);
  const rows = limit > 0 ? await source.readRange('task', from as KeyOf<'task'>, limit) : [];
  return { rows, next: rows.length === 0 || rows.length < limit ? null : keyAfter(rows.at(-1)!) };
}

/** Returns a task as the target stores it, and the rows of its large content. @throws StoreDamagedError */
async function inFormOfTarget<T extends TaskRow | DelayedRow>({ source, target }: Route, stored: T) {
  const contents: TableRow[] = [];
  let task = stored;
  for (const name of ['payload', 'result'] as const) {
    let value = stored[name];
    if (value === null) continue;
    const key = { topic: stored.topic, uid: stored.uid, name };
    if (isContentRef(value)) {
      const [row] = await source.read('content', [key]);
      if (row == null || row.value === LOST_CONTENT)
        throw new StoreDamagedError(`${source.description}: the ${name} of task ${key.uid} in ${key.topic} is missing`);
      value = row.value;
    }
    if (value.length > target.largeBytes) {
      contents.push({ table: 'content', row: { ...key, version: 1, value } });
      value = contentRef(value);
    }
    if (value !== stored[name]) task = { ...task, [name]: value };
  }
  return { task, contents };
}
