/**
 * A slot is a row of the table `prefix`, and holds the settings of one prefix. If a prefix has no settings left, the
 * prefix cleaner frees its slot, and the next new prefix takes it.
 *
 * Slots are reused instead of deleted, because each server reads the whole table. On Cassandra, each deleted row would
 * leave a tombstone for ten days, and slow that read down.
 */
import { KNOBS } from '../../core/knobs.ts';
import type { PrefixRow } from '../../storage/tables.ts';

/**
 * The key of a special row, which counts the changes of the table `prefix`. Each change of another row raises this
 * row's version by 1. So its version equals the sum of all other versions. Its column `recent` lists the latest
 * changes.
 */
export const PREFIXES_VERSION = { slot: 0 };

/** The columns of a slot that no prefix uses. */
export const FREE_SLOT = {
  prefix: '',
  incarnation: 0,
  settings: '{}',
  generation: 0,
  purgeKey: null as string | null,
  revision: 0,
  recent: '',
};

/** A change of a slot, identified by the row's new version. */
export type SlotChange = Pick<PrefixRow, 'slot' | 'version'>;

/** Parses the column `recent` of the row `PREFIXES_VERSION`. The oldest change comes first. */
export const parseRecent = (recent: string): SlotChange[] =>
  Array.from(recent.matchAll(/(\d+):(\d+)/g), ([, slot, version]) => ({
    slot: Number(slot),
    version: Number(version),
  }));

/** Appends a change to the column `recent`, and drops the oldest one if the list is full. */
export const appendRecent = (recent: string, { slot, version }: SlotChange): string =>
  `${recent} ${slot}:${version}`.trim().split(' ').slice(-KNOBS.recentPrefixChanges).join(' ');

/** One server's copy of the slots. Their rows may arrive in any order. */
export class PrefixSlots {
  readonly #rows = new Map<number, PrefixRow>();
  readonly #free = new Set<number>();
  #last = PREFIXES_VERSION.slot;
  #changes = 0;

  /** The number of changes applied to this copy. If the row `PREFIXES_VERSION` counts more, the copy is behind. */
  get changes(): number {
    return this.#changes;
  }

  /** The slot for the next new prefix. */
  get nextFree(): number {
    return this.#free.values().next().value ?? this.#last + 1;
  }

  get(slot: number): PrefixRow | undefined {
    return this.#rows.get(slot);
  }

  /** Replaces this copy's row of a slot. @param row null: the slot's first row was rolled back */
  set(slot: number, row: PrefixRow | null): void {
    this.#changes += (row?.version ?? 0) - (this.get(slot)?.version ?? 0);
    this.#last = Math.max(this.#last, slot);
    if (row === null) this.#rows.delete(slot);
    else this.#rows.set(slot, row);
    if (row === null || row.prefix === FREE_SLOT.prefix) this.#free.add(slot);
    else this.#free.delete(slot);
  }

  /** Whether a row is newer than this copy of its slot. */
  isNewer({ slot, version }: SlotChange): boolean {
    return version > (this.get(slot)?.version ?? 0);
  }
}
