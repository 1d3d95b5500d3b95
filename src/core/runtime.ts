/** A runtime gives code its timers, its clocks and its randomness. The simulator passes in its own. */
export interface Runtime {
  /**
   * Milliseconds since an arbitrary moment. Clock corrections do not affect it. It stands still while the machine is
   * suspended.
   */
  monotonic(): number;
  /**
   * The machine's clock, in milliseconds since 1970. It may be wrong or jump, but it counts the time of a suspension.
   */
  wall(): number;
  /** A number from 0 up to 1, for jitter. */
  random(): number;
  /** Returns a random name that no other call returns. It has no slash. */
  token(): string;
  /** Calls back after `ms` milliseconds. The returned function cancels the timer. */
  timer(ms: number, call: () => void): () => void;
  /** Calls back in the next turn of the event loop. */
  soon(call: () => void): void;
}

/** A clock change above this counts as a jump. A server follows a jump only after later readings have confirmed it. */
export const JUMP_MS = 2_000;

export const pause = ({ timer }: Pick<Runtime, 'timer'>, ms: number): Promise<void> =>
  new Promise((resolve) => timer(ms, resolve));

export const nextTurn = ({ soon }: Pick<Runtime, 'soon'>): Promise<void> => new Promise((resolve) => soon(resolve));

/** Rejects with the error from `timedOut` if the work takes longer than `ms`. The work itself goes on. */
export function withTimeout<T>(
  { timer }: Pick<Runtime, 'timer'>,
  work: Promise<T>,
  ms: number,
  timedOut: (message: string) => Error,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const cancel = timer(ms, () => reject(timedOut(`no answer within ${ms} ms`)));
    work.then(resolve, reject).finally(cancel);
  });
}

/** Returns the result of `work`, or `late` if the work takes longer than `ms`. */
export async function within<T>({ timer }: Pick<Runtime, 'timer'>, ms: number, work: Promise<T>, late: T): Promise<T> {
  let cancel = (): void => {};
  const over = new Promise<T>((resolve) => {
    cancel = timer(ms, () => resolve(late));
  });
  return Promise.race([work, over]).finally(cancel);
}

/**
 * Calls back after `ms` milliseconds, or when the signal is aborted.
 * @param ms null: no time limit
 * @returns a function that cancels the callback
 */
export function whenOver(
  { timer }: Pick<Runtime, 'timer'>,
  ms: number | null,
  signal: AbortSignal | undefined,
  call: () => void,
): () => void {
  const cancel = ms === null ? null : timer(ms, call);
  if (signal?.aborted) call();
  signal?.addEventListener('abort', call, { once: true });
  return () => {
    cancel?.();
    signal?.removeEventListener('abort', call);
  };
}

/** `restAfter` stops yielding after this long, so that its caller makes progress on a busy server too. */
const LONGEST_REST_MS = 20;
const MOST_RESTED_TURNS = 100;

/**
 * Yields to the event loop once for each millisecond of `workMs`, so that short turns follow a long one. Node accepts
 * only one connection per turn. With only long turns, a health check could wait for seconds behind other connections.
 * @returns the milliseconds that other work took in these turns
 */
export async function restAfter(runtime: Pick<Runtime, 'soon' | 'monotonic'>, workMs: number): Promise<number> {
  const begunAt = runtime.monotonic();
  const restedMs = (): number => runtime.monotonic() - begunAt;
  for (let turn = 1; turn <= Math.min(workMs, MOST_RESTED_TURNS) && restedMs() < LONGEST_REST_MS; turn++)
    await nextTurn(runtime);
  return restedMs();
}
