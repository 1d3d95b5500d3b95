/**
 * The write throttle delays decisions that change tasks, while a remote store lags (Q10). It judges a decision by its
 * changes, so it covers publishers, workers, redrives and timers alike. There are two backlogs:
 *
 * | backlog                              | if one tenant could grow it, others would…     | decisions that wait    |
 * | ------------------------------------ | ---------------------------------------------- | ---------------------- |
 * | unconfirmed commits (`GroupCommit`)  | wait for seconds, and see the store as down    | large, or with content |
 * | rows that the tables lack (`Store`)  | get `store-full`, and wait long for a failover | with content           |
 *
 * *Content* is a new payload, result or progress. So a small lease, extension or ack never waits.
 *
 * Decisions take turns by their prefixes. A turn lasts until the backlog has shrunk, or for a time in proportion to the
 * decision's size. Small decisions have a queue of their own, so they wait only milliseconds.
 */
import { QueueError } from '../core/errors.ts';
import { FairSemaphore } from '../core/fair-semaphore.ts';
import { KNOBS } from '../core/knobs.ts';
import { pause, type Runtime } from '../core/runtime.ts';
import type { Change, Store } from '../storage/store.ts';
import { addsContent, decisionBytes, newContentLength } from './commit-size.ts';
import { CacheMiss } from './state/cache-miss.ts';
import type { State } from './state/state.ts';

const POLL_MS = 10;
/**
 * The size of the largest small decision: 2 KiB. A turn waits `POLL_MS` for this many bytes. So 200 KB a second pass
 * through each queue during any backlog, and no decision starves.
 */
const smallBytes = (): number => KNOBS.recordBytes / 512;
const LONGEST_WAIT_MS = 10_000;
const TOO_FAST = 'Writes arrive faster than the database stores them; try again in a moment, or send less at once';

/** A decision that may have to wait. */
interface Write {
  readonly kind: 'smallContent' | 'largeContent' | 'noContent';
  /** The topic of the first changed task. */
  readonly topic: string;
  readonly bytes: number;
}

/** Aborts a decision that must take a turn. As a cache miss without requests, it makes the engine roll it back. */
export class Throttled extends CacheMiss {
  readonly write: Write;

  constructor(write: Write) {
    super([]);
    this.write = write;
  }
}

interface Context {
  readonly store: Pick<Store, 'isBehind'>;
  readonly commits: { readonly isBehind: boolean; assertNotStalled(): void };
  readonly env: Pick<Runtime, 'monotonic' | 'timer'>;
  readonly state: State;
  readonly scheduler: { readonly waiters: { readonly isStopped: boolean } };
}

export class WriteThrottle {
  readonly #engine: Context;
  readonly #queues: Readonly<Record<Write['kind'], FairSemaphore>> = {
    smallContent: new FairSemaphore(1),
    largeContent: new FairSemaphore(1),
    noContent: new FairSemaphore(1),
  };
  /** The number of decisions that wait for a turn, or have one. */
  #waiting = 0;

  constructor(engine: Context) {
    this.#engine = engine;
  }

  /** Checks the running decision. @throws Throttled */
  guard(): void {
    if (this.#waiting === 0 && !this.#hasBacklog('largeContent')) return;
    const write = writeOf(this.#engine.state);
    // Queues behind earlier decisions even without a backlog. Otherwise new calls would take all room, because callers
    // return just when a commit ends.
    if (write !== null && (this.#hasBacklog(write.kind) || this.#queues[write.kind].hasWaiters))
      throw new Throttled(write);
  }

  /**
   * Waits until a decision may run again, without `guard`.
   * @param isLongWork see `ExecuteOptions`
   * @returns a function that ends the turn. Call it once after that run, so that the next turn sees its changes
   * @throws QueueError `busy` after `LONGEST_WAIT_MS`, and `shutting-down` because a stop has little time for the
   * backlog. StoreUnavailableError in a long outage
   */
  async takeTurn({ kind, topic, bytes }: Write, isLongWork: boolean): Promise<() => void> {
    const { commits, env, scheduler } = this.#engine;
    const deadline = env.monotonic() + (isLongWork ? Number.POSITIVE_INFINITY : LONGEST_WAIT_MS);
    const endTurn = (): void => {
      this.#waiting--;
      this.#queues[kind].release(1);
    };
    this.#waiting++;
    await this.#queues[kind].reserve(topic, 1);
    try {
      for (let covered = 0; covered < bytes && this.#hasBacklog(kind); covered += smallBytes()) {
        commits.assertNotStalled();
        if (scheduler.waiters.isStopped && kind !== 'smallContent') throw new QueueError('shutting-down');
        if (env.monotonic() > deadline) throw new QueueError('busy', TOO_FAST);
        await pause(env, POLL_MS);
      }
    } catch (error) {
      endTurn();
      throw error;
    }
    return endTurn;
  }

  #hasBacklog(kind: Write['kind']): boolean {
    const { store, commits } = this.#engine;
    return commits.isBehind || (kind !== 'noContent' && (store.isBehind?.() ?? false));
  }
}

/** Describes the running decision. Null: it never waits. */
function writeOf(state: State): Write | null {
  const { changedRows } = state;
  const change = changedRows.find(isOfTask);
  if (change === undefined) return null;
  const { topic } = (change.after ?? change.before)!;
  const bytes = Math.max(decisionBytes(state), newContentLength(changedRows));
  const isSmall = bytes <= smallBytes();
  if (changedRows.some(addsContent)) return { kind: isSmall ? 'smallContent' : 'largeContent', topic, bytes };
  return isSmall ? null : { kind: 'noContent', topic, bytes };
}

const isOfTask = (change: Change): change is Extract<Change, { table: 'task' | 'delayed' }> =>
  change.table === 'task' || change.table === 'delayed';
