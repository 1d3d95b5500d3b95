import type { SettleRequest } from '../../api/queue.ts';
import { AdaptiveLimit } from '../../client/adaptive-limit.ts';
import type { Backend } from '../../client/backend.ts';
import { Connection } from '../../client/connection.ts';
import { type BackendOptions, openBackend, type QueueSource } from '../../client/open-backend.ts';
import { allAvailable } from '../../client/settlements.ts';
import { defaultWorker } from '../../client/subscriber-options.ts';
import { LEASE_MS, LEASE_TASKS, SETTLE_ITEMS } from '../../core/bounds.ts';
import { invalid } from '../../core/errors.ts';
import type { Message, QueuePort } from '../ports.ts';

const WAIT_MS = 20_000;
/** How long to retry an ack, a release or an extension. If all tries fail, the message returns when its lease ends. */
const RETRY_MS = 20_000;

/**
 * Takes messages from Ebbmark topics.
 *
 * @param queue a `Client`, the address of a server, or a queue that was opened in this process
 * @param topics names, or prefixes that end with `*`
 * @throws QueueError `invalid-input`
 */
export function topic(queue: QueueSource, topics: string | readonly string[], options: BackendOptions = {}): QueuePort {
  const names = typeof topics === 'string' ? [topics] : topics;
  if (names.length === 0) throw invalid('topics', topics, 'at least one topic', '["uploads/*"]');
  const { backend, close } = openBackend(queue, ['lease', 'settle'], options);
  return new TopicQueue(backend, names, close);
}

class TopicQueue implements QueuePort {
  readonly #backend: Backend;
  readonly #topics: readonly string[];
  readonly #disconnect: (() => void) | null;
  readonly #connection: Connection;
  readonly #closing = new AbortController();
  readonly #leaseTasks = new AdaptiveLimit(LEASE_TASKS);

  /** @param disconnect closes the connections. Null for an embedded queue, which the caller stops itself */
  constructor(backend: Backend, topics: readonly string[], disconnect: (() => void) | null) {
    this.#backend = backend;
    this.#topics = topics;
    this.#disconnect = disconnect;
    this.#connection = new Connection(disconnect !== null, () => {});
  }

  async receive(room: number, deadlineMs: number, signal: AbortSignal): Promise<readonly Message[]> {
    const max = Math.min(room, this.#leaseTasks.value);
    const startedAt = performance.now();
    const tasks = await this.#backend
      .lease({
        topics: this.#topics,
        max,
        waitMs: WAIT_MS,
        leaseMs: leaseMs(deadlineMs),
        worker: defaultWorker(),
        signal,
      })
      .catch((error: unknown) => {
        this.#leaseTasks.failed(max);
        throw error;
      });
    this.#leaseTasks.succeeded(tasks.length, performance.now() - startedAt);
    return tasks.map(({ leaseId, topic, id, payload, attempt, metadata }) => ({
      receipt: leaseId,
      id: `${topic} ${id}`,
      payload,
      attempt,
      metadata,
    }));
  }

  modifyDeadlines(receipts: readonly string[], deadlineMs: number): Promise<readonly string[]> {
    return this.#settle('extend', receipts, (leaseId) => ({ leaseId, leaseMs: leaseMs(deadlineMs) }));
  }

  acknowledge(receipts: readonly string[]): Promise<readonly string[]> {
    return this.#settle('ack', receipts, (leaseId) => ({ leaseId }));
  }

  async release(receipts: readonly string[], afterMs: number): Promise<void> {
    await this.#settle('release', receipts, (leaseId) => ({ leaseId, delayMs: Math.ceil(afterMs) }));
  }

  async close(): Promise<void> {
    this.#closing.abort();
    this.#connection.close();
    this.#disconnect?.();
  }

  /** Sends one kind of settlement for all receipts, in batches. Returns the receipts that the queue refused. */
  async #settle<K extends keyof SettleRequest>(
    kind: K,
    receipts: readonly string[],
    itemOf: (receipt: string) => NonNullable<SettleRequest[K]>[number],
  ): Promise<readonly string[]> {
    const refused: string[] = [];
    for (let from = 0; from < receipts.length; from += SETTLE_ITEMS) {
      const items = receipts.slice(from, from + SETTLE_ITEMS).map(itemOf);
      const send = async () => allAvailable((await this.#backend.settle({ [kind]: items }))[kind]);
      const answers = await this.#connection.call(send, { forMs: RETRY_MS, signal: this.#closing.signal });
      for (const item of answers) if (!item.ok) refused.push(item.leaseId);
    }
    return refused;
  }
}

const leaseMs = (deadlineMs: number): number => Math.min(LEASE_MS.max, Math.max(LEASE_MS.min, Math.ceil(deadlineMs)));
