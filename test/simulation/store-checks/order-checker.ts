/**
 * Checks the commits of ordered topics. A task may be leased only if each earlier task is settled, or is leased
 * together with it. If a task returns to the queue, the later tasks that were leased with it must return too.
 *
 * The checker derives the order from the rows: a new row goes last, and a redriven dead letter goes first.
 */
import { DEAD_TIER } from '../../../src/core/bounds.ts';
import type { TopicSettings } from '../../../src/core/settings.ts';
import type { Change } from '../../../src/storage/store.ts';
import type { TaskRow, TopicRow } from '../../../src/storage/tables.ts';
import { isLive, nameOf } from './rows.ts';

interface Position {
  readonly index: number;
  row: TaskRow;
}

export class OrderChecker {
  readonly #report: (text: string) => void;
  /** The position and the latest row of each task, for each ordered topic. */
  readonly #topics = new Map<string, Map<string, Position>>();
  readonly #stopsAtDead = new Set<string>();
  #count = 0;

  constructor(report: (text: string) => void) {
    this.#report = report;
  }

  committed(changes: readonly Change[]): void {
    const fresh = new Set<string>();
    const isBack = new Set<string>();
    for (const { table, before, after } of changes) {
      if (table !== 'task' || after === null) continue;
      if (before === null) fresh.add(nameOf(after));
      if (after.tier === DEAD_TIER && after.status === 'moved') isBack.add(after.uid);
    }
    for (const { table, before, after } of changes) {
      if (table === 'topic') this.#configure(after!);
      else if (table === 'task' && after !== null) {
        const first = isBack.has(after.uid) ? -Number.MAX_SAFE_INTEGER : 0;
        this.#put(after, before === null ? first + ++this.#count : null);
      }
    }
    for (const { table, before, after } of changes) {
      if (table === 'task' && after !== null && after.tier !== DEAD_TIER) this.#check(before, after, fresh);
    }
    this.#checkLapses(changes);
  }

  rolledBack(changes: readonly Change[]): void {
    for (const { table, before, after } of changes) {
      if (table === 'topic' && before !== null) this.#configure(before);
      else if (table === 'task' && before !== null) this.#put(before, null);
      else if (table === 'task') this.#topics.get(after!.topic)?.delete(nameOf(after!));
    }
  }

  #configure({ topic, settings }: TopicRow): void {
    const { ordered, stopAtDead } = JSON.parse(settings) as Partial<TopicSettings>;
    if (!ordered) this.#topics.delete(topic);
    else if (!this.#topics.has(topic)) this.#topics.set(topic, new Map());
    if (stopAtDead) this.#stopsAtDead.add(topic);
    else this.#stopsAtDead.delete(topic);
  }

  /**
   * Checks that only the first task loses an attempt when a lease on several tasks expires. A worker handles the tasks
   * of an ordered topic one by one, so it had not begun the others.
   */
  #checkLapses(changes: readonly Change[]): void {
    const lapsed = changes.flatMap(({ table, before, after }) => {
      if (table !== 'task' || before?.status !== 'leased' || !this.#topics.has(before.topic)) return [];
      return after?.status === 'ready' && after.leaseId === null && after.attempt === before.attempt ? [before] : [];
    });
    for (const row of lapsed) {
      const isEarlier = ({ topic, leaseId, leaseUntil, tier, id }: TaskRow): boolean =>
        topic === row.topic &&
        leaseId === row.leaseId &&
        leaseUntil === row.leaseUntil &&
        tier === row.tier &&
        id < row.id;
      if (lapsed.some(isEarlier))
        this.#report(`order: ${nameOf(row)} lost an attempt behind an earlier task of its lease`);
    }
  }

  /** @param index the new position; null keeps the current position */
  #put(row: TaskRow, index: number | null): void {
    const positions = this.#topics.get(row.topic);
    const known = positions?.get(nameOf(row));
    if (known !== undefined && index === null) known.row = row;
    else positions?.set(nameOf(row), { index: index ?? 0, row });
  }

  /**
   * Checks one changed task against the other tasks of its topic.
   * @param fresh the names of the rows that this commit created. Such a row does not block a new lease of `after`,
   *   because the server may have granted that lease before it created the row
   */
  #check(before: TaskRow | null, after: TaskRow, fresh: ReadonlySet<string>): void {
    const positions = this.#topics.get(after.topic);
    const index = positions?.get(nameOf(after))?.index;
    if (index === undefined) return;
    const isLeased = after.status === 'leased' && before?.leaseId !== after.leaseId;
    const isBack = before?.status === 'leased' && after.status === 'ready';
    for (const [name, { index: other, row }] of positions!) {
      if (!isLive(row)) continue;
      const isBefore = row.tier === DEAD_TIER ? this.#stopsAtDead.has(row.topic) : other < index;
      const isInSameLease = row.status === 'leased' && row.leaseId === after.leaseId;
      if (isLeased && isBefore && !isInSameLease && !fresh.has(name))
        this.#report(`order: ${nameOf(after)} was leased while the earlier ${name} is ${row.status}`);
      if (isBack && !isBefore && row.status === 'leased' && row.leaseId === before.leaseId && other !== index)
        this.#report(`order: ${nameOf(after)} returned to the queue, but ${name} of the same lease did not`);
    }
  }
}
