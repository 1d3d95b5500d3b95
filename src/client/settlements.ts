import type { TaskChange as EncodedChange, SettleItem, SettleRequest } from '../api/queue.ts';
import { SETTLE_RETRY_MS } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import type { Backend } from './backend.ts';
import type { ClientContext } from './client-context.ts';
import type { Connection } from './connection.ts';
import { copyContent } from './content.ts';
import { isTransient } from './errors.ts';
import type { ActiveLease, ExtenderOptions } from './lease-extender.ts';
import type { Nack } from './nack.ts';
import { SettlementBatcher } from './settlement-batcher.ts';
import { CALL_BYTES } from './standby.ts';
import type { TaskChange } from './task.ts';

type Items = { readonly [K in keyof SettleRequest]-?: NonNullable<SettleRequest[K]>[number] };
type Kind = keyof Items;
/** One item of a settle request, tagged with its kind. */
type Entry = { readonly [K in Kind]: { readonly kind: K; readonly item: Items[K] } }[Kind];

/** An upper bound for the encoded size of a settlement, not counting its result, payload, progress or error. */
const bytesOf = (leaseId: string): number => Buffer.byteLength(leaseId) + 125;

/** Sends the settlements of a subscriber in batches. Retries are safe, because settlements are idempotent. */
export class Settlements {
  readonly #backend: Backend;
  readonly #connection: Connection;
  readonly #closing: AbortSignal;
  readonly #retryMs: number;
  readonly #extendForMs: number;
  readonly #onBackgroundRetry: (retry: Promise<unknown>) => void;
  readonly #settlements = new SettlementBatcher<Entry, SettleItem>((entries) => this.#send(entries));
  readonly #extensions = new SettlementBatcher<Items['extend'], SettleItem>((extend) => this.#extend(extend));

  constructor(
    { backend, connection, retryMs }: ClientContext,
    closing: AbortSignal,
    { leaseMs, leadMs }: Pick<ExtenderOptions, 'leaseMs' | 'leadMs'>,
    onBackgroundRetry: (retry: Promise<unknown>) => void,
  ) {
    this.#onBackgroundRetry = onBackgroundRetry;
    this.#backend = backend;
    this.#connection = connection;
    this.#closing = closing;
    // Settlements are retried for at least the lease time, because even a late one prevents finished work from running
    // again. Extensions are retried only for `leadMs`, because the lease has expired by then.
    this.#retryMs = Math.max(retryMs, leaseMs);
    this.#extendForMs = leadMs;
  }

  /** Applies backpressure. Returns a promise to await if too many bytes of settlements are unsent, otherwise null. */
  readonly untilRoom = (): Promise<void> | null => this.#settlements.untilRoom();

  /** Completes a task. @throws QueueError `invalid-input` if the result is neither a JSON value nor bytes */
  ack(lease: ActiveLease, result: unknown, ranMs: number): Promise<SettleItem> {
    const { leaseId } = lease;
    if (result === undefined) return this.#add(lease, { kind: 'ack', item: { leaseId, ranMs } }, 0);
    const { value, length } = copyContent(result, '/result');
    return this.#add(lease, { kind: 'ack', item: { leaseId, result: value, ranMs } }, length);
  }

  /** Fails an attempt. @throws QueueError `invalid-input` if the payload is neither a JSON value nor bytes */
  nack(lease: ActiveLease, nack: Nack, asked: TaskChange = {}): Promise<SettleItem> {
    const [change, length] = copyChange(asked);
    const item = { leaseId: lease.leaseId, ...nack, ...change };
    const failureBytes = Buffer.byteLength(JSON.stringify([nack.reason, nack.error]));
    return this.#add(lease, { kind: 'nack', item }, failureBytes + length);
  }

  /**
   * Returns a task to the queue.
   * @throws QueueError `invalid-input` if the payload is neither a JSON value nor bytes
   */
  release(lease: ActiveLease, delayMs: number, asked: TaskChange): Promise<SettleItem> {
    const [change, length] = copyChange(asked);
    const item = { leaseId: lease.leaseId, ...(delayMs !== 0 && { delayMs }), ...change };
    return this.#add(lease, { kind: 'release', item }, length);
  }

  /** Saves a task's progress. @throws QueueError `invalid-input` if the position is neither a JSON value nor bytes */
  progress(leaseId: string, position: unknown): Promise<SettleItem> {
    const { value, length } = copyContent(position, '/position');
    return this.#settlements.add({ kind: 'progress', item: { leaseId, position: value } }, bytesOf(leaseId) + length);
  }

