/**
 * Group commit sends the changes of all decisions in one turn of the event loop to the store together.
 *
 * A commit does not wait for earlier commits, and may build on them. If the store refuses a commit, this class rolls
 * back that commit and everything that was decided later, and rejects all their callers.
 */
import assert from 'node:assert';
import type { Environment } from '../../api/environment.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { FencedError, isRemote, type Store, StoreUnavailableError } from '../../storage/store.ts';
import type { Commit, State } from '../state/state.ts';

/** How long callers wait for a commit before they get `outcome-unknown`. The store may still apply the commit later. */
const CALLER_TIMEOUT_MS = 20_000;
/**
 * How long the engine still accepts new decisions after a commit has exceeded `CALLER_TIMEOUT_MS`. A lease call that
 * has timed out needs one more decision, to release the tasks that it has leased but cannot deliver.
 */
const STALLED_MS = 5_000;
/** How long a commit may be in flight before a remote store counts as down. */
const STORE_LATE_MS = 2_000;
/**
 * How long a store counts as failing after it has refused a commit. This exceeds the longest back-off of a background
 * job, so the store still counts as failing between the job's retries.
 */
const FAILING_MS = 5_000;
/**
 * How many full commits may be unconfirmed before `isBehind` is true.
 * - `besideTenants` applies while a tenant is active. It is low, to keep the tenant's calls fast.
 * - `usual` applies otherwise. It is higher, because throttling costs throughput: a throttled decision runs twice.
 */
const BACKLOG_COMMITS = { besideTenants: 2, usual: 16 };

interface SentCommit {
  readonly commit: Commit;
  /** The estimated size of the changes. */
  readonly bytes: number;
  /** When the commit was sent, in monotonic time. */
  readonly sentAt: number;
  readonly durable: PromiseWithResolvers<void>;
  /** Whether the store has refused the commit. This is set at once; the store's promise rejects a little later. */
  isRefused: boolean;
  /**
   * Whether the commit has gone unanswered for too long. A timer sets this flag. Comparing with the clock would report
   * a false stall after the process was suspended.
   */
  isStalled: boolean;
}

export interface CommitEnvironment extends Pick<Environment, 'monotonic' | 'timer' | 'isTenantActive'> {
  /** Calls back in the next turn of the event loop. */
  soon(call: () => void): void;
}

interface CommitEvents {
  /** Runs right before a commit is sent. Decisions made here still join that commit. */
  beforeSend(): void;
  /**
   * Runs when a commit is durable.
   * @param wasLate true if the commit took longer than `STORE_LATE_MS`, so that the remote store was presumed down
   * @param hasWritten whether the commit proves that the store accepts writes. An empty commit to a local store does
   *   not, because it succeeds even on a full disk
   */
  durable(wasLate: boolean, hasWritten: boolean): void;
  rolledBack(error: unknown, wasLate: boolean): void;
}

export class GroupCommit {
  /** Whether the store is in another process. */
  readonly isRemote: boolean;
  readonly #store: Store;
  readonly #state: State;
  readonly #env: CommitEnvironment;
  readonly #on: CommitEvents;
  /** Settles with the commit that is collecting changes. Null: no commit is scheduled. */
  #next: PromiseWithResolvers<void> | null = null;
  #nextBytes = 0;
  /** True during `beforeSend`, whose decisions must join the commit that is being sent. */
  #isSending = false;
  /** The commits that are not durable yet, the oldest first. */
  readonly #sent: SentCommit[] = [];
  #sentBytes = 0;
  #lastSentAt = Number.NEGATIVE_INFINITY;
  #confirmedAt = Number.NEGATIVE_INFINITY;
  #refusedAt = Number.NEGATIVE_INFINITY;
  #rollbacks = 0;
  #fenced: FencedError | null = null;

  constructor(store: Store, state: State, env: CommitEnvironment, on: CommitEvents) {
    this.isRemote = isRemote(store);
    this.#store = store;
    this.#state = state;
    this.#env = env;
    this.#on = on;
  }

  get inFlight(): number {
    return this.#sent.length;
  }

  /** The number of the oldest commit in flight. Null: there is none. */
  get oldestInFlight(): number | null {
    return this.#sent[0]?.commit.number ?? null;
  }

  /** Whether a remote store counts as down: its oldest commit has been in flight for more than `STORE_LATE_MS`. */
  get isLate(): boolean {
    const [oldest] = this.#sent;
    return this.isRemote && oldest !== undefined && this.#env.monotonic() - oldest.sentAt > STORE_LATE_MS;
  }

  /**
   * Whether the store is late (`isLate`), and has also confirmed no commit for `STORE_LATE_MS`. A store that is only
   * slow can be late, but it still confirms commits.
   */
  get isSilent(): boolean {
    return this.isLate && this.#env.monotonic() - this.#confirmedAt > STORE_LATE_MS;
  }

  /** Whether the store is down, or has just refused a commit. */
  get isFailing(): boolean {
    return this.isLate || this.#env.monotonic() < this.#refusedAt + FAILING_MS;
  }

