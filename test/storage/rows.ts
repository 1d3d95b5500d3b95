/** Rows for tests of stores. */
import { randomUUID } from 'node:crypto';
import type { Change, Store } from '../../src/storage/store.ts';
import type { CheckpointRow, DelayedRow, MessageRow, Table, TaskRow } from '../../src/storage/tables.ts';

export const put = (table: Table, before: object | null, after: object): Change => ({ table, before, after }) as Change;

/** Inserts rows in one commit. */
export function insertAll(store: Store, table: Table, rows: readonly object[]): Promise<void> {
  const changes = rows.map((row) => put(table, null, row));
  return store.commit(changes, []);
}

export const common = {
  version: 1,
  uid: '01ARZ3NDEKTSV4RRFFQ69G5FAV',
  status: 'ready',
  messageId: 'https://example.org/a?b=c#d',
  priority: 87,
  attempt: 3,
  maxAttempts: 7,
  maxRunMs: 90_000,
  era: 2,
  enqueuedAt: 1_700_000_000_000,
  expiresAt: 1_900_000_000_000,
  leaseId: 'AAAAAAAAAAAAAAAAAAAAAA',
  worker: 'worker/1',
  leasedAt: 1_700_000_001_000,
  leaseUntil: 1_700_000_031_000,
  changedAt: 1_700_000_001_000,
  keepUntil: 4_000_000_000_000,
  reason: 'time-out',
  taskId: '01ARZ3NDEKTSV4RRFFQ69G5FAV.5.17',
  metadata: '{"a":"b"}',
  history: '[{"attempt":1}]',
  progress: '{"page":4}',
  result: new Uint8Array([1, 2, 3]),
  payload: '{"n":1}',
} as const;

export const task = (topic: string, id: number, changed: Partial<TaskRow> = {}): TaskRow => ({
  ...common,
  ...{ topic, tier: 5, id, dueAt: null, ...changed },
});
export const delayed = (topic: string): DelayedRow => ({ ...common, topic, dueAt: 1_800_000_000_000 });
export const message = (key: string): MessageRow => ({
  ...{ topic: `message ${randomUUID()}`, key, version: 1, uid: common.uid, place: '5.17' },
  ...{ settledAt: null, keepUntil: null, generation: 3, heldBy: null, heldDueAt: null },
});
export const log = (topic: string, tier: number): CheckpointRow => ({
  topic,
  tier,
  version: 3,
  nextId: 2 ** 40,
  scanCursor: 7,
  completionCursor: 6,
  trimmed: 5,
  ready: 4,
  delayed: 3,
  leased: 2,
  purgedReady: 2,
  purgedDelayed: 1,
  purgedLeased: 0,
  bytes: 2 ** 41,
  wakeAt: 1_700_000_000_000,
  largeBytes: 5_000,
  largeUntil: 1,
  lastLeaseCall: 8,
  createdAt: 9,
  lane: tier,
  listedAt: 1_700_000_000_005,
  timerAt: 1_700_000_000_025,
  openRanges: '[0,1,500]',
  trimMarks: '[1700000000000,0]',
  readySince: 1_700_000_000_004,
  leasedAt: 1_700_000_000_001,
  settledAt: 1_700_000_000_002,
});