  extend(leaseId: string, leaseMs: number): Promise<SettleItem> {
    return this.#extensions.add({ leaseId, leaseMs }, bytesOf(leaseId));
  }

  /**
   * Sends an ack, a nack or a release. If an outage outlasts the retries, the caller gets the error, and the retries go
   * on in the background. Leases can survive an outage, so a late settlement may still save the task an attempt.
   * @param contentBytes the size of the item's result, payload and error
   */
  #add(lease: ActiveLease, entry: Entry, contentBytes: number): Promise<SettleItem> {
    const bytes = bytesOf(lease.leaseId) + contentBytes;
    if (bytes <= CALL_BYTES.settlement) lease.backUp({ [entry.kind]: [entry.item] });
    const send = () => this.#settlements.add(entry, bytes);
    const answer = send();
    answer.catch((error: unknown) => {
      if (isTransient(error))
        this.#onBackgroundRetry(this.#connection.call(send, { forMs: SETTLE_RETRY_MS, signal: this.#closing }));
    });
    return answer;
  }

  async #extend(extend: readonly Items['extend'][]): Promise<readonly SettleItem[]> {
    const answer = await this.#connection.call(() => this.#backend.settle({ extend }), {
      forMs: this.#extendForMs,
      signal: this.#closing,
    });
    return answer.extend;
  }

  /**
   * Sends a batch. Entries that fail because of the store are retried outside the batcher. The store may be down for
   * only some topics, and their retries must not occupy the batcher's few concurrent calls.
   */
  async #send(entries: readonly Entry[]): Promise<readonly (SettleItem | Promise<SettleItem>)[]> {
    const isRepeatable = (error: unknown): boolean => !isOfStore(error);
    const answers = await this.#connection
      .call(() => this.#settle(entries), { forMs: this.#retryMs, signal: this.#closing, isRepeatable })
      .catch((error: unknown) => (isOfStore(error) ? [] : Promise.reject(error)));
    const failed = entries.filter((_, at) => answers[at] === undefined || isUnavailable(answers[at]));
    if (failed.length === 0) return answers;
    const retried = this.#retry(failed);
    const later = new Map(failed.map((entry, at) => [entry, retried.then((items) => items[at]!)]));
    return entries.map((entry, at) => later.get(entry) ?? answers[at]!);
  }

  /**
   * Resends `entries` until none gets `store-unavailable`, for up to `#retryMs`. It sends them all in one call, so that
   * they stay in order.
   */
  #retry(entries: readonly Entry[]): Promise<readonly SettleItem[]> {
    const send = async () => allAvailable(await this.#settle(entries));
    return this.#connection.call(send, { forMs: this.#retryMs, signal: this.#closing });
  }

  async #settle(entries: readonly Entry[]): Promise<readonly SettleItem[]> {
    const request: { readonly [K in Kind]: Items[K][] } = { ack: [], nack: [], extend: [], progress: [], release: [] };
    const places = entries.map((entry) => [entry.kind, put(request, entry)] as const);
    const answer = await this.#backend.settle(request);
    return places.map(([kind, at]) => answer[kind][at]!);
  }
}

const isUnavailable = (item: SettleItem): boolean => !item.ok && item.code === 'store-unavailable';

/** Returns `answers` unchanged. @throws QueueError `store-unavailable` if any answer has that code, to cause a retry */
export function allAvailable(answers: readonly SettleItem[]): readonly SettleItem[] {
  if (answers.some(isUnavailable)) throw new QueueError('store-unavailable');
  return answers;
}

const isOfStore = (error: unknown): boolean =>
  isTransient(error) && ['store-unavailable', 'outcome-unknown'].includes((error as QueueError).code);

/** Adds an item to the request's list for its kind. @returns its index in that list */
function put<K extends Kind>(
  request: { readonly [L in Kind]: Items[L][] },
  { kind, item }: { readonly kind: K; readonly item: Items[K] },
): number {
  return request[kind].push(item) - 1;
}

const CHANGE: ReadonlySet<string> = new Set<keyof TaskChange>(['priority', 'payload']);

/** Copies a new priority and payload. Returns the copy, and the encoded length of the payload. */
function copyChange(asked: TaskChange): readonly [EncodedChange, number] {
  checkFields(asked, '', 'a change of a task', CHANGE, '{"priority": 9}');
  const { priority, payload } = asked;
  const change = priority === undefined ? {} : { priority };
  if (payload === undefined) return [change, 0];
  const { value, length } = copyContent(payload, '/payload');
  return [{ ...change, payload: value }, length];
}
