/** Checks that the tables of a store agree with each other. It shares no code with the engine or with `ebbmark audit`. */

import { TIERS } from '../../../src/core/bounds.ts';
import { isBeforePosition } from '../../../src/storage/indexes.ts';
import type { MemoryStore } from '../../../src/storage/memory.ts';
import type { Store } from '../../../src/storage/store.ts';
import type { CheckpointRow, DelayedRow, MessageRow, TaskRow } from '../../../src/storage/tables.ts';
import { DELAYED_TIER, isActive } from '../../../src/storage/tables.ts';

const MANY = 1_000_000;

/** Returns a description of each fault. */
export async function auditStore(store: MemoryStore): Promise<readonly string[]> {
  const faults: string[] = [];
  const logs = (await store.scan('checkpoint', null, MANY)).filter(isActive);
  for (const log of logs) {
    const tell = (fault: string): void => void faults.push(`${log.topic}/${log.tier}: ${fault}`);
    if (log.tier === DELAYED_TIER) await auditDelayed(store, log, tell);
    else await auditLog(store, log, tell);
  }
  faults.push(...(await auditIndexes(store)));
  // The count of done tasks can be checked only until the first task is deleted.
  const rows = await store.scan('task', null, MANY);
  const ids = (await store.scan('checkpoint', null, MANY)).reduce((sum, { nextId }) => sum + nextId, 0);
  if (rows.length < ids) return faults;
  const tasks = rows.filter(({ status }) => status === 'done');
  const counts = await store.scan('prefixCount', null, MANY);
  for (const prefix of new Set(counts.map((row) => row.prefix))) {
    const ofShards = counts.filter((row) => row.prefix === prefix);
    const done = ofShards.reduce((sum, row) => sum + row.done, 0);
    const below = tasks.filter(({ topic }) => topic.startsWith(prefix.slice(0, -1)));
    if (ofShards.every(({ generation }) => generation === 0) && below.length !== done)
      faults.push(`${below.length} tasks of ${prefix} are done, and it says ${done}`);
  }
  return faults;
}

/** The store alone must find all work: through the lanes, the timers, and the rows of the prefixes. */
async function auditIndexes(store: MemoryStore): Promise<readonly string[]> {
  const faults: string[] = [];
  const logs = await store.scan('checkpoint', null, MANY);
  const sums = await store.scan('prefixCount', null, MANY);
  const shardsOf = (prefix: string) => sums.filter((row) => row.prefix === prefix);
  for (const log of logs) {
    const { topic, tier, lane, timerAt, ready, delayed, leased, trimMarks } = log;
    const tell = (fault: string): void => void faults.push(`${topic}/${tier}: ${fault}`);
    if (isActive(log) !== (lane !== null)) tell(`its lane is ${lane}`);
    // An ordered topic has all its logs in lane 5.
    if (ready > 0 && lane !== tier && lane !== 5) tell(`it has ready tasks in lane ${lane}`);
    if (lane !== null && !shardsOf('*').some(({ lanes }) => lanes & (1 << lane))) tell(`no shard knows lane ${lane}`);
    const needsTimer = leased > 0 || (delayed > 0 && (log.wakeAt ?? 0) < 2 ** 47) || trimMarks !== null;
    if (needsTimer && timerAt === null) tell('it has no timer');
    if (timerAt !== null && shardsOf('*').every((root) => isBeforePosition({ timerAt, topic: log.topic }, root)))
      tell('its timer lies behind the reader');
  }
  for (const prefix of new Set(sums.map((row) => row.prefix))) {
    const below = logs.filter(({ topic }) => topic.startsWith(prefix.slice(0, -1)));
    const sum = <R>(rows: readonly R[], of: (row: R) => number): number => rows.reduce((sum, row) => sum + of(row), 0);
    const found = {
      topics: new Set(below.filter(isActive).map(({ topic }) => topic)).size,
      ready: sum(below, (log) => (log.tier === TIERS ? 0 : log.ready - log.purgedReady)),
      delayed: sum(below, (log) => log.delayed - log.purgedDelayed),
      leased: sum(below, (log) => log.leased - log.purgedLeased),
      dead: sum(below, (log) => (log.tier === TIERS ? log.ready - log.purgedReady : 0)),
    };
    for (const [name, count] of Object.entries(found) as [keyof typeof found, number][]) {
      const stored = sum(shardsOf(prefix), (row) => row[name]);
      if (stored !== count) faults.push(`${prefix} has ${count} ${name}, and it says ${stored}`);
    }
  }
  return faults;
}

