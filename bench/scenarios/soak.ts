/**
 * Runs a steady load for any length of time: publishers wait for the results that workers return. The clients run in
 * this process, and the server in a child process that `--disturb` kills halfway through.
 */
import { setMaxListeners } from 'node:events';
import { setTimeout as wait } from 'node:timers/promises';
import type { HttpQueue } from '../../src/client/http-queue.ts';
import type { Client, Task } from '../../src/client/index.ts';
import type { BenchOptions } from '../options.ts';
import { Child } from '../processes/child.ts';
import type { ServerReport, ServerRequest } from '../processes/server.ts';
import { built } from '../support/build.ts';
import { countFailures, countTrouble } from '../support/count-errors.ts';
import { PAYLOAD } from '../support/payload.ts';
import { atMost, type Row, type ValueTarget, valueRow } from '../support/report.ts';
import { together } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';
import { ERRORS, WINDOW_COLUMNS, Windows } from '../support/windows.ts';

const TOPIC = 'soak';
const WARM_UP_MS = 2_000;
/** Leases are short, so that tasks return soon after the server is killed. */
const LEASE_MS = 2_000;
/** The same as the client's default. */
const REQUEST_TIMEOUT_MS = 10_000;
/**
 * The maximum number of round trips in flight with `--rate`. Further publishes wait, and the wait counts as latency.
 */
const MAX_IN_FLIGHT = 1_000;

const NONE: ValueTarget = atMost(0);

export async function soak(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const store = stores.fresh();
  let server = new Child<ServerRequest, ServerReport>('./server.ts');
  let isOver = false;
  const restart = async (port: number): Promise<void> => {
    await server.stop('SIGKILL');
    if (isOver) return;
    server = new Child('./server.ts');
    await server.ask({ kind: 'open', store, port });
  };
  try {
    const { origin } = await server.ask({ kind: 'open', store });
    return await soakOn(origin, () => restart(Number(new URL(origin).port)), options);
  } finally {
    isOver = true;
    await server.stop();
  }
}

/** @param restart kills the server, and restarts it on the same port */
async function soakOn(origin: string, restart: () => Promise<void>, options: BenchOptions): Promise<readonly Row[]> {
  const { seconds, windowSeconds, disturb, workers } = options.soak;
  const windows = new Windows(seconds / windowSeconds, windowSeconds * 1_000);
  const publishing = await connect(origin, windows);
  const working = await connect(origin, windows);
  const load = new Load(publishing.client, windows, options);
  const ended = new AbortController();
  const pause = (ms: number): Promise<void> => wait(ms, undefined, { signal: ended.signal });
  const killAndRestart = async (): Promise<void> => {
    await pause((seconds * 1_000) / 2);
    options.progress('soak: kill -9, and a new server');
    await restart();
  };
  const timetable = async (): Promise<void> => {
    options.progress('soak: warm-up');
    await pause(WARM_UP_MS);
    windows.begin(Date.now());
    if (options.output === 'csv') console.log(WINDOW_COLUMNS);
    await Promise.all([showWindows(windows, options, pause), ...(disturb ? [killAndRestart()] : [])]);
    load.stop();
    options.progress('soak: waiting for the last results');
  };
  try {
    const answering = working.client
      .subscriber(TOPIC, { leaseMs: LEASE_MS })
      .run(({ payload }: Task) => payload, { concurrency: workers });
    // The race with `answering` fails the run if the workers stop early. Otherwise the publishers would wait for
    // results for ever.
    await Promise.race([Promise.all([timetable(), load.run()]), answering.then(endedEarly)]);
    await publishing.client.drain();
    await working.client.drain();
    const { counts } = await working.queue.topic(TOPIC);
    const open = counts.ready + counts.delayed + counts.leased + counts.dead;
    options.progress(`soak: ${load.published} published, ${load.answered} answered, ${open} not settled`);
    return rowsOf(windows, seconds, { unanswered: load.published - load.answered, open });
  } finally {
    ended.abort();
    load.stop();
    publishing.close();
    working.close();
  }
}

