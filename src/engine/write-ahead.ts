/**
 * Lets the store write the large content of a decision before its commit.
 *
 * Commits are in order, so a commit of megabytes would hold up all others. Therefore the engine shows each decision to the
 * store. If the store begins to write, the engine undoes the decision, and makes it again when the content is written.
 * Meanwhile two rules hold:
 *
 * - New tasks of the same log wait. So tasks keep their order, and the large one gets the same id again.
 * - The leases that the decision ends do not run out. Their worker has reported in time.
 *
 * This only saves time. If the second decision differs, or the write fails, the commit writes the content itself.
 */
import type { Change, Store } from '../storage/store.ts';
import type { TaskRow } from '../storage/tables.ts';

const logOf = ({ tier, topic }: TaskRow): string => `${tier}/${topic}`;

export class WriteAhead {
  readonly #store: Pick<Store, 'writeAhead'>;
  /** Logs in which a large task waits for its id, each with the end of that wait. */
  readonly #busy = new Map<string, Promise<void>>();
  /** For each decision that waits, the uids of its leased tasks. */
  readonly #reported = new Set<ReadonlySet<string>>();
  /** Each call writes ahead once, so that it comes to an end. */
  readonly #calls = new WeakSet<object>();

  constructor(store: Pick<Store, 'writeAhead'>) {
    this.#store = store;
  }

  /**
   * @param call the same object for each decision of one call
   * @returns null if the decision can stand. Otherwise the promise resolves when the engine can decide again
   */
  check(call: object, changes: readonly Change[]): Promise<void> | null {
    if (changes.length === 0 || this.#calls.has(call)) return null;
    const wait = this.#waitForLog(changes) ?? this.#write(call, changes);
    if (wait === null) return null;
    const tasks = changes.flatMap(({ table, before }) =>
      table === 'task' && before?.status === 'leased' ? before : [],
    );
    const uids = new Set(tasks.map(({ uid }) => uid));
    this.#reported.add(uids);
    return wait.then(() => void this.#reported.delete(uids));
  }

  /** Whether a report on this task waits for large content. */
  isReported({ uid }: TaskRow): boolean {
    for (const uids of this.#reported) if (uids.has(uid)) return true;
    return false;
  }

  #waitForLog(changes: readonly Change[]): Promise<void> | null {
    if (this.#busy.size === 0) return null;
    for (const log of logsWithNewTasks(changes)) if (this.#busy.has(log)) return this.#busy.get(log)!;
    return null;
  }

  #write(call: object, changes: readonly Change[]): Promise<void> | null {
    const writing = this.#store.writeAhead?.(changes);
    if (writing == null) return null;
    this.#calls.add(call);
    const logs = logsWithNewTasks(changes);
    const end = (): void => {
      for (const log of logs) this.#busy.delete(log);
    };
    const written = writing.then(end, end);
    for (const log of logs) this.#busy.set(log, written);
    return written;
  }
}

const logsWithNewTasks = (changes: readonly Change[]): ReadonlySet<string> =>
  new Set(changes.flatMap(({ table, before, after }) => (table === 'task' && before === null ? logOf(after!) : [])));
