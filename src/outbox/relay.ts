/**
 * The relay moves tasks from the outbox to the queue.
 *
 * It works in *passes*: a pass reads the oldest tasks, enqueues them, and then deletes their rows. If the relay dies
 * before the deletion, the next relay enqueues the tasks again, and the queue deduplicates them by their message ids.
 * The rows of a transaction become visible together, and relays process rows in order. So each topic gets the tasks of
 * a transaction in order, even after a crash.
 */

import { randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { EnqueueResult, TaskInput } from '../api/queue.ts';
import { AdaptiveLimit } from '../client/adaptive-limit.ts';
import type { Backend } from '../client/backend.ts';
import type { Connection } from '../client/connection.ts';
import { isProxyRefusal } from '../client/errors.ts';
import { ENQUEUE_TASKS } from '../core/bounds.ts';
import { QueueError, textOfError } from '../core/errors.ts';
import { halvesOf } from '../core/halves.ts';
import type { OutboxDatabase, Waiting } from './database.ts';
import { readTask } from './task.ts';

/** The maximum number of tasks that the relay reads from the outbox at once. */
const PASS_TASKS = 1_000;
/** The maximum size of one enqueue call: half of a server's default body limit. */
const CALL_BYTES = 4 * 1024 * 1024;
const CALLS_AT_ONCE = 8;
/** The polling interval. Reading an empty table costs the database about 50 µs. */
const POLL_MS = 25;
/** The duration of the leader's lease. If the leading relay dies, another relay takes over after this time. */
const LEAD_MS = 5_000;
/** The pause before the relay retries: after an error, a lost leader election, or a topic's refusal of tasks. */
const RETRY_MS = 1_000;
/** The size limit of `Relay.#blocked`. Above it, the relay clears that set and tries all topics again. */
const MAX_BLOCKED = 100_000;
/**
 * An idle relay pauses this many times as long as its last read took, but at most `RETRY_MS`. This limits the load on
 * the database when reads are slow, as they are when they must skip many rejected or blocked rows.
 */
const REST_FACTOR = 4;

/** Error codes that reject a task for good. After any other error, the task waits for a retry. */
const PERMANENT_CODES: ReadonlySet<string> = new Set([
  'invalid-input',
  'topic-invalid',
  'payload-too-large',
  'body-too-large',
]);
/**
 * Whether a refusal rejects its task for good. An HTTP 400 from a proxy does not, because a misconfigured proxy can
 * refuse all tasks.
 */
const isPermanent = (refusal: Extract<EnqueueResult, { id: null }>): boolean =>
  PERMANENT_CODES.has(refusal.code) && !(refusal.code === 'invalid-input' && isProxyRefusal(refusal));
/** Error codes after which a smaller call may succeed, because one task or the call's size may be the cause. */
const SPLITTABLE_CODES: ReadonlySet<string> = new Set(['invalid-input', 'payload-too-large', 'body-too-large']);
/**
 * Transient error codes that may affect only some topics. The relay does not retry such a call at once, but skips its
 * topic for a while. Retries would delay all topics, because the next read of the outbox waits for all calls.
 */
const UNAVAILABLE_CODES: ReadonlySet<string> = new Set(['store-unavailable', 'not-owner', 'outcome-unknown']);
const isRepeatable = (error: unknown): boolean => !(error instanceof QueueError && UNAVAILABLE_CODES.has(error.code));

const NEVER = new AbortController().signal;
setMaxListeners(0, NEVER);

type RelayDatabase = Pick<OutboxDatabase<unknown>, 'lead' | 'waiting' | 'remove' | 'markRejected'>;

interface Item {
  readonly row: Waiting;
  readonly task: TaskInput;
}

export class Relay {
  readonly #database: RelayDatabase;
  readonly #backend: Backend;
  readonly #connection: Connection;
  readonly #signal: AbortSignal;
  readonly #report: (error: unknown) => void;
  readonly #name = randomUUID();
  readonly #passTasks = new AdaptiveLimit(PASS_TASKS);
  /** Topics that refuse tasks for now, for example because they are full. The relay skips them until `#unblockAt`. */
  readonly #blocked = new Set<string>();
  /** The error codes that `#report` has got since `#blocked` was last cleared. The relay does not report them again. */
  readonly #reportedCodes = new Set<string>();
  #unblockAt = Number.POSITIVE_INFINITY;
  #leadsUntil = 0;

  constructor(
    database: RelayDatabase,
    backend: Backend,
    connection: Connection,
    signal: AbortSignal,
    report: (error: unknown) => void,
  ) {
    this.#database = database;
    this.#backend = backend;
    this.#connection = connection;
    this.#signal = signal;
    this.#report = report;
  }

  /** Relays tasks until the signal is aborted. Resolves after the calls in flight have ended. */
  async run(): Promise<void> {
    while (!this.#signal.aborted) {
      try {
        if (!(await this.#leads())) await this.#pause(RETRY_MS);
        else await this.#pass();
      } catch (error) {
        if (this.#signal.aborted) break;
        this.#report(error);
        await this.#pause(RETRY_MS);
      }
    }
    // Gives up the leadership, so that another relay can take over at once.
    if (this.#leadsUntil > 0) await this.#database.lead(this.#name, 0).catch(() => {});
  }

  async #leads(): Promise<boolean> {
    const now = performance.now();
    if (now < this.#leadsUntil - LEAD_MS / 2) return true;
    const leads = await this.#database.lead(this.#name, LEAD_MS);
    this.#leadsUntil = leads ? now + LEAD_MS : 0;
    return leads;
  }

  /** Relays the oldest tasks of the outbox once, or pauses if there are none. */
  async #pass(): Promise<void> {
    const startedAt = performance.now();
    if (startedAt >= this.#unblockAt || this.#blocked.size > MAX_BLOCKED) {
      this.#blocked.clear();
      this.#reportedCodes.clear();
      this.#unblockAt = Number.POSITIVE_INFINITY;
    }
    const skipped = [...this.#blocked];
    const rows = await this.#database.waiting(this.#passTasks.value, skipped);
    const readMs = performance.now() - startedAt;
    await this.#relay(rows);
    // Starts the timer that unblocks the skipped topics, but only if this batch has blocked no further topic. Otherwise
    // retries of thousands of full topics could fill every batch, and starve the other topics.
    if (skipped.length > 0 && this.#blocked.size === skipped.length) {
      this.#unblockAt = Math.min(this.#unblockAt, performance.now() + RETRY_MS);
    }
    if (rows.length === 0) await this.#pause(idleMs(readMs));
  }

  async #relay(rows: readonly Waiting[]): Promise<void> {
    const startedAt = performance.now();
    const queue = [...Map.groupBy(rows, ({ topic }) => topic).values()];
    const relayTopics = async (): Promise<void> => {
      for (let next = queue.pop(); next !== undefined; next = queue.pop()) await this.#relayTopic(next);
    };
    // `allSettled` waits for all calls even if one fails, so that none is running when the connection closes.
    const ended = await Promise.allSettled(Array.from({ length: CALLS_AT_ONCE }, relayTopics));
    const failure = ended.find((one) => one.status === 'rejected');
    if (failure === undefined) return this.#passTasks.succeeded(rows.length, performance.now() - startedAt);
    this.#passTasks.failed(rows.length);
    // A failure shrinks the next batch, but a batch of one task cannot shrink. So the relay skips that task's topic for
    // a while. Otherwise every later pass would read only this failing task.
    if (rows.length === 1) this.#blocked.add(rows[0]!.topic);
    throw failure.reason;
  }

  /** Enqueues the tasks of one topic, one call after another. So they keep their order. */
  async #relayTopic(rows: readonly Waiting[]): Promise<void> {
    const topic = rows[0]!.topic;
    for (const items of calls(await this.#read(rows))) if (!(await this.#send(topic, items))) return;
  }

  /**
   * Enqueues tasks and deletes their rows. Splits the batch in half if the queue refuses it but may accept less.
   * @returns false if the topic refuses tasks for now
   */
  async #send(topic: string, items: readonly Item[]): Promise<boolean> {
    const results = await this.#enqueue(topic, items);
    if (results === null) {
      const [first, second] = halvesOf(items);
      return (await this.#send(topic, first)) && this.#send(topic, second);
    }
    const gone = items.filter((_, index) => results[index]!.id !== null).map(({ row }) => row.id);
    if (gone.length > 0) await this.#database.remove(gone);
    for (const [index, result] of results.entries()) {
      if (result.id !== null) continue;
      const reason = `${result.code}: ${result.detail}`;
      if (!isPermanent(result)) {
        // Reports each error code once, but never `topic-full`: that is backpressure that the user has configured.
        if (result.code !== 'topic-full' && !this.#reportedCodes.has(result.code)) {
          this.#reportedCodes.add(result.code);
          this.#report(new Error(`the queue refuses tasks of the topic ${topic}: ${reason}`));
        }
        this.#blocked.add(topic);
        return false;
      }
      await this.#markRejected(items[index]!.row, reason);
    }
    return true;
  }

  async #read(rows: readonly Waiting[]): Promise<readonly Item[]> {
    const items: Item[] = [];
    for (const row of rows) {
      try {
        items.push({ row, task: readTask(row) });
      } catch (error) {
        await this.#markRejected(row, textOfError(error));
      }
    }
    return items;
  }

  /** Makes one enqueue call. Null: the queue refused the whole batch, but may accept it in smaller parts. */
  async #enqueue(topic: string, items: readonly Item[]): Promise<readonly EnqueueResult[] | null> {
    const tasks = items.map(({ task }) => task);
    // A stopping relay aborts the back-off, but waits for a running enqueue. If that enqueue succeeds, the relay must
    // still delete the outbox rows. Retries end after LEAD_MS, when another relay may have taken over.
    const retry = { forMs: LEAD_MS, signal: NEVER, backoffSignal: this.#signal, isRepeatable };
    try {
      return await this.#connection.call(() => this.#backend.enqueue(topic, tasks), retry);
    } catch (thrown) {
      // Treats a RangeError as an invalid task: JSON.stringify overflows the stack on very deeply nested payloads.
      const error = thrown instanceof RangeError ? new QueueError('invalid-input', textOfError(thrown)) : thrown;
      if (!(error instanceof QueueError)) throw error;
      if (items.length > 1 && SPLITTABLE_CODES.has(error.code)) return null;
      const { code, detail } = error;
      return tasks.map(() => ({ id: null, deduplicated: false, code, detail }));
    }
  }

  async #markRejected({ id, topic }: Waiting, reason: string): Promise<void> {
    await this.#database.markRejected(id, reason);
    this.#report(new Error(`the queue refuses a task of the topic ${topic}, which stays in ebbmark_outbox: ${reason}`));
  }

  async #pause(ms: number): Promise<void> {
    await sleep(ms, undefined, { signal: this.#signal }).catch(() => {});
  }
}

const idleMs = (readMs: number): number => Math.min(RETRY_MS, Math.max(POLL_MS, REST_FACTOR * readMs));

/** Divides tasks into calls that the server accepts. */
function* calls(items: readonly Item[]): Generator<readonly Item[]> {
  let call: Item[] = [];
  let bytes = 0;
  for (const item of items) {
    const size = Buffer.byteLength(item.row.task);
    if (call.length === ENQUEUE_TASKS || (call.length > 0 && bytes + size > CALL_BYTES)) {
      yield call;
      [call, bytes] = [[], 0];
    }
    call.push(item);
    bytes += size;
  }
  if (call.length > 0) yield call;
}
