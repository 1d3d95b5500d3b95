/**
 * The write throttle delays decisions that store data, while a remote store has a *backlog* (Q10): too many unconfirmed
 * commits, or too many rows not yet written to its tables. If one tenant could grow a backlog, the others would wait
 * for seconds, get `store-full`, and suffer a slow failover.
 *
 * It judges a decision by its changes, so it covers publishers, workers, redrives, timers and settings alike. A small
 * decision that adds no data, such as a lease, an extension or a plain ack, never waits.
 *
 * Topics take turns by their prefixes, as in deficit round robin (Shreedhar and Varghese, 1995). Each turn grants some
 * bytes, and a decision runs once it has enough. So tenants get equal shares of bytes, however large their calls are.
 * During a backlog, the throttle grants one turn's bytes every `TURN_MS`. The decisions of one topic keep their order.
 */
import type { Environment } from '../../api/environment.ts';
import { QueueError } from '../../core/errors.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { pause } from '../../core/runtime.ts';
import type { Change, Store } from '../../storage/store.ts';
import type { Table } from '../../storage/tables.ts';
import { CacheMiss } from '../state/cache-miss.ts';
import type { State } from '../state/state.ts';
import { KeyedMutex } from '../util/keyed-mutex.ts';
import { addsData, decisionBytes, newContentBytes } from './commit-size.ts';

const TURN_MS = 10;
/**
 * The bytes that one turn grants: 2 KiB. So even during a backlog, 200 KB pass each second, and no decision starves.
 */
const turnBytes = (): number => KNOBS.recordBytes / 512;
const LONGEST_WAIT_MS = 10_000;
const TOO_FAST = 'Writes arrive faster than the database stores them; try again in a moment, or send less at once';
/** The throttled tables besides `task` and `delayed`. Callers can write many or large rows there. */
const OTHER_TABLES: ReadonlySet<Table> = new Set(['message', 'producer', 'schedule', 'topic']);

/** A decision that must wait. */
interface Write {
  /** The topic under which the decision takes its turns. */
  readonly topic: string;
  readonly bytes: number;
}

/** Thrown to abort a decision that must wait. It extends `CacheMiss`, so that the engine rolls the decision back. */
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
  readonly env: Pick<Environment, 'monotonic' | 'timer' | 'yieldToEventLoop'>;
  readonly state: State;
  readonly scheduler: { readonly waiters: { readonly isStopped: boolean } };
}

export class WriteThrottle {
  readonly #engine: Context;
  readonly #topics = new KeyedMutex();
  readonly #turns = new FairSemaphore(1);
  /**
   * One lock for each size class of decisions: 1 to 2 KiB, 2 to 4 KiB, and so on. When a backlog has ended, the locks
   * let the waiting decisions of a class pass one by one. Otherwise many large decisions would run at the same moment,
   * and cause the next backlog.
   */
  readonly #sizeClasses = Array.from({ length: 33 }, () => new FairSemaphore(1));
  #waiting = 0;
  /** The bytes that turns may still grant before the next pause of `TURN_MS`. So small decisions share one pause. */
  #creditBytes = 0;

  constructor(engine: Context) {
    this.#engine = engine;
  }

  get #hasBacklog(): boolean {
    const { store, commits } = this.#engine;
    return commits.isBehind || (store.isBehind?.() ?? false);
  }

  /** Aborts the running decision if it must wait for its turn. @throws Throttled */
  guard(): void {
    // If other decisions are waiting, a new one is throttled even without a backlog, so that it cannot overtake them.
    const write = this.#waiting > 0 || this.#hasBacklog ? writeOf(this.#engine.state) : null;
    if (write !== null) throw new Throttled(write);
  }

  /**
   * Waits until a throttled decision may run again. That run must skip `guard`.
   * @param isLongWork see `ExecuteOptions`
   * @returns a function that ends the decision's last turn. Call it after the run, so that the next turn sees the
   * decision's changes
   * @throws the errors of `#checkMayWait`
   */
  admit(write: Write, isLongWork: boolean): Promise<() => void> {
    const { env } = this.#engine;
    const deadline = env.monotonic() + (isLongWork ? Number.POSITIVE_INFINITY : LONGEST_WAIT_MS);
    const admitted = Promise.withResolvers<() => void>();
    const sizeClass = this.#sizeClasses[Math.clz32(write.bytes)]!;
    let bytesLeft = write.bytes;
    const takeTurn = async (): Promise<void> => {
      if (this.#hasBacklog) this.#checkMayWait(write, deadline);
      this.#creditBytes -= Math.min(bytesLeft, turnBytes());
      const needsPause = this.#creditBytes < 0;
      if (needsPause) this.#creditBytes += turnBytes();
      await (this.#hasBacklog && needsPause ? pause(env, TURN_MS) : env.yieldToEventLoop?.());
      bytesLeft -= turnBytes();
      if (bytesLeft <= 0) await new Promise<void>((endTurn) => admitted.resolve(endTurn));
    };
    const takeTurnsWhile = async (hasBacklog: boolean): Promise<void> => {
      while (bytesLeft > 0 && this.#hasBacklog === hasBacklog) await this.#turns.run(write.topic, takeTurn);
    };
    const takeTurns = async (): Promise<void> => {
      while (bytesLeft > 0) {
        if (this.#hasBacklog) await takeTurnsWhile(true);
        else await sizeClass.run(write.topic, () => takeTurnsWhile(false));
      }
    };
    this.#waiting++;
    void this.#topics
      .run(write.topic, takeTurns)
      .catch(admitted.reject)
      .finally(() => this.#waiting--);
    return admitted.promise;
  }

  /**
   * Checks that a decision may keep waiting during a backlog.
   * @throws StoreUnavailableError in a long outage of the store
   * @throws QueueError `shutting-down` if the server is stopping and the decision needs more than one turn, because a
   * shutdown has little time for the backlog
   * @throws QueueError `busy` after the deadline
   */
  #checkMayWait({ bytes }: Write, deadline: number): void {
    const { commits, env, scheduler } = this.#engine;
    commits.assertNotStalled();
    if (scheduler.waiters.isStopped && bytes > turnBytes()) throw new QueueError('shutting-down');
    if (env.monotonic() > deadline) throw new QueueError('busy', TOO_FAST);
  }
}

/** Returns the topic and the size of the running decision. Null: the throttle never delays such a decision. */
function writeOf(state: State): Write | null {
  const { changedRows } = state;
  const task = changedRows.find(({ table }) => table === 'task' || table === 'delayed');
  const change = task ?? changedRows.find(({ table }) => OTHER_TABLES.has(table));
  if (change === undefined) return null;
  const bytes = Math.max(decisionBytes(state), newContentBytes(changedRows));
  if (bytes <= turnBytes() && !changedRows.some(task === undefined ? isInsert : addsData)) return null;
  const row = (change.after ?? change.before)!;
  const topic = 'topic' in row ? row.topic : state.firstTopic;
  // A decision that changes no task gets a separate queue (the name ends with a newline). So a call that pauses a topic
  // does not wait behind the topic's enqueues.
  return { topic: task === undefined ? `${topic}\n` : topic, bytes };
}

const isInsert = ({ before }: Change): boolean => before === null;