function endedEarly(): never {
  throw new Error('the workers stopped unexpectedly');
}

async function showWindows(
  windows: Windows,
  options: BenchOptions,
  pause: (ms: number) => Promise<void>,
): Promise<void> {
  for (let index = 0; index < windows.count; index++) {
    options.progress(`soak: window ${index + 1}/${windows.count}`);
    // Waits in a loop, because a timer can fire up to a millisecond early.
    for (let left = windows.leftMs(index); left > 0; left = windows.leftMs(index)) await pause(left);
    const line = windows.close(index);
    if (options.output === 'csv') console.log(line);
  }
}

interface Connected {
  readonly client: Client;
  readonly queue: HttpQueue;
  close(): void;
}

async function connect(origin: string, windows: Windows): Promise<Connected> {
  const { Client } = await built<typeof import('../../src/client/index.ts')>('client/index.js');
  const { HttpQueue } = await built<typeof import('../../src/client/http-queue.ts')>('client/http-queue.js');
  const queue = new HttpQueue(origin, { requestTimeoutMs: REQUEST_TIMEOUT_MS });
  const options = { requestTimeoutMs: REQUEST_TIMEOUT_MS, onError: countTrouble(windows) };
  const client = new Client(countFailures(queue, windows), options);
  return {
    client,
    queue,
    close: () => {
      client.close();
      queue.close();
    },
  };
}

/** Publishes tasks and waits for their results, in a closed loop or at a fixed rate. */
class Load {
  readonly #publisher: ReturnType<Client['publisher']>;
  readonly #windows: Windows;
  readonly #publishers: number;
  readonly #next: () => number;
  readonly #over = new AbortController();
  published = 0;
  answered = 0;

  constructor(client: Client, windows: Windows, { soak: { rate, publishers } }: BenchOptions) {
    this.#publisher = client.publisher();
    this.#windows = windows;
    this.#publishers = rate === null ? publishers : MAX_IN_FLIGHT;
    setMaxListeners(this.#publishers, this.#over.signal);
    const start = performance.now();
    let index = 0;
    this.#next = rate === null ? () => performance.now() : () => start + (index++ * 1_000) / rate;
  }

  stop(): void {
    this.#over.abort();
  }

  /** Resolves after `stop()`, once all published tasks have their results. */
  async run(): Promise<void> {
    const { signal } = this.#over;
    await together(this.#publishers, async () => {
      while (!signal.aborted) {
        const due = this.#next();
        const early = due - performance.now();
        if (early > 0) await wait(early, undefined, { signal }).catch(() => {});
        if (!signal.aborted) await this.#roundTrip(due);
      }
    });
  }

  /** @param due the scheduled start, from which the latency counts */
  async #roundTrip(due: number): Promise<void> {
    try {
      const handle = await this.#publisher.publish(TOPIC, PAYLOAD);
      this.published++;
      await handle.result();
      this.answered++;
      this.#windows.roundTrip(performance.now() - due);
    } catch (error) {
      this.#windows.error(error);
    }
  }
}

function rowsOf(
  { total }: Windows,
  seconds: number,
  { unanswered, open }: { readonly unanswered: number; readonly open: number },
): readonly Row[] {
  const row = (metric: string, value: number, unit: string, target: ValueTarget | null = null): Row =>
    valueRow('soak', metric, value, unit, target);
  const { p50, p99 } = total.percentiles();
  return [
    row('publish to result, rate', total.roundTrips / seconds, 'round trips/s'),
    row('publish to result, p50', p50, 'ms'),
    row('publish to result, p99', p99, 'ms'),
    row('errors', total.callErrors, 'calls'),
    ...ERRORS.map((kind) => row(kind, total.errors(kind), 'calls')),
    row('published, and no result in the end', unanswered, 'tasks', NONE),
    row('not settled in the end', open, 'tasks', NONE),
  ];
}
