/**
 * A receipt records the results of a producer's last call in one shard. It makes retries safe without a row for each
 * task (Q6).
 *
 * A producer numbers its tasks, and has one call in flight at a time. The receipt is stored in the same commit and the
 * same shard as the tasks. So after a restart or a failover, the owner knows exactly which tasks it has enqueued. See
 * docs/adr/0015-receipts-of-producers.md.
 *
 *     number of a task                    what the owner does
 *     above the receipt's highest one     enqueues the task
 *     in the receipt, same checksum       repeats the result
 *     a gap of a merged receipt           enqueues the task (see `mergeReceipts`)
 *     any other                           refuses the call: a late copy of an older call, or a bug in the producer
 */
import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { refusal } from '../../api/enqueue-parts.ts';
import type { EnqueueResult, Producer } from '../../api/queue.ts';
import { ENQUEUE_TASKS, PRODUCER_ID_CHARACTERS, RECEIPT_MS } from '../../core/bounds.ts';
import { type ErrorCode, invalid, QueueError } from '../../core/errors.ts';
import { type Payload, parseStored } from '../../core/json.ts';
import { integer } from '../../core/numbers.ts';
import { StoreDamagedError } from '../../storage/store.ts';
import type { KeyOf, ProducerRow } from '../../storage/tables.ts';
import type { State } from '../state/state.ts';
import { idWithMessage } from '../state/task-id.ts';

/** The part of a task that a receipt needs to recognize a retry. */
export interface Numbered {
  readonly sequence: number;
  readonly checksum: number;
  readonly messageId: string | undefined;
}

/**
 * The stored form of a result. To stay small, it omits the part of the task id that encodes the message id, and the
 * detail text of a refusal.
 */
type Outcome = string | { readonly code: string } | Extract<EnqueueResult, { id: string }>;
type Entry = readonly [sequence: number, checksum: number, outcome: Outcome];
/** The JSON value of a receipt's row. */
type Value = readonly Entry[] | { readonly merged: readonly Entry[] };

/** The entries of a receipt, by sequence number. */
interface Stored {
  readonly entries: ReadonlyMap<number, Entry>;
  readonly isMerged: boolean;
}

const ID = new RegExp(`^[\\x21-\\x7e]{1,${PRODUCER_ID_CHARACTERS}}$`);

/**
 * Validates a producer, and returns the name of its receipts. Tenants that choose the same id get different names.
 * @throws QueueError `invalid-input`
 */
export function receiptName(producer: Producer, tenant: readonly string[] | undefined): string {
  const id = producer?.id;
  if (typeof id !== 'string' || !ID.test(id))
    throw invalid('/producer/id', id, `1 to ${PRODUCER_ID_CHARACTERS} visible ASCII characters`, 'randomUUID()');
  integer(producer.sequence, '/producer/sequence', 0, Number.MAX_SAFE_INTEGER - ENQUEUE_TASKS);
  const hash = createHash('sha256').update(JSON.stringify([id, tenant]));
  // The name begins with the tenant's prefix, so that reads of the receipt count as that tenant's reads (Q10).
  return `${tenant?.[0] ?? ''}${hash.digest('base64url').slice(0, 22)}`;
}

/**
 * Returns a task's checksum, which distinguishes a retry from a different task with the same sequence number. Without
 * it, two processes that share a producer id, as after a fork, would lose tasks silently.
 */
export function checksumOf(topic: string, messageId: unknown, payload: Payload): number {
  const head = crc32(`${topic}\n${String(messageId)}`);
  // For an empty buffer, Node's `crc32` can return 0 instead of `head`.
  return payload.length === 0 ? head : crc32(payload, head);
}

/**
 * Merges a producer's receipts from several shards into one that any shard can use. The result can have *gaps*, because
 * the producer's last call may have reached only some shards. For example, with entries for 7 and 9, a retry must still
 * enqueue task 8.
 * @param rows at least one
 */
export function mergeReceipts(rows: readonly ProducerRow[]): Pick<ProducerRow, 'sequence' | 'keepUntil' | 'value'> {
  const sequence = Math.max(...rows.map((row) => row.sequence));
  const entries = rows.flatMap((row) => [...parse(row).entries.values()]);
  const keepUntil = Math.max(...rows.map((row) => row.keepUntil));
  return { sequence, keepUntil, value: mergedValue(entries, sequence) };
}

/** @throws StoreDamagedError */
function parse(row: ProducerRow): Stored {
  const value = Object(parseStored(row.value)) as Value;
  const entries = 'merged' in value ? value.merged : value;
  if (!Array.isArray(entries) || entries.some((entry) => !Array.isArray(entry)))
    throw new StoreDamagedError(
      'the receipt of this producer is unreadable, so its last call may or may not be stored',
    );
  return { entries: byNumber(entries), isMerged: 'merged' in value };
}

