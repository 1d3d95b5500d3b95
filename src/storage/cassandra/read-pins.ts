/**
 * A *pin* keeps rows in the row buffer while a read runs. The read may fetch a row just before the write-behind
 * replaces it, and then needs the newer row from the buffer. A pin covers only the topics or prefixes that the read
 * asks for. Otherwise one slow read would fill the buffer with the tasks of all tenants (Q10). A read of an index pins
 * all checkpoints, but those are small.
 *
 * A read can wait for long, so the rows that pins keep have a limit. Above it, the largest pin *breaks*: its rows are
 * evicted, and its read starts again.
 */
import type { Table } from '../tables.ts';
import { layoutOf, valueIn } from './partition-layout.ts';
import type { Entry, Partition } from './row-buffer-entries.ts';

export interface Pin {
  /** The sequence number of the read. */
  readonly index: number;
  readonly scopes: ReadonlySet<string>;
  /** The partitions to evict when the read ends. */
  readonly kept: Set<Partition>;
  /** The estimated memory of each row that the pin keeps, and of all together. */
  readonly sizes: Map<Entry, number>;
  bytes: number;
  isBroken: boolean;
}

/** The estimated memory of a buffer entry and its partition, apart from the row. */
const ENTRY_BYTES = 1_000;

/** The scope of a whole table. No topic has such a name. */
const wholeTable = (table: Table): string => `*${table}`;

/** The first column of a row's partition key, usually its topic. */
const scopeOf = (table: Table, key: object): string => String(valueIn(table, key, layoutOf(table).partition[0]!));

export class ReadPins {
  /** The sequence number of the latest read. */
  last = 0;
  /** The pins of each scope, the oldest first. */
  readonly #byScope = new Map<string, Pin[]>();
  /** The pins that keep rows. */
  readonly #keeping = new Set<Pin>();
  #bytes = 0;

  /** @param keys the rows that the read asks for. Null: any row of the table */
  add(table: Table, keys: readonly object[] | null): Pin {
    const scopes = new Set(keys?.map((key) => scopeOf(table, key)) ?? [wholeTable(table)]);
    const pin = { index: ++this.last, scopes, kept: new Set<Partition>(), sizes: new Map(), bytes: 0, isBroken: false };
    for (const scope of scopes) {
      if (!this.#byScope.has(scope)) this.#byScope.set(scope, []);
      this.#byScope.get(scope)!.push(pin);
    }
    return pin;
  }

  /** Records that a pin keeps a written row. */
  keep(pin: Pin, entry: Entry): void {
    const bytes = ENTRY_BYTES + entry.baseBytes;
    const more = bytes - (pin.sizes.get(entry) ?? 0);
    pin.sizes.set(entry, bytes);
    pin.bytes += more;
    this.#bytes += more;
    this.#keeping.add(pin);
  }

  /** The pin that keeps the most, if all together keep more than `maxBytes`. */
  largestAbove(maxBytes: number): Pin | null {
    return this.#bytes > maxBytes ? this.#keeping.values().reduce((a, b) => (b.bytes > a.bytes ? b : a)) : null;
  }

  delete(pin: Pin): void {
    this.#bytes -= pin.bytes;
    this.#keeping.delete(pin);
    pin.sizes.clear();
    for (const scope of pin.scopes) {
      const pins = this.#byScope.get(scope)!;
      if (pins.length === 1) this.#byScope.delete(scope);
      else pins.splice(pins.indexOf(pin), 1);
    }
  }

  /**
   * Finds the pin of a running read that covers a row. It prefers the newest read, which is likely to end last.
   * @param upTo the sequence number of the last read that may have missed the row's write. Later reads are ignored
   */
  find(table: Table, key: object, upTo: number): Pin | undefined {
    const newestIn = (scope: string) => this.#byScope.get(scope)?.findLast(({ index }) => index <= upTo);
    return this.#byScope.size === 0 ? undefined : (newestIn(scopeOf(table, key)) ?? newestIn(wholeTable(table)));
  }
}
