/**
 * The undo log lists the inverse of each change to the engine's state since the last commit was sent.
 *
 * It is the only way to roll back, for rows and for derived state alike (ADR 11). If a decision throws, all its entries
 * are undone. If the store refuses a commit, that commit's entries and all later ones are undone. An aborted run leaves
 * nothing behind, so a command can safely run a second time.
 *
 * An effect is an action without an inverse, such as setting a timer or waking a call. It runs only if its decision
 * succeeds.
 */
import assert from 'node:assert';
import type { CheckpointRow } from '../../storage/tables.ts';

/** One undo step: a function and its arguments. A closure would take twice the memory. */
interface UndoEntry {
  inverse(a: unknown, b: unknown, c: unknown): void;
  readonly a: unknown;
  readonly b: unknown;
  readonly c: unknown;
  readonly older: UndoEntries;
}

/** The entries of one commit, as a linked list with the newest first. Null: the list is empty. */
export type UndoEntries = UndoEntry | null;

export class UndoLog {
  #entries: UndoEntries = null;
  /** The effects of the running decision. Null: no decision is running. */
  #effects: (() => void)[] | null = null;

  /** Runs a decision and then its effects. If the decision throws, rolls it back, drops its effects, and rethrows. */
  decide<A>(decision: () => A): A {
    assert(this.#effects === null, 'a decision began inside another decision');
    const start = this.#entries;
    const effects: (() => void)[] = [];
    let answer: A;
    this.#effects = effects;
    try {
      answer = decision();
    } catch (error) {
      undoUntil(this.#entries, start);
      this.#entries = start;
      throw error;
    } finally {
      this.#effects = null;
    }
    for (const effect of effects) effect();
    return answer;
  }

  /** Records the inverse of a change that the running decision makes. A rollback calls `inverse(a, b, c)`. */
  record<A, B, C>(inverse: (a: A, b: B, c: C) => void, a?: A, b?: B, c?: C): void {
    assert(this.#effects !== null, 'state changed outside a decision');
    this.#entries = { inverse, a, b, c, older: this.#entries };
  }

  /**
   * Assigns a read-only field, and records how to undo that. It is for fields that exist only in memory: change the
   * columns of a checkpoint through `State.edit` instead.
   */
  set<T extends object, F extends Exclude<keyof T, keyof CheckpointRow>>(target: T, field: F, value: T[F]): void {
    const before = target[field];
    if (value === before) return;
    this.record(Reflect.set, target, field, before);
    target[field] = value;
  }

  /** Runs an effect once the running decision has succeeded. A refused commit does not revoke the effect. */
  afterDecision(effect: () => void): void {
    assert(this.#effects !== null, 'an effect was added outside a decision');
    this.#effects.push(effect);
  }

  /**
   * Removes and returns the entries of the commit that is being sent. The caller keeps them until the commit is
   * durable.
   */
  seal(): UndoEntries {
    const entries = this.#entries;
    this.#entries = null;
    return entries;
  }

  /** Rolls back all unsent changes, and then the refused commits. @param refused the oldest commit first */
  rollBack(refused: readonly UndoEntries[]): void {
    for (const entries of [...refused, this.seal()].reverse()) undoUntil(entries, null);
  }
}

function undoUntil(entries: UndoEntries, end: UndoEntries): void {
  for (let entry = entries; entry !== null && entry !== end; entry = entry.older)
    entry.inverse(entry.a, entry.b, entry.c);
}