  /** Whether a remote store has a backlog of unconfirmed changes that delays new commits. See `write-throttle.ts`. */
  get isBehind(): boolean {
    const commits = (this.#sentBytes + this.#nextBytes) / KNOBS.recordBytes;
    if (!this.isRemote || commits <= BACKLOG_COMMITS.besideTenants) return false;
    return commits > BACKLOG_COMMITS.usual || (this.#env.isTenantActive?.() ?? false);
  }

  /** Whether the commit that is collecting changes has reached its size limit. */
  get isFull(): boolean {
    return this.#nextBytes > KNOBS.recordBytes;
  }

  /**
   * Refuses new decisions if the oldest commit has gone unanswered for too long. Each commit stays in memory until its
   * outcome is known, so further commits would pile up without a bound (Q10).
   * @throws StoreUnavailableError
   */
  assertNotStalled(): void {
    if (!this.#sent[0]?.isStalled) return;
    throw new StoreUnavailableError(`a commit has got no answer for more than ${CALLER_TIMEOUT_MS + STALLED_MS} ms`);
  }

  /**
   * Lets long work, such as a purge, detect a rollback. Such work may skip a task because memory shows it as ended. A
   * rollback can then restore that task, and leave the work incomplete.
   * @returns a function to call at the end of the work. It throws StoreUnavailableError if a rollback has happened
   * since the call of `watchForRollback`
   */
  watchForRollback(): () => void {
    const before = this.#rollbacks;
    return () => {
      if (this.#rollbacks !== before) throw new StoreUnavailableError('the store has refused a commit during the call');
    };
  }

  /**
   * Schedules a commit. The promise resolves when all decisions so far are durable. The caller may ignore it.
   * @param bytes the size of the caller's changes. If the commit is then above its size limit, it is sent at once
   */
  join(bytes = 0): Promise<void> {
    if (this.#next === null) {
      this.#next = Promise.withResolvers();
      this.#next.promise.catch(() => {});
      this.#env.soon(() => this.#send());
    }
    const { promise } = this.#next;
    this.#nextBytes += bytes;
    if (bytes > 0 && this.isFull && !this.#isSending) this.#send();
    return promise;
  }

  /**
   * Makes an empty commit, unless one is in flight or was sent in the last `idleMs`. Without these commits, an idle
   * server would not notice an outage of the store, because `isLate` only watches commits.
   * @throws FencedError if the store has fenced any commit of this server, not only a heartbeat
   */
  async heartbeat(idleMs: number): Promise<void> {
    if (this.#fenced !== null) throw this.#fenced;
    if (this.inFlight === 0 && this.#env.monotonic() - this.#lastSentAt >= idleMs) await this.join();
  }

  /** Sends all changes now, so that a direct read of the store sees them. */
  flush(): void {
    if (this.#state.hasChanges) void this.join();
    this.#send();
  }

  /**
   * Runs `flush` in a later callback. That keeps the flush out of the server time that is charged to the caller's API
   * key. Charging it would be unfair, because a flush sends the changes of all calls.
   */
  flushSoon(): Promise<void> {
    return new Promise((resolve) => this.#env.soon(() => resolve(this.flush())));
  }

  /** Sends a commit now, even an empty one. */
  sendNow(): void {
    void this.join();
    this.#send();
  }

  #send(): void {
    const durable = this.#next;
    // Sends nothing after a refused commit. Its rollback is about to run, and also rejects the callers of `#next`.
    if (durable === null || this.#sent.some(({ isRefused }) => isRefused)) return;
    this.#isSending = true;
    this.#on.beforeSend();
    this.#isSending = false;
    const [commit, bytes] = [this.#state.takeCommit(), this.#nextBytes];
    this.#next = null;
    this.#nextBytes = 0;
    const sent = { commit, bytes, sentAt: this.#env.monotonic(), durable, isRefused: false, isStalled: false };
    this.#sent.push(sent);
    this.#sentBytes += bytes;
    this.#lastSentAt = sent.sentAt;
    const timeOut = (): void => {
      durable.reject(new QueueError('outcome-unknown'));
      cancelTimer = this.#env.timer(STALLED_MS, () => {
        sent.isStalled = true;
      });
    };
    let cancelTimer = this.isRemote ? this.#env.timer(CALLER_TIMEOUT_MS, timeOut) : null;
    const onRefused = (): void => {
      sent.isRefused = true;
    };
    this.#store.commit(sent.commit.changes, sent.commit.trimmed, onRefused).then(
      () => {
        cancelTimer?.();
        const wasLate = this.isLate;
        assert(this.#sent.shift() === sent, 'the store has answered commits out of order');
        this.#sentBytes -= bytes;
        this.#confirmedAt = this.#env.monotonic();
        durable.resolve();
        this.#on.durable(wasLate, this.isRemote || sent.commit.changes.length > 0);
      },
      (error: unknown) => {
        cancelTimer?.();
        this.#rollBack(sent, error);
      },
    );
  }

  #rollBack(first: SentCommit, error: unknown): void {
    if (error instanceof FencedError) this.#fenced = error;
    const index = this.#sent.indexOf(first);
    // The refusal of an earlier commit has already rolled this commit back.
    if (index < 0) return;
    const wasLate = this.isLate;
    this.#refusedAt = this.#env.monotonic();
    this.#rollbacks++;
    const refused = this.#sent.splice(index);
    for (const { bytes } of refused) this.#sentBytes -= bytes;
    // Rejects the callers of the unsent commit too. They may have read changes that are now rolled back.
    this.#next?.reject(error);
    this.#next = null;
    this.#nextBytes = 0;
    this.#state.rollBack(refused.map(({ commit }) => commit));
    for (const { durable } of refused) durable.reject(error);
    this.#on.rolledBack(error, wasLate);
  }
}
