/**
 * A *pin* keeps rows in the row buffer while a read runs. The read may fetch a row just before the write-behind
 * replaces it, and then needs the newer row from the buffer. A pin covers only the *scopes* that the read asks for:
 * topics, prefixes, or a whole table. Otherwise one slow read would fill the buffer with all tenants' tasks (Q10).
 *
 * A read can take long, so the memory of pinned rows has a limit. Above the limit, the pins of one scope *break*: the
 * buffer evicts the scope's pinned rows, and the affected reads start again.
 */
import type { Table } from '../tables.ts';
import { layoutOf, valueIn } from './partition-layout.ts';
import type { Entry, Partition } from './row-buffer-entries.ts';

export interface Pin {
  /** The sequence number of the read. */
  readonly index: number;
  readonly scopes: readonly Scope[];
  isBroken: boolean;
}

interface Scope {
  readonly name: string;
  /** The oldest first. */
  readonly pins: Set<Pin>;
  /** The data that stays in memory for the sake of these pins. Null: there is none. */
  kept: Kept | null;
}

/** What the pins of one scope keep. */
interface Kept {
  readonly partitions: Set<Partition>;
  /** The estimated memory of each row, and of all together. */
  readonly sizes: Map<Entry, number>;
  bytes: number;
  /** The lowest `missedBy` of the kept rows and trims. `delete` frees none until the reads up to it have ended. */
  missedBy: number;
}

/** The estimated memory of a buffer entry and its partition, apart from the row. */
const ENTRY_BYTES = 1_000;

/** The scope of a whole table. No topic has such a name. */
const wholeTable = (table: Table): string => `*${table}`;

/** The first column of a row's partition key, usually its topic. */
const scopeOf = (table: Table, key: object): string => String(valueIn(table, key, layoutOf(table).partition[0]!));

const oldestIn = ({ pins }: Scope): number => pins.values().next().value?.index ?? Number.POSITIVE_INFINITY;

export class ReadPins {
  /** The sequence number of the latest read. */
  last = 0;
  readonly #scopes = new Map<string, Scope>();
  #bytes = 0;

  /** @param keys the rows that the read asks for. Null: any row of the table */
  add(table: Table, keys: readonly object[] | null): Pin {
    const names = new Set(keys?.map((key) => scopeOf(table, key)) ?? [wholeTable(table)]);
    const scopes = [...names].map((name) =>
      this.#scopes.getOrInsertComputed(name, () => ({ name, pins: new Set(), kept: null })),
    );
    const pin = { index: ++this.last, scopes, isBroken: false };
    for (const { pins } of scopes) pins.add(pin);
    return pin;
  }

  /** Ends pins. @returns the partitions that may have rows to evict now */
  delete(pins: readonly Pin[]): ReadonlySet<Partition> {
    const freed = new Set<Partition>();
    for (const pin of pins) {
      for (const scope of pin.scopes) {
        scope.pins.delete(pin);
        if (scope.pins.size === 0) this.#scopes.delete(scope.name);
        if (scope.kept === null || oldestIn(scope) <= scope.kept.missedBy) continue;
        for (const partition of scope.kept.partitions) freed.add(partition);
        this.#bytes -= scope.kept.bytes;
        scope.kept = null;
      }
    }
    return freed;
  }

  /**
   * Whether the buffer must keep a row that was just written, because a running read may have fetched its old version.
   * If so, remembers the partition, so that `delete` can return it for eviction when the read ends.
   * @param missedBy the sequence number of the last read that began before the write had finished
   * @param entry the row. Null: the write was a trim of the partition
   */
  keeps(partition: Partition, table: Table, key: object, missedBy: number, entry: Entry | null): boolean {
    if (this.#scopes.size === 0) return false;
    const scope = [scopeOf(table, key), wholeTable(table)]
      .map((name) => this.#scopes.get(name))
      .find((scope) => scope !== undefined && oldestIn(scope) <= missedBy);
    if (scope === undefined) return false;
    scope.kept ??= { partitions: new Set(), sizes: new Map(), bytes: 0, missedBy };
    const { kept } = scope;
    kept.partitions.add(partition);
    kept.missedBy = Math.min(kept.missedBy, missedBy);
    if (entry === null) return true;
    const bytes = ENTRY_BYTES + entry.baseBytes;
    const more = bytes - (kept.sizes.get(entry) ?? 0);
    kept.sizes.set(entry, bytes);
    kept.bytes += more;
    this.#bytes += more;
    return true;
  }

  /**
   * If the pinned rows exceed `maxBytes`, breaks the pins of the scope with the highest product of bytes and age. Age
   * counts the reads since the scope's oldest read. Bytes alone would always break a short read of one large row.
   * @returns the partitions that may have rows to evict now. Null: no pin was broken
   */
  breakAbove(maxBytes: number): ReadonlySet<Partition> | null {
    if (this.#bytes <= maxBytes) return null;
    const costOf = (scope: Scope): number => (scope.kept?.bytes ?? 0) * (this.last + 1 - oldestIn(scope));
    const pins = [...this.#scopes.values().reduce((a, b) => (costOf(b) > costOf(a) ? b : a)).pins];
    for (const pin of pins) pin.isBroken = true;
    return this.delete(pins);
  }
}
