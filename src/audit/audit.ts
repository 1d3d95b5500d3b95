/**
 * An audit compares the tables of a store with each other. The task rows are the source of truth, and checkpoints and
 * message rows must agree with them. So a repair rewrites checkpoints and message rows. It changes a task only
 * if the task would keep its topic in quarantine, run twice, or never run.
 *
 * No server may have the store open. An earlier crash does no harm, because each commit leaves the store consistent.
 */

import { scheduleFault, timetableOf } from '../api/cron.ts';
import { FALLBACK_SETTINGS, parseSettings } from '../core/settings.ts';
import { PREFIXES_VERSION } from '../engine/state/prefix-slots.ts';
import { changed } from '../engine/state/task-row.ts';
import { type AuditableStore, scanPages, scanRows } from '../storage/auditable-store.ts';
import { assertNotCopying, readSeal } from '../storage/seal.ts';
import { type Change, pagesOf } from '../storage/store.ts';
import { DELAYED_TIER, type Rows } from '../storage/tables.ts';
import { Audit, type AuditOptions } from './audit-context.ts';
import { checkCheckpointExists, checkDelayed, checkIndex, checkLog } from './logs.ts';
import { checkMessages, deleteFreedIds } from './messages.ts';
import { wrongSums } from './prefix-sums.ts';
import type { AuditReport } from './report.ts';
import { logPages } from './segments.ts';

export async function auditStore(store: AuditableStore, options: AuditOptions = {}): Promise<AuditReport> {
  const audit = new Audit(store, options);
  // Refuses a repair during an unfinished `ebbmark copy`. The copy can resume only if both its stores are unchanged.
  if (options.repair) assertNotCopying(store.description, await readSeal(store));
  store.tolerateLostContent?.();
  await audit.checkEach(store.logsOfTasks(), ({ topic, tier }) => checkCheckpointExists(audit, topic, tier));
  for await (const page of logPages(store)) {
    await checkIndex(
      audit,
      page.map(({ log }) => log),
    );
    await audit.checkBySize(
      page,
      ({ log }) => log.largeBytes * (log.tier === DELAYED_TIER ? log.delayed : log.nextId - log.trimmed),
      (stored) => (stored.log.tier === DELAYED_TIER ? checkDelayed(audit, stored.log) : checkLog(audit, stored)),
    );
  }
  await checkSums(audit);
  let deletedIds = 0;
  for await (const page of scanPages(store, 'message')) {
    await checkMessages(
      audit,
      page.filter(({ settledAt }) => settledAt === null),
    );
    if (options.repair) deletedIds += await deleteFreedIds(audit, page);
    audit.messages += page.length;
    audit.showProgress();
  }
  for await (const row of scanRows(store, 'topic')) await checkSettings(audit, 'topic', row.topic, row);
  for await (const row of scanRows(store, 'prefix')) await checkSettings(audit, 'prefix', row.prefix, row);
  for await (const page of pagesOf(store, 'schedule'))
    for (const row of await store.read('schedule', page)) await checkSchedule(audit, row!);
  const { entries, messages, findings } = audit;
  return { store: store.description, entries, messages, deletedIds, ...findings.report() };
}

async function checkSchedule(audit: Audit, before: Rows['schedule']): Promise<void> {
  const { name, topic, pattern, timeZone, createdAt, payload } = before;
  if (createdAt === null || payload === null) {
    audit.report('partial-row', { key: name }, 'a repair deletes the schedule; then set it again', null);
    return audit.repair({ table: 'schedule', before, after: null });
  }
  const fault = scheduleFault(before);
  if (fault !== null) return audit.report('unreadable-schedule', { topic, key: name }, fault, 'set the schedule again');
  const nextAt = before.paused ? null : timetableOf(pattern, timeZone).next(before.firedUpTo);
  if (nextAt === null || (before.nextAt !== null && before.nextAt <= nextAt)) return;
  audit.report('late-schedule', { topic, key: name }, `its timer is ${before.nextAt}, not ${nextAt}`, null);
  await audit.repair({ table: 'schedule', before, after: changed(before, { nextAt }) });
}

/**
 * Checks the settings of a topic or prefix. Unreadable settings quarantine a topic, which then refuses `configure`.
 * So only the audit can replace them.
 */
async function checkSettings<T extends 'topic' | 'prefix'>(
  audit: Audit,
  table: T,
  name: string,
  before: Rows[T],
): Promise<void> {
  if (parseSettings(before.settings) !== null) return;
  audit.report('unreadable-settings', { topic: name }, 'a repair pauses it; then set its settings again', null);
  const after = { ...before, version: before.version + 1, settings: JSON.stringify(FALLBACK_SETTINGS) };
  await audit.repair({ table, before, after } as Change);
  // Tells servers that a prefix has changed, by incrementing the version of the row `PREFIXES_VERSION`. Also clears
  // that row's list of recent changes, so that each server reads all prefixes again.
  const [count] = table === 'prefix' ? await audit.store.read('prefix', [PREFIXES_VERSION]) : [];
  if (count) await audit.repair({ table: 'prefix', before: count, after: changed(count, { recent: '' }) });
}

/** Checks the sums of prefixes against the checkpoints. Skips the check while any checkpoint is wrong. */
async function checkSums(audit: Audit): Promise<void> {
  if (!audit.areCheckpointsRight) return;
  const onLog = (): void => {
    audit.recounted++;
    audit.showProgress();
  };
  for await (const { before, after } of wrongSums(audit.store, onLog)) {
    const { topics, ready, delayed, leased, dead } = after;
    const detail = `in shard ${after.shard} they are ${JSON.stringify({ topics, ready, delayed, leased, dead })}`;
    audit.report('wrong-sum', { topic: after.prefix }, detail, null);
    await audit.repair({ table: 'prefixCount', before, after });
  }
}
