/** Checks the rows of each commit against Q1 to Q4, and Q10. It finds bugs that no answer to a client reveals. */

import { keyOfLease } from '../../../src/core/lease-token.ts';
import type { Change } from '../../../src/storage/store.ts';
import type { CheckpointRow, DelayedRow, PrefixRow, TaskRow } from '../../../src/storage/tables.ts';
import { HOARDED_LEASES, HOARDER_KEY } from '../actors/hoarder.ts';
import { OrderChecker } from './order-checker.ts';
import { isLive, nameOf } from './rows.ts';

const MAX_VIOLATIONS = 20;

export class CommitChecker {
  readonly violations: string[] = [];
  /** The maximum difference between the clocks of two servers. */
  readonly #clockErrorMs: () => number;
  /** The number of ready or leased rows of each task, by uid. Q2 allows at most one. */
  readonly #live = new Map<string, number>();
  /**
   * The number of leases that `HOARDER_KEY` holds in each topic. The key's quota is per server, but the checker can
   * enforce it only per topic. A server may rightly exceed the quota when a failover gives it topics with leases.
   */
  readonly #hoarded = new Map<string, number>();
  readonly #done = new Set<string>();
  /** The latest `retentionMs` of each prefix that has one. */
  readonly #retentions = new Map<string, number>();
  readonly #order = new OrderChecker((text) => this.report(text));

  constructor(clockErrorMs: () => number) {
    this.#clockErrorMs = clockErrorMs;
  }

  committed(changes: readonly Change[], trimmed: readonly TaskRow[], now: number): void {
    this.#order.committed(changes);
    const touched = new Set<string>();
    for (const { table, before, after } of changes) {
      if (table === 'task') this.#task(before, after, touched);
      else if (table === 'delayed') this.#count(before, after, touched);
      else if (table === 'checkpoint') this.#checkpoint(before, after!);
      else if (table === 'prefix') this.#prefix(after!);
    }
    for (const uid of touched) {
      const live = this.#live.get(uid)!;
      if (live > 1) this.report(`Q2: ${uid} has ${live} live rows`);
      if (live === 0) this.#live.delete(uid);
    }
    for (const [topic, leases] of this.#hoarded)
      if (leases > HOARDED_LEASES) this.report(`Q10: a hostile key holds ${leases} leases in ${topic}`);
    for (const row of trimmed) {
      if (isLive(row)) this.report(`Q1: ${nameOf(row)} was deleted while ${row.status}`);
      // Skips a row whose `changedAt` is in the future: the clock was ahead, and has been corrected since. The server
      // counts that row's retention from the correction, so it may delete the row before `keepUntil`.
      else if (row.changedAt > now + this.#clockErrorMs()) continue;
      else if (this.#keepUntil(row) > now + this.#clockErrorMs())
        this.report(`Q1: ${nameOf(row)} was deleted ${this.#keepUntil(row) - now} ms before its retention was over`);
    }
  }

  /**
   * Returns when a settled row may be deleted. That is `keepUntil`, or earlier if the topic's prefix now has a shorter
   * `retentionMs`.
   */
  #keepUntil({ topic, keepUntil, changedAt }: TaskRow): number {
    const retentionMs = this.#retentions.get(topic.replace(/\/[^/]*$/, '/*')) ?? Number.POSITIVE_INFINITY;
    return keepUntil === null ? Number.POSITIVE_INFINITY : Math.min(keepUntil, changedAt + retentionMs);
  }

  #prefix({ prefix, settings }: PrefixRow): void {
    const { retentionMs } = JSON.parse(settings) as { retentionMs?: number };
    if (retentionMs !== undefined) this.#retentions.set(prefix, retentionMs);
  }

  /** Forgets the changes of a commit that the store has rolled back. */
  rolledBack(changes: readonly Change[]): void {
    this.#order.rolledBack(changes);
    for (const { table, before, after } of changes) {
      if (table !== 'task' && table !== 'delayed') continue;
      this.#count(after, before, new Set());
      if (after?.status === 'done') this.#done.delete(after.uid);
    }
  }

  report(text: string): void {
    if (this.violations.length < MAX_VIOLATIONS) this.violations.push(text);
  }

  #task(before: TaskRow | null, after: TaskRow | null, touched: Set<string>): void {
    this.#count(before, after, touched);
    if (after === null) {
      this.report(`Q1: ${nameOf(before!)} was deleted by a change`);
      return;
    }
    if (before !== null && !isLive(before))
      this.report(`Q3: ${nameOf(after)} was ${before.status}, and then ${after.status}`);
    if (before !== null && before.uid !== after.uid)
      this.report(`Q2: another task has taken the place of ${nameOf(after)}`);
    if (after.status !== 'done' || before?.status === 'done') return;
    if (this.#done.has(after.uid))
      this.report(`Q3: ${after.uid} was completed twice, the last time as ${nameOf(after)}`);
    this.#done.add(after.uid);
  }

  #checkpoint(before: CheckpointRow | null, after: CheckpointRow): void {
    const { topic, tier, trimmed, completionCursor, scanCursor, nextId } = after;
    const where = `${topic}/${tier}`;
    if (!(trimmed <= completionCursor && completionCursor <= scanCursor && scanCursor <= nextId)) {
      this.report(`Q4: ${where} has the cursors ${trimmed} ≤ ${completionCursor} ≤ ${scanCursor} ≤ ${nextId}`);
    }
    for (const cursor of ['trimmed', 'completionCursor', 'scanCursor', 'nextId'] as const) {
      if (before !== null && after[cursor] < before[cursor]) {
        this.report(`Q4: ${cursor} of ${where} fell from ${before[cursor]} to ${after[cursor]}`);
      }
    }
  }

  #count(before: TaskRow | DelayedRow | null, after: TaskRow | DelayedRow | null, touched: Set<string>): void {
    const { uid, topic } = (after ?? before)!;
    const more = Number(after !== null && isLive(after)) - Number(before !== null && isLive(before));
    touched.add(uid);
    this.#live.set(uid, (this.#live.get(uid) ?? 0) + more);
    const hoarded = Number(isHoarded(after)) - Number(isHoarded(before));
    if (hoarded !== 0) this.#hoarded.set(topic, (this.#hoarded.get(topic) ?? 0) + hoarded);
  }
}

const isHoarded = (row: TaskRow | DelayedRow | null): boolean =>
  row?.status === 'leased' && keyOfLease(row.leaseId!) === HOARDER_KEY.id;
