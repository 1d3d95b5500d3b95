/**
 * Presence is a request that a worker keeps open while it runs. If the worker dies, the connection breaks. So the
 * server notices the death without waiting for the worker's leases to expire.
 *
 * If the worker does not reconnect to any server in time, the server ends the worker's leases. A stopping server ends
 * no leases, because the worker may still be alive.
 */
import { once } from 'node:events';
import type { OutgoingHttpHeaders } from 'node:http';
import type { FastifyReply } from 'fastify';
import type { QueueLogger } from '../../api/logger.ts';
import { ABSENT_WORKERS, LEASE_MS } from '../../core/bounds.ts';
import { isPresent, type PresentWorker } from '../../core/present-workers.ts';
import type { TopicQueue } from '../auth/scoped-queue.ts';
import type { Account } from '../overload/key-accounts.ts';
import type { LongPolls } from '../overload/long-poll-registry.ts';

/** The interval of the heartbeat byte. Proxies close connections that are silent for a minute. */
const HEARTBEAT_MS = 15_000;
/** The first delay before the server tries again to end the leases of a worker. Each failure doubles it. */
const RETRY_MS = 1_000;

export class Presence {
  readonly #waits: LongPolls;
  readonly #log: QueueLogger | null;
  readonly #present: PresentWorker[];
  /** For each key, the timer of each disconnected worker, the oldest first. */
  readonly #absent = new Map<Account, Map<string, NodeJS.Timeout>>();
  /**
   * The latest `endLeases` call of each API key. The key's next call waits for it, because each call is costly: it
   * scans the key's topics.
   */
  readonly #lastCalls = new WeakMap<Account, Promise<void>>();
  #isStopped = false;

  /**
   * @param present the shared list of workers that count as alive. This class keeps one entry in it for each open
   * presence request, and one for each disconnected worker that still has time to reconnect
   */
  constructor(waits: LongPolls, log: QueueLogger | null, present: PresentWorker[]) {
    this.#waits = waits;
    this.#log = log;
    this.#present = present;
  }

  /** Holds a worker's presence request open. Resolves when the worker disconnects, or the server stops. */
  async stay(
    reply: FastifyReply,
    { queue, account }: { readonly queue: TopicQueue; readonly account: Account },
    { worker, returnAfterMs }: { readonly worker: string; readonly returnAfterMs: number },
  ): Promise<void> {
    // Hijacks the reply to bypass the time limit for answers.
    const { raw } = reply.hijack();
    raw.writeHead(200, reply.type('application/json').getHeaders() as OutgoingHttpHeaders);
    // Skips a heartbeat while earlier bytes are unsent. With HTTP pipelining, this response can be stuck behind an
    // earlier one, and heartbeats would pile up in memory.
    const heartbeat = setInterval(() => raw.writableLength === 0 && raw.write('\n'), HEARTBEAT_MS);
    raw.write('\n');
    this.#present.push(entryOf(account, worker));
    this.#drop(account, worker);
    await this.#waits.during(reply, async (signal) => {
      if (!signal.aborted) await once(signal, 'abort');
    });
    clearInterval(heartbeat);
    raw.end('{}');
    this.#leave(account, worker);
    this.#awaitReturn(account, queue, worker, returnAfterMs);
  }

  /** Cancels the reconnect timers of all disconnected workers of an API key. */
  cancelTimers(account: Account): void {
    for (const worker of this.#absent.get(account)?.keys() ?? []) this.#drop(account, worker);
  }

  stop(): void {
    this.#isStopped = true;
    for (const account of this.#absent.keys()) this.cancelTimers(account);
  }

  #awaitReturn(account: Account, queue: TopicQueue, worker: string, ms: number): void {
    this.#drop(account, worker);
    if (this.#isStopped) return;
    if (Math.min(account.room('absences', ABSENT_WORKERS), ABSENT_WORKERS - account.holds('absences')) < 1) {
      // The key has too many timers, so its oldest timer is dropped. That worker's leases then expire normally.
      const [oldest] = this.#absent.get(account)?.keys() ?? [];
      if (oldest === undefined) return;
      this.#drop(account, oldest);
    }
    const endLeases = async (): Promise<void> => {
      if (this.#absent.get(account)?.get(worker) !== timer) return;
      this.#drop(account, worker);
      if (!isPresent(this.#present, entryOf(account, worker))) await queue.endLeases(worker);
    };
    const failed = (error: unknown): void => {
      const willRetry = 2 * ms < LEASE_MS.max;
      const next = willRetry ? 'will retry' : 'they will run out';
      this.#log?.warn({ err: error, worker }, `failed to end the leases of a disconnected worker; ${next}`);
      if (willRetry) this.#awaitReturn(account, queue, worker, Math.max(RETRY_MS, 2 * ms));
    };
    const timer = setTimeout(() => {
      const last = this.#lastCalls.get(account) ?? Promise.resolve();
      this.#lastCalls.set(account, last.then(endLeases).catch(failed));
    }, ms).unref();
    this.#absent.getOrInsertComputed(account, () => new Map()).set(worker, timer);
    this.#present.push(entryOf(account, worker));
    account.add('absences', 1);
  }

  #drop(account: Account, worker: string): void {
    const timers = this.#absent.get(account);
    clearTimeout(timers?.get(worker));
    if (!timers?.delete(worker)) return;
    if (timers.size === 0) this.#absent.delete(account);
    account.add('absences', -1);
    this.#leave(account, worker);
  }

  #leave(account: Account, worker: string): void {
    const { prefixes } = entryOf(account, worker);
    const index = this.#present.findIndex((entry) => entry.worker === worker && entry.prefixes === prefixes);
    this.#present.splice(index, 1);
  }
}

const entryOf = ({ key }: Account, worker: string): PresentWorker => ({ worker, prefixes: key?.prefixes ?? null });
