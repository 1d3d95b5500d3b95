/**
 * The table `round` stores how far each feed has scanned the active index. A new owner of the shard resumes the scan
 * there, so that topics late in the alphabet get their turn too (Q8).
 *
 * Lease calls can create any number of feeds, so the table must be bounded. It is a set-associative cache: a hash of
 * the feed's name selects a set of rows, and a new feed replaces the least recently written row of that set.
 */
import { KNOBS } from '../../core/knobs.ts';
import { bucketOf } from '../../core/message-keys.ts';
import type { KeyOf, Rows } from '../../storage/tables.ts';
import type { State } from '../state/state.ts';

type Position = Omit<Rows['round'], 'slot' | 'version'>;

/** Returns the stored position of a feed. Null: it has none. @throws CacheMiss */
export function readPosition(state: State, shard: number, selection: string): Position | null {
  const row = state.get('round', slotOf(state, shard, selection));
  return row?.selection === selection ? row : null;
}

/** Stores the position of a feed in the running decision. @throws CacheMiss */
export function storePosition(state: State, position: Position): void {
  const key = slotOf(state, position.shard, position.selection);
  const stored = state.get('round', key);
  state.put('round', stored, { ...position, ...key, version: (stored?.version ?? 0) + 1 });
}

/**
 * Returns the key of the row that stores a feed's position. A hash selects a small set of rows, as in a set-associative
 * cache. The feed gets its own row of that set, or else the first free one, or else the oldest.
 */
function slotOf(state: State, shard: number, selection: string): KeyOf<'round'> {
  const first = bucketOf(selection, KNOBS.roundSets) * KNOBS.roundsPerSet;
  const isUsable = (key: KeyOf<'round'>): boolean => (state.get('round', key)?.selection ?? selection) === selection;
  if (isUsable({ shard, slot: first })) return { shard, slot: first };
  const keys = Array.from({ length: KNOBS.roundsPerSet }, (_, index) => ({ shard, slot: first + index }));
  state.need('round', keys);
  const storedAt = (key: KeyOf<'round'>): number => state.get('round', key)!.storedAt;
  return keys.find(isUsable) ?? keys.reduce((oldest, key) => (storedAt(key) < storedAt(oldest) ? key : oldest));
}
