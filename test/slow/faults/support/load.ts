/**
 * A load client: a process that enqueues, leases and acks tasks over plain HTTP. Its argument is `LoadOptions` as JSON.
 *
 * It prints each `Event` as a line before it continues, so a kill leaves only the current calls unknown. SIGUSR1 stops
 * its producers, and SIGTERM stops its workers too. A failed call is reported, and retried at the next server.
 */
import { setTimeout as wait } from 'node:timers/promises';
import type { Call, Event } from './history.ts';

export interface LoadOptions {
  /** The client's name. It appears in its payloads and leases. */
  readonly name: string;
  /** The prefix of all topic names. */
  readonly prefix: string;
  /** How many topics the tasks are spread over. */
  readonly topics: number;
  /** 0 disables the producers. */
  readonly tasksPerSecond: number;
  /** The number of tasks in one enqueue call. */
  readonly batch: number;
  /** The number of concurrent loops that lease and ack. */
  readonly workers: number;
  readonly leaseMs: number;
  /** The time between a lease and its ack. */
  readonly workMs: number;
  /** Bytes that are added to each payload. */
  readonly padBytes: number;
  /** Makes every second enqueue use an Idempotency-Key instead of message ids. */
  readonly keys: boolean;
  readonly urls: readonly string[];
}

const PRODUCERS = 4;
const LEASE_MAX = 20;
const WAIT_MS = 1_000;
/** Calls need a time-out, because a paused server accepts connections but never answers. */
const CALL_MS = 15_000;
/** The delay before a retry if the server sent no Retry-After. */
const PAUSE_MS = 250;
/** High enough that killed workers never turn a task into a dead letter. */
const MAX_ATTEMPTS = 1_000;
/** Error codes that leave the outcome of a call unknown. */
const UNKNOWN_OUTCOME: readonly string[] = ['outcome-unknown', 'unreachable', 'internal'];

const options = JSON.parse(process.argv[2]!) as LoadOptions;
const { name, urls } = options;
const pad = 'x'.repeat(options.padBytes);
let isProducing = options.tasksPerSecond > 0;
let isRunning = true;
let turn = 0;
let batches = 0;

const report = (event: Event): boolean => process.stdout.write(`${JSON.stringify(event)}\n`);

class Refusal extends Error {
  readonly code: string;
  readonly isRetried: boolean;
  readonly pauseMs: number;

  constructor(code: string, isRetried: boolean, pauseMs = PAUSE_MS) {
    super(code);
    this.code = code;
    this.isRetried = isRetried;
    this.pauseMs = pauseMs;
  }
}

async function post(url: string, path: string, body: unknown, headers: object = {}): Promise<unknown> {
  let response: Response;
  let text: string;
  try {
    response = await fetch(url + path, {
      method: 'POST',
      headers: { 'content-type': 'application/json', ...headers },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(CALL_MS),
    });
    text = await response.text();
  } catch {
    throw new Refusal('unreachable', true);
  }
  if (response.ok) return JSON.parse(text);
  const retryAfter = response.headers.get('retry-after');
  // A server answers 408 if it was paused while it read the request.
  const isRetried = [408, 503].includes(response.status) && retryAfter !== null;
  throw new Refusal(codeIn(text) ?? String(response.status), isRetried, Number(retryAfter) * 1_000 || PAUSE_MS);
}

function codeIn(problem: string): string | null {
  try {
    return (JSON.parse(problem) as { code?: string }).code ?? null;
  } catch {
    return null;
  }
}

/** Retries a call on the servers round robin. Returns null if the client is stopped first. */
async function withRetries<T>(
  call: Call,
  act: (url: string) => Promise<T>,
): Promise<{ readonly value: T; readonly doubts: number } | null> {
  for (let doubts = 0; isRunning;) {
    try {
      return { value: await act(urls[turn++ % urls.length]!), doubts };
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      const { code, isRetried, pauseMs } = error;
      report({ kind: 'refused', call, code, isRetried });
      if (UNKNOWN_OUTCOME.includes(code)) doubts++;
      await wait(pauseMs);
    }
  }
  return null;
}

interface Batch {
  readonly topic: string;
  readonly ids: readonly string[];
  readonly tasks: readonly object[];
  readonly headers: object;
}

