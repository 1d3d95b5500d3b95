/**
 * Large content is a large payload or result. This class has the store write it ahead of the commit. Commits are stored
 * in order, so a commit of many megabytes would delay all later ones.
 *
 * The engine passes each decision's changes to `Store.writeAhead`. If that starts a write, the engine rolls the
 * decision back, and runs it again when the write has finished. Meanwhile, later calls that append to the same log wait
 * too. So the tasks keep their order, and the second run gives the large task the same id.
 *
 * If the second run decides differently, or the write fails, the commit writes the content itself. After a failure, so
 * do the commits of the calls that have waited. Otherwise these calls would wait out one time-out after the other.
 */
import type { Change, Store } from '../../storage/store.ts';
import type { TaskRow } from '../../storage/tables.ts';
import { type Deferred, deferred } from '../util/deferred.ts';
import { CacheMiss } from './cache-miss.ts';
import type { State } from './state.ts';

/** A call that waits for its own write, or for an earlier call. */
interface Pending {
  /** The logs to which the call appends tasks. */
  readonly logs: ReadonlySet<string>;
  /** Resolves with `hasFailed` when the call has ended. */
  readonly ended: Deferred<boolean>;
  /** Whether the call has started its write. Each call writes ahead at most once, so it cannot loop. */
  hasWritten: boolean;
  /** Whether the call's write has failed, or that of a call that it has waited for. */
  hasFailed: boolean;
}

export class ContentWriteAhead {
  readonly #store: Pick<Store, 'writeAhead'>;
  readonly #pending = new Map<object, Pending>();
  /** The last waiting call of each log. */
  readonly #last = new Map<string, Pending>();

  constructor(store: Pick<Store, 'writeAhead'>) {
    this.#store = store;
  }

  /**
   * Runs a decision, and aborts it if it has to wait.
   * @param decide the decision. It also identifies the call, so pass the same function object in each run
   * @throws CacheMiss
   */
  guard<A>(decide: () => A, state: State): A {
    const answer = decide();
    const written = this.#check(decide, state.changedRows);
    if (written !== null) throw new CacheMiss([{ written }]);
    return answer;
  }

  /**
   * Checks whether a call must wait for a write, its own or an earlier call's.
   * @returns a promise to wait for, or null
   */
  #check(call: object, changes: readonly Change[]): Promise<unknown> | null {
    const pending = this.#pending.get(call);
    if (changes.length === 0 || pending?.hasWritten || pending?.hasFailed) return null;
    if (pending === undefined && this.#last.size > 0) {
      const before = [...logsWithNewTasks(changes)].flatMap((log) => this.#last.get(log)?.ended.promise ?? []);
      if (before.length > 0) {
        const waiting = this.#register(call, changes);
        return Promise.all(before).then((failures) => {
          waiting.hasFailed = failures.includes(true);
        });
      }
    }
    const writing = this.#store.writeAhead?.(changes);
    if (writing == null) return null;
    const writer = pending ?? this.#register(call, changes);
    writer.hasWritten = true;
    return writing.catch(() => {
      writer.hasFailed = true;
    });
  }

  /** Unregisters a call whose decision has succeeded or failed, and unblocks the calls that wait for it. */
  end(call: object): void {
    const pending = this.#pending.get(call);
    if (pending === undefined) return;
    this.#pending.delete(call);
    for (const log of pending.logs) if (this.#last.get(log) === pending) this.#last.delete(log);
    pending.ended.resolve(pending.hasFailed);
  }

  #register(call: object, changes: readonly Change[]): Pending {
    const pending: Pending = {
      logs: logsWithNewTasks(changes),
      ended: deferred(),
      hasWritten: false,
      hasFailed: false,
    };
    this.#pending.set(call, pending);
    for (const log of pending.logs) this.#last.set(log, pending);
    return pending;
  }
}

const logsWithNewTasks = (changes: readonly Change[]): ReadonlySet<string> =>
  new Set(
    changes.flatMap(({ table, before, after }) =>
      table === 'task' && before === null && after !== null ? logOf(after) : [],
    ),
  );

const logOf = ({ tier, topic }: TaskRow): string => `${tier}/${topic}`;
