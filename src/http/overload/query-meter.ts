/**
 * The query meter measures how long a query blocks the event loop, across all its waits (Q10). Timing a whole turn of
 * the loop would mix up API keys, because one commit resumes the calls of many keys. So V8's promise hooks tag each
 * promise that a query creates, and time its callbacks. The hooks slow down all promises, so they are installed only
 * while a metered query runs.
 */
import { promiseHooks } from 'node:v8';
import { runQueueMs } from './run-queue.ts';

/** The work of one call between two waits for I/O. Times are values of `performance.now`. */
export interface Burst {
  readonly begunAt: number;
  readonly endedAt: number;
  /** The elapsed time of the call's own callbacks. On Linux, it excludes time in which other processes ran. */
  readonly elapsedMs: number;
  /** The processor time between the start and the end. It includes other calls and threads. */
  readonly cpuMs: number;
}

export interface Payer {
  charge(burst: Burst): void;
  /** @throws QueueError `busy` if the query must end */
  checkTime(): void;
}

interface Meter {
  readonly payer: Payer;
  /**
   * Whether the query has ended. A background loop that the query started inherits this meter, but its work is not
   * charged after that.
   */
  isOver: boolean;
  /** How long the query's callbacks have run since its last wait for I/O. Null: the query is waiting. */
  elapsedMs: number | null;
}

const METER = Symbol('meter');
type Tagged = Promise<unknown> & { [METER]?: Meter };

let current: Meter | null = null;
let enteredAt = 0;
let running = 0;
let removeHooks = (): void => {};

/**
 * Starts timing the work of a call between two waits for I/O.
 * @returns a function that ends the timing. Its argument `elapsedMs` is how long the call's own code ran (default: the
 * whole time since the start)
 */
export function startBurst(): (elapsedMs?: number) => Burst {
  const [queuedBefore, begunAt, cpuBefore] = [runQueueMs(), performance.now(), process.cpuUsage()];
  return (elapsedMs) => {
    const [endedAt, { user, system }] = [performance.now(), process.cpuUsage(cpuBefore)];
    const ownMs = Math.max(0, (elapsedMs ?? endedAt - begunAt) - (runQueueMs() - queuedBefore));
    return { begunAt, endedAt, elapsedMs: ownMs, cpuMs: (user + system) / 1000 };
  };
}

/** The object that is charged for the query whose code runs now. Undefined: no metered query is running its code. */
export const currentPayer = (): Payer | undefined => current?.payer;

/** Runs a query, and charges `payer` for the work after each `await`. The synchronous start is not charged. */
export async function metered<T>(payer: Payer, query: () => Promise<T>): Promise<T> {
  const meter: Meter = { payer, isOver: false, elapsedMs: null };
  if (running++ === 0) removeHooks = promiseHooks.createHook({ init, before, after }) as () => void;
  try {
    return await runAs(meter, query);
  } finally {
    meter.isOver = true;
    if (--running === 0) removeHooks();
  }
}

function runAs<T>(meter: Meter, start: () => T): T {
  const outer = current;
  current = meter;
  try {
    return start();
  } finally {
    current = outer;
  }
}

function init(promise: Tagged): void {
  if (current !== null) promise[METER] = current;
}

function before({ [METER]: meter }: Tagged): void {
  if (meter === undefined || meter.isOver) return;
  if (meter.elapsedMs === null) {
    const endBurst = startBurst();
    meter.elapsedMs = 0;
    process.nextTick(() => {
      const burst = endBurst(meter.elapsedMs!);
      meter.elapsedMs = null;
      meter.payer.charge(burst);
    });
  }
  [current, enteredAt] = [meter, performance.now()];
}

function after(): void {
  if (current !== null) current.elapsedMs! += performance.now() - enteredAt;
  current = null;
}