function nextBatch(): Batch {
  const index = batches++;
  const topic = `${options.prefix}${index % options.topics}`;
  const ids = Array.from({ length: options.batch }, (_, i) => `${topic}#${name}/${index}/${i}`);
  const isKeyed = options.keys && index % 2 === 1;
  const tasks = ids.map((id, i) => ({
    payload: id + pad,
    priority: (index + i) % 10,
    maxAttempts: MAX_ATTEMPTS,
    ...(isKeyed ? {} : { messageId: id }),
  }));
  return { topic, ids, tasks, headers: isKeyed ? { 'idempotency-key': `${name}/${index}` } : {} };
}

interface EnqueueAnswer {
  readonly tasks: readonly { readonly id: string | null; readonly deduplicated: boolean; readonly code?: string }[];
}

async function produce(): Promise<void> {
  const everyMs = (1_000 * options.batch * PRODUCERS) / options.tasksPerSecond;
  while (isProducing) {
    const began = performance.now();
    const { topic, ids, tasks, headers } = nextBatch();
    report({ kind: 'sent', ids });
    const path = `/v1/topics/${topic}/tasks`;
    const done = await withRetries('enqueue', (url) => post(url, path, { tasks }, headers) as Promise<EnqueueAnswer>);
    if (done === null) return;
    reportEnqueue(ids, done.value, done.doubts);
    await wait(Math.max(0, everyMs - (performance.now() - began)));
  }
}

/** Reports the result of an enqueue. All tasks are valid, so the refusal of a single task is a violation. */
function reportEnqueue(ids: readonly string[], { tasks }: EnqueueAnswer, doubts: number): void {
  for (const { id, code = 'no id' } of tasks) {
    if (id === null) report({ kind: 'refused', call: 'enqueue', code, isRetried: false });
  }
  const taken = ids.flatMap((id, at) => (tasks[at]!.id === null ? [] : [{ id, task: tasks[at]! }]));
  report({
    kind: 'acknowledged',
    ids: taken.map(({ id }) => id),
    taskIds: taken.map(({ task }) => task.id!),
    doubts,
    known: taken.filter(({ task }) => task.deduplicated).length,
  });
}

interface Leased {
  readonly id: string;
  readonly leaseId: string;
}

async function work(): Promise<void> {
  const request = {
    topics: [`${options.prefix}*`],
    max: LEASE_MAX,
    waitMs: WAIT_MS,
    leaseMs: options.leaseMs,
    worker: name,
  };
  while (isRunning) {
    const leased = await withRetries('lease', (url) => post(url, '/v1/leases', request));
    const { tasks } = (leased?.value ?? { tasks: [] }) as {
      readonly tasks: readonly { readonly payload: string; readonly leaseId: string; readonly attempt: number }[];
    };
    const all = tasks.map(({ payload, leaseId, attempt }): Leased => {
      const id = payload.slice(0, payload.length - options.padBytes);
      report({ kind: 'delivered', id, lease: leaseId, attempt, by: name });
      return { id, leaseId };
    });
    if (options.workMs > 0) await wait(options.workMs);
    if (all.length > 0) await settle(all);
  }
}

async function settle(all: readonly Leased[]): Promise<void> {
  for (const { id, leaseId } of all) report({ kind: 'settling', id, lease: leaseId });
  const ack = all.map(({ leaseId }) => ({ leaseId }));
  const done = await withRetries('settle', (url) => post(url, '/v1/leases/settle', { ack }));
  const answers = (done?.value as { readonly ack: readonly { readonly ok: boolean }[] } | undefined)?.ack ?? [];
  for (const [at, { ok }] of answers.entries()) {
    report({ kind: 'settled', id: all[at]!.id, lease: all[at]!.leaseId, ok });
  }
}

process.on('SIGUSR1', () => {
  isProducing = false;
});
process.on('SIGTERM', () => {
  isProducing = isRunning = false;
});
const producing = isProducing ? Promise.all(Array.from({ length: PRODUCERS }, produce)) : Promise.resolve();
const working = Array.from({ length: options.workers }, work);
await producing;
if (isRunning || options.tasksPerSecond > 0) report({ kind: 'finished' });
await Promise.all(working);
