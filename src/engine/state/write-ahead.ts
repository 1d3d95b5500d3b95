/**
 * Lets the store write the large content of a decision before its commit.
 *
 * Commits are in order, so a commit of megabytes would hold up all others. Therefore the engine shows each decision to the
 * store. If the store begins to write, the engine undoes the decision, and makes it again when the content is written.
 * Meanwhile two rules hold:
 *
 * - Calls that add tasks to the same log wait in line. So tasks keep their order, and the large one gets the same id again.
 * - The leases that a waiting call ends do not run out. Their worker has reported in time.
 *
 * If the second decision differs, or the write fails, the commit writes the content itself.
 */
import type { Change, Store } from '../../storage/store.ts';
import type { TaskRow } from '../../storage/tables.ts';
import { type Deferred, deferred } from '../util/deferred.ts';

/** A call that waits for its own content, or for calls before it. */
interface Turn {
  /** The logs to which it adds tasks. */
  readonly logs: ReadonlySet<string>;
  /** The uids of the leased tasks that it changes. */
  readonly leased: ReadonlySet<string>;
  readonly over: Deferred<void>;
  /** Each call writes ahead once, so that it comes to an end. */
  hasWritten: boolean;
}

export class WriteAhead {
  readonly #store: Pick<Store, 'writeAhead'>;
  readonly #turns = new Map<object, Turn>();
  /** The last call in the line of each log. */
  readonly #last = new Map<string, Turn>();

  constructor(store: Pick<Store, 'writeAhead'>) {
    this.#store = store;
  }

  /**
   * @param call the same object for each decision of one call
   * @returns null if the decision can stand. Otherwise the promise resolves when the engine can decide again
   */
  check(call: object, changes: readonly Change[]): Promise<unknown> | null {
    const turn = this.#turns.get(call);
    if (changes.length === 0 || turn?.hasWritten) return null;
    if (turn === undefined && this.#last.size > 0) {
      const before = [...logsWithNewTasks(changes)].flatMap((log) => this.#last.get(log)?.over.promise ?? []);
      if (before.length > 0) {
        this.#lineUp(call, changes);
        return Promise.all(before);
      }
    }
    const writing = this.#store.writeAhead?.(changes);
    if (writing == null) return null;
    (turn ?? this.#lineUp(call, changes)).hasWritten = true;
    return writing.catch(() => {});
  }

  /** The call has made its decision, or has failed. */
  end(call: object): void {
    const turn = this.#turns.get(call);
    if (turn === undefined) return;
    this.#turns.delete(call);
    for (const log of turn.logs) if (this.#last.get(log) === turn) this.#last.delete(log);
    turn.over.resolve();
  }

  /** Whether a report on this task waits for large content. */
  isReported({ uid }: TaskRow): boolean {
    for (const { leased } of this.#turns.values()) if (leased.has(uid)) return true;
    return false;
  }

  #lineUp(call: object, changes: readonly Change[]): Turn {
    const leased = changes.flatMap(({ table, before }) =>
      table === 'task' && before?.status === 'leased' ? before.uid : [],
    );
    const turn: Turn = {
      logs: logsWithNewTasks(changes),
      leased: new Set(leased),
      over: deferred(),
      hasWritten: false,
    };
    this.#turns.set(call, turn);
    for (const log of turn.logs) this.#last.set(log, turn);
    return turn;
  }
}

const logsWithNewTasks = (changes: readonly Change[]): ReadonlySet<string> =>
  new Set(changes.flatMap(({ table, before, after }) => (table === 'task' && before === null ? logOf(after!) : [])));

const logOf = ({ tier, topic }: TaskRow): string => `${tier}/${topic}`;
