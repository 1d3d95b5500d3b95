/**
 * The time-outs of a pipeline. They wrap the ports, so they also cover a queue, a reader or a database that the user
 * has written. A call that has timed out may still take effect. That is safe, because the pipeline handles it like any
 * call whose answer was lost.
 */
import { setMaxListeners } from 'node:events';
import { abortedBy } from '../client/abort.ts';
import { whenOver } from '../core/runtime.ts';
import type { Context, IngestEnvironment } from './pipeline-context.ts';
import type { QueuePort, SinkPort } from './ports.ts';

/** How long `QueuePort.receive` may wait for messages. */
const POLL_MS = 20_000;
/** The minimum time-out of `prepare`, `prune` and `list`, which can be slow even if commits are fast. */
const SLOW_CALL_MS = 60_000;
/** How long a stopping job waits for the database and for the queue. Both timers start at the stop. */
const DRAIN_MS = { database: 10_000, queue: 15_000 } as const;

/** Runs a call. @throws if it takes longer than `ms`, or if `givingUp` is aborted first */
export function bounded<A>(
  environment: IngestEnvironment,
  what: string,
  ms: number,
  givingUp: AbortSignal,
  call: () => A | Promise<A>,
): Promise<A> {
  return new Promise<A>((resolve, reject) => {
    const fail = (): void => {
      const when = givingUp.aborted ? 'before the pipeline had to stop' : `within ${ms} ms`;
      reject(new Error(`${what} did not answer ${when}`));
    };
    if (givingUp.aborted) return fail();
    const cleanUp = whenOver(environment, ms, givingUp, () => {
      cleanUp();
      fail();
    });
    (async () => call())().finally(cleanUp).then(resolve, reject);
  });
}

/** Wraps the queue and the database of one job. Each call gets a time-out, and also fails if a drain takes too long. */
export class TimedPorts<R, T> {
  readonly context: Context<R, T>;
  readonly #database = new AbortController();
  readonly #queue = new AbortController();
  #timers: readonly (() => void)[] = [];

  constructor(context: Context<R, T>) {
    setMaxListeners(0, this.#database.signal, this.#queue.signal);
    const { environment, callTimeoutMs, preprocess, identify } = context;
    const call = <A>(what: string, work: () => A | Promise<A>): Promise<A> =>
      bounded(environment, what, callTimeoutMs, this.givingUp, work);
    this.context = {
      ...context,
      sink: timedSink(context, this.givingUp),
      queue: timedQueue(context, this.#queue.signal),
      preprocess: (message) => {
        const contents = preprocess(message);
        return 'then' in Object(contents) ? call('the function of `messages`', () => contents) : contents;
      },
      identify:
        identify &&
        ((input, stopping) => {
          const { controller, unlink } = abortedBy(stopping);
          return call(input.name, () => identify(input, controller.signal)).finally(() => {
            unlink();
            controller.abort();
          });
        }),
    };
  }

  /** Aborted when a stopping job gives up on the database. */
  get givingUp(): AbortSignal {
    return this.#database.signal;
  }

  /** Starts the timers after which a stopping job gives up on the database and on the queue (`DRAIN_MS`). */
  startDraining(): void {
    if (this.#timers.length > 0) return;
    const { timer } = this.context.environment;
    this.#timers = [
      timer(DRAIN_MS.database, () => this.#database.abort()),
      timer(DRAIN_MS.queue, () => this.#queue.abort()),
    ];
  }

  close(): void {
    for (const cancel of this.#timers) cancel();
  }
}

function timedSink<R, T>({ sink, environment, callTimeoutMs }: Context<R, T>, givingUp: AbortSignal): SinkPort<T> {
  const slowMs = Math.max(callTimeoutMs, SLOW_CALL_MS);
  const call = <A>(ms: number, work: () => Promise<A>): Promise<A> =>
    bounded(environment, 'the database', ms, givingUp, work);
  return {
    prepare: (...args) => call(slowMs, () => sink.prepare(...args)),
    open: (...args) => call(callTimeoutMs, () => sink.open(...args)),
    commit: (...args) => call(callTimeoutMs, () => sink.commit(...args)),
    prune: (...args) => call(slowMs, () => sink.prune(...args)),
    list: (...args) => call(slowMs, () => sink.list(...args)),
    partlyStored: (...args) => call(callTimeoutMs, () => sink.partlyStored(...args)),
  };
}

function timedQueue<R, T>({ queue, environment, callTimeoutMs }: Context<R, T>, givingUp: AbortSignal): QueuePort {
  const call = <A>(work: () => Promise<A>, ms = callTimeoutMs): Promise<A> =>
    bounded(environment, 'the queue', ms, givingUp, work);
  return {
    async receive(max, deadlineMs, stopping) {
      const { controller, unlink } = abortedBy(stopping);
      const receiving = queue.receive(max, deadlineMs, controller.signal);
      try {
        return await call(() => receiving, POLL_MS + callTimeoutMs);
      } catch (error) {
        controller.abort();
        // Releases messages that arrive after the time-out. If that fails, the queue redelivers them after their
        // deadline.
        receiving
          .then((late) => late.map(({ receipt }) => receipt))
          .then((receipts) => queue.release(receipts, 0))
          .catch(() => {});
        throw error;
      } finally {
        unlink();
      }
    },
    modifyDeadlines: (...args) => call(() => queue.modifyDeadlines(...args)),
    acknowledge: (...args) => call(() => queue.acknowledge(...args)),
    release: (...args) => call(() => queue.release(...args)),
    ...(queue.close && {
      close: () => {
        // Starts `queue.close` before `call`. After the drain deadline, `call` runs nothing, so the connections would
        // stay open.
        const closing = queue.close!();
        closing.catch(() => {});
        return call(() => closing);
      },
    }),
  };
}