async function auditDelayed(store: Store, log: CheckpointRow, tell: (fault: string) => void): Promise<void> {
  const rows = await store.readRange('delayed', { topic: log.topic, dueAt: 0, uid: '' }, MANY);
  if (log.delayed !== rows.length) tell(`${rows.length} tasks are delayed, and it says ${log.delayed}`);
  const [first] = rows;
  if (first !== undefined && (log.wakeAt === null || log.wakeAt > first.dueAt))
    tell('no timer is set for the first task');
  for (const row of rows) await auditMessage(store, row, `d${row.dueAt}`, tell);
}

async function auditLog(store: Store, log: CheckpointRow, tell: (fault: string) => void): Promise<void> {
  const { topic, tier, nextId, scanCursor, completionCursor, trimmed } = log;
  if (!(trimmed <= completionCursor && completionCursor <= scanCursor && scanCursor <= nextId)) {
    tell(`its cursors are ${trimmed} ≤ ${completionCursor} ≤ ${scanCursor} ≤ ${nextId}`);
  }
  const rows = await store.readRange('task', { topic, tier, id: 0 }, MANY);
  const counts = { ready: 0, delayed: 0, leased: 0 };
  for (const row of rows) {
    const where = placeOf(row);
    if (row.id >= nextId) tell(`task ${row.id} is beyond the end of the log`);
    if (where === null) continue;
    counts[where]++;
    if (row.id < completionCursor)
      tell(`task ${row.id} is ${row.status}, below the completion cursor ${completionCursor}`);
    if (where === 'leased' && row.id >= scanCursor)
      tell(`task ${row.id} is leased, above the scan cursor ${scanCursor}`);
    if (where === 'ready' && row.leasedAt === null && row.id < scanCursor) tell(`task ${row.id} was passed over`);
    await auditMessage(store, row, `${tier}.${row.id}`, tell);
  }
  for (const where of ['ready', 'delayed', 'leased'] as const) {
    if (counts[where] !== log[where]) tell(`${counts[where]} tasks are ${where}, and it says ${log[where]}`);
  }
}

/** Returns the name of the count that includes a task. Null: the task is settled, or has moved. */
const placeOf = ({ status, dueAt }: TaskRow): 'ready' | 'delayed' | 'leased' | null => {
  if (status === 'leased') return 'leased';
  if (status !== 'ready') return null;
  return dueAt === null ? 'ready' : 'delayed';
};

/** The table `message` must find each unsettled task: by its message id, or by its uid if the task has moved. */
async function auditMessage(
  store: Store,
  task: TaskRow | DelayedRow,
  place: string,
  tell: (fault: string) => void,
): Promise<void> {
  const { topic, uid, messageId, taskId } = task;
  if (messageId === null && taskId === null) return;
  const [byUid] = await store.read('message', [{ topic, key: `u${uid}` }]);
  // A debounced task gives its message id to its successor, and is then found by its uid.
  const key = messageId === null || (byUid !== null && messageId.startsWith('debounced')) ? `u${uid}` : `m${messageId}`;
  const [row] = (await store.read('message', [{ topic, key }])) as readonly (MessageRow | null)[];
  const isDead = 'tier' in task && task.tier === TIERS;
  // A newer task may have reused the message id of a dead letter.
  if (isDead && row?.uid !== uid) return;
  // A newer task may also have reused a message id that a purge has freed.
  if (row !== null && row!.uid !== uid && row!.generation > 0) return;
  if (row?.uid !== uid) tell(`task ${uid} does not own its id ${key}`);
  else if (row.place !== place) tell(`task ${uid} stands at ${place}, and its row says ${row.place}`);
  else if ((row.settledAt === null) === isDead)
    tell(`the row of task ${uid} says that it is settled at ${row.settledAt}`);
}
