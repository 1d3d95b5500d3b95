/**
 * Watches ordered topics: a task is handed out when all before it are settled, or together with them. If it comes back,
 * no later one stays with the worker. Knows the order from the rows alone: a task comes behind all that are there when it
 * gets its place, but a dead letter that is sent back comes before them.
 */
import { DEAD_TIER } from '../../../src/core/bounds.ts';
import type { TopicSettings } from '../../../src/core/settings.ts';
import type { Change } from '../../../src/storage/store.ts';
import type { TaskRow, TopicRow } from '../../../src/storage/tables.ts';
import { isLive, nameOf } from './rows.ts';

interface Place {
  readonly index: number;
  row: TaskRow;
}

export class OrderChecker {
  readonly #say: (text: string) => void;
  /** Tasks that are not settled, of each ordered topic. */
  readonly #topics = new Map<string, Map<string, Place>>();
  readonly #stops = new Set<string>();
  #count = 0;

  constructor(say: (text: string) => void) {
    this.#say = say;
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
    if (ordered && !this.#topics.has(topic)) this.#topics.set(topic, new Map());
    if (stopAtDead) this.#stops.add(topic);
    else this.#stops.delete(topic);
  }

  /** @param nth null: the task keeps its place */
  #put(row: TaskRow, index: number | null): void {
    const places = this.#topics.get(row.topic);
    const known = places?.get(nameOf(row));
    if (known !== undefined && index === null) known.row = row;
    else places?.set(nameOf(row), { index: index ?? 0, row });
  }

  /** @param fresh places that were taken with the same commit, perhaps after the task was handed out */
  #check(before: TaskRow | null, after: TaskRow, fresh: ReadonlySet<string>): void {
    const places = this.#topics.get(after.topic);
    const index = places?.get(nameOf(after))?.index;
    if (index === undefined) return;
    const isHandedOut = after.status === 'leased' && before?.leaseId !== after.leaseId;
    const isBack = before?.status === 'leased' && after.status === 'ready';
    for (const [name, { index: other, row }] of places!) {
      if (!isLive(row)) continue;
      const isBefore = row.tier === DEAD_TIER ? this.#stops.has(row.topic) : other < index;
      const isWithIt = row.status === 'leased' && row.leaseId === after.leaseId;
      if (isHandedOut && isBefore && !isWithIt && !fresh.has(name))
        this.#say(`order: ${nameOf(after)} was handed out, and ${name} before it is ${row.status}`);
      if (isBack && !isBefore && row.status === 'leased' && row.leaseId === before.leaseId && other !== index)
        this.#say(`order: ${nameOf(after)} came back, and ${name} of the same lease did not`);
    }
  }
}