const byNumber = (entries: readonly Entry[]): Map<number, Entry> => new Map(entries.map((entry) => [entry[0], entry]));

/** Whether two sequence numbers are close enough to belong to the same call. */
const isNear = (sequence: number, highest: number): boolean => sequence > highest - ENQUEUE_TASKS;

const mergedValue = (entries: readonly Entry[], highest: number): string =>
  JSON.stringify({ merged: [...byNumber(entries).values()].filter(([sequence]) => isNear(sequence, highest)) });

/** The receipt of one producer and shard, during one run of a decision. */
export class Receipt {
  readonly #state: State;
  readonly #key: KeyOf<'producer'>;
  readonly #now: number;
  readonly #row: ProducerRow | null;
  /** The highest sequence number that the producer has used. -1: none. */
  readonly #highest: number;
  #stored: Stored | null = null;
  readonly #entries: Entry[] = [];
  #hasNewEntries = false;
  /** Whether the call has a result that a retry must repeat. If not, `save` creates no new row. */
  #needsRow = false;

  /** @throws CacheMiss */
  constructor(state: State, key: KeyOf<'producer'>, now: number) {
    this.#state = state;
    this.#key = key;
    this.#now = now;
    this.#row = state.get('producer', key);
    this.#highest = this.#row !== null && now < this.#row.keepUntil ? this.#row.sequence : -1;
  }

  /**
   * Returns the recorded result of a task, or records the result of `enqueue`. Call it in the order of the sequence
   * numbers.
   * @throws QueueError `sequence-reused`
   */
  once(task: Numbered, enqueue: () => EnqueueResult): { readonly result: EnqueueResult; readonly isRepeat: boolean } {
    const { sequence, checksum } = task;
    if (this.#isNew(sequence)) {
      const result = enqueue();
      this.#hasNewEntries = true;
      // A task that was enqueued, deduplicated or refused as `topic-full` needs a receipt, so that a retry gets the
      // same result.
      this.#needsRow ||= result.id !== null || result.code === 'topic-full';
      this.#entries.push([sequence, checksum, outcomeOf(result)]);
      return { result, isRepeat: false };
    }
    const entry = this.#stored!.entries.get(sequence);
    if (entry?.[1] !== checksum) throw reused(sequence, this.#highest);
    this.#entries.push(entry);
    return { result: resultOf(entry[2], task), isRepeat: true };
  }

  #isNew(sequence: number): boolean {
    if (sequence > this.#highest) return true;
    this.#stored ??= parse(this.#row!);
    return this.#stored.isMerged && isNear(sequence, this.#highest) && !this.#stored.entries.has(sequence);
  }

  /** Replaces the stored receipt, if the call had new sequence numbers. */
  save(isStoreFull: boolean): void {
    // To save space (Q10), writes nothing into a full store, and creates a first row only if `#needsRow` is set.
    if (!this.#hasNewEntries || isStoreFull || (this.#row === null && !this.#needsRow)) return;
    const last = this.#entries.at(-1)![0];
    this.#state.put('producer', this.#row, {
      ...this.#key,
      version: (this.#row?.version ?? 0) + 1,
      sequence: Math.max(last, this.#highest),
      keepUntil: this.#now + RECEIPT_MS,
      // A call with a new highest number replaces the receipt's entries. Any other call adds to them: if the receipt
      // has tasks 7 and 9, and this call has 8, the producer's next retry may need all three results.
      value:
        last > this.#highest
          ? JSON.stringify(this.#entries)
          : mergedValue([...this.#stored!.entries.values(), ...this.#entries], this.#highest),
    });
  }
}

function outcomeOf(result: EnqueueResult): Outcome {
  if (result.id === null) return { code: result.code };
  const end = result.id.indexOf('~');
  const id = end < 0 ? result.id : result.id.slice(0, end);
  return result.deduplicated ? { ...result, id } : id;
}

function resultOf(outcome: Outcome, { messageId }: Numbered): EnqueueResult {
  const result = typeof outcome === 'string' ? { id: outcome, deduplicated: false } : outcome;
  if ('code' in result) return refusal(new QueueError(result.code as ErrorCode));
  return messageId === undefined ? result : { ...result, id: idWithMessage(result.id, messageId) };
}

const reused = (sequence: number, highest: number): QueueError =>
  new QueueError(
    'sequence-reused',
    `The producer has used the numbers up to ${highest}, and ${sequence} does not repeat a task of its last call; for example: {"sequence": ${highest + 1}}, or a new id for each process`,
  );
