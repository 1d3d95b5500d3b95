/**
 * A write-ahead stores a large payload or result (*large content*) before its commit. Commits are stored in order, so
 * a commit of many megabytes would delay all later ones.
 *
 * The engine passes each decision's changes to `Store.writeAhead`. If that starts a write, the engine rolls the
 * decision back, and runs it again when the write has finished. Meanwhile, later calls that append to the same log wait
 * too. So the tasks keep their order, and the second run gives the large task the same id.
 *
 * If the second run decides differently, or the write fails, the commit writes the content itself. If that content is
 * too large for the commit of a remote store, the call fails instead.
 */
import { KNOBS } from '../../core/knobs.ts';
import { type Change, isRemote, type Store, StoreUnavailableError } from '../../storage/store.ts';
import { contentBytes, type Task, type TaskRow } from '../../storage/tables.ts';
import { CacheMiss, type WriteRequest } from '../state/cache-miss.ts';

/**
 * On a remote store, a call with large content fails if it has waited this long behind earlier calls. Otherwise, on a
 * slow store, the calls that append to one log could wait without a bound.
 */
const MAX_WAIT_MS = 10_000;

/** A call that waits for its own write, or for an earlier call. */
interface Pending {
  /** The logs to which the call appends tasks. */
  readonly logs: ReadonlySet<string>;
  readonly ended: PromiseWithResolvers<void>;
  /** When the call began to wait, in monotonic time. */
  readonly since: number;
  /** Frees the content that the call has written ahead. Null: no write has started. A call starts at most one. */
  release: (() => void) | null;
}

export class ContentWriteAhead {
  readonly #store: Pick<Store, 'writeAhead' | 'shards'>;
  readonly #monotonic: () => number;
  readonly #pending = new Map<object, Pending>();
  /** For each log, the last waiting call that appends to it. The next call for that log waits behind this one. */
  readonly #last = new Map<string, Pending>();

  constructor(store: Pick<Store, 'writeAhead' | 'shards'>, monotonic: () => number) {
    this.#store = store;
    this.#monotonic = monotonic;
  }

  /**
   * Aborts a decision that must wait for a write of large content, its own or an earlier call's.
   * @param call identifies the call, so pass the same object in each run
   * @throws CacheMiss, StoreUnavailableError
   */
  guard(call: object, changes: readonly Change[]): void {
    const wait = this.#check(call, changes);
    if (wait !== null) throw new CacheMiss([wait]);
  }

  /**
   * Returns what a call must wait for: earlier calls that append to the same logs, or else the write of its own large
   * content, which this method starts. Null: the call need not wait.
   */
  #check(call: object, changes: readonly Change[]): WriteRequest | null {
    const pending = this.#pending.get(call);
    if (changes.length === 0 || pending?.release) return null;
    if (pending === undefined && this.#last.size > 0) {
      const before = [...logsWithNewTasks(changes)].flatMap((log) => this.#last.get(log)?.ended.promise ?? []);
      if (before.length > 0) {
        this.#register(call, changes);
        return { written: Promise.all(before), isOwn: false };
      }
    }
    const isOverdue = pending !== undefined && this.#monotonic() - pending.since > MAX_WAIT_MS;
    // Fails an overdue call only on a remote store, because local writes cannot time out.
    if (isOverdue && isRemote(this.#store) && changes.some(hasLargeContent))
      throw new StoreUnavailableError(`a large value has waited for more than ${MAX_WAIT_MS} ms behind other ones`);
    const writing = this.#store.writeAhead?.(changes);
    if (writing == null) return null;
    const written = writing.written.catch(() => {});
    (pending ?? this.#register(call, changes)).release = () => void written.then(() => writing.release());
    return { written: isRemote(this.#store) ? writing.written : written, isOwn: true };
  }

  /**
   * Unregisters a call whose decision has succeeded or failed, and unblocks the calls that wait for it.
   * @returns a function to run when the call has ended, after its commit. It frees content that was written ahead but
   * not committed (Q10). Null: the call has written nothing ahead
   */
  end(call: object): (() => void) | null {
    const pending = this.#pending.get(call);
    if (pending === undefined) return null;
    this.#pending.delete(call);
    for (const log of pending.logs) if (this.#last.get(log) === pending) this.#last.delete(log);
    pending.ended.resolve();
    return pending.release;
  }

  #register(call: object, changes: readonly Change[]): Pending {
    const pending: Pending = {
      logs: logsWithNewTasks(changes),
      ended: Promise.withResolvers(),
      since: this.#monotonic(),
      release: null,
    };
    this.#pending.set(call, pending);
    for (const log of pending.logs) this.#last.set(log, pending);
    return pending;
  }
}

function hasLargeContent({ after }: Change): boolean {
  const { payload = null, result = null } = (after ?? {}) as Partial<Task>;
  return Math.max(contentBytes(payload), contentBytes(result)) >= KNOBS.writeAheadBytes;
}

const logsWithNewTasks = (changes: readonly Change[]): ReadonlySet<string> =>
  new Set(
    changes.flatMap(({ table, before, after }) =>
      table === 'task' && before === null && after !== null ? logOf(after) : [],
    ),
  );

const logOf = ({ tier, topic }: TaskRow): string => `${tier}/${topic}`;
