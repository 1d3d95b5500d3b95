/**
 * An open task was handed out and is not settled: a worker has it, or it waits for another attempt. Open tasks lie between the
 * completion cursor and the scan cursor of their log. Memory keeps their ids, each with the time at which it needs attention.
 */
import TinyQueue from 'tinyqueue';
import type { CheckpointRow } from '../../storage/tables.ts';
import { Deadlines } from '../util/deadlines.ts';

/** `LogRow.openRanges` has at most this many ranges. */
const RANGES = 64;
/** A load reads a shorter run of settled tasks, rather than skip it. */
const SHORTEST_GAP = 100;

interface Retry {
  readonly id: number;
  readonly at: number;
}

export class OpenTasks extends Deadlines {
  /** Tasks that can be handed out again, by when they came back. Some may have gone since: ask the row. */
  #retries: TinyQueue<Retry> | null = null;
  /** Ids that were deleted since `ranges` last gave an answer. */
  #deleted = 0;

  override delete(id: number): void {
    super.delete(id);
    this.#deleted++;
  }

  /** @param at the lowest goes first */
  addRetry(id: number, at: number): void {
    this.#retries ??= new TinyQueue<Retry>([], (a, b) => a.at - b.at || a.id - b.id);
    this.#retries.push({ id, at });
  }

  /** The id of the next retry. Null: there is none. */
  get firstRetry(): number | null {
    return this.#retries?.peek()?.id ?? null;
  }

  dropFirstRetry(): void {
    this.#retries?.pop();
  }

  /** The ids of the next retries, at most `count`. */
  nextRetries(count: number): readonly number[] {
    const next: Retry[] = [];
    while (next.length < count && this.firstRetry !== null) next.push(this.#retries!.pop()!);
    for (const retry of next) this.#retries!.push(retry);
    return next.map(({ id }) => id);
  }

  /**
   * A new value for `LogRow.openRanges`. Null: the last one is good enough. It stays true, since settled tasks stay settled.
   * A new value takes a sort of all ids, so there is one only after as many settlements as there are ids.
   */
  ranges(scanCursor: number): string | null {
    if (this.#deleted < Math.max(this.size, RANGES * SHORTEST_GAP) / 4) return null;
    this.#deleted = 0;
    const ids = Float64Array.from([...this, scanCursor]).sort();
    const gaps: [from: number, to: number][] = [];
    for (let index = 1; index < ids.length; index++) {
      if (ids[index]! - ids[index - 1]! > SHORTEST_GAP) gaps.push([ids[index - 1]! + 1, ids[index]!]);
    }
    const longest = gaps.sort((a, b) => b[1] - b[0] - (a[1] - a[0])).slice(0, RANGES - 1);
    return JSON.stringify([0, ...longest.sort((a, b) => a[0] - b[0]).flat()]);
  }
}

/** The ranges of ids that a load must read to find all open tasks of a log. `to` is not part of its range. */
export function openRangesOf({
  openRanges,
  completionCursor,
  scanCursor,
}: CheckpointRow): { from: number; to: number }[] {
  const bounds = JSON.parse(openRanges ?? '[0]') as readonly number[];
  const ranges = [];
  for (let index = 0; index < bounds.length; index += 2) {
    ranges.push({
      from: Math.max(bounds[index]!, completionCursor),
      to: Math.min(bounds[index + 1] ?? scanCursor, scanCursor),
    });
  }
  return ranges.filter(({ from, to }) => from < to);
}
