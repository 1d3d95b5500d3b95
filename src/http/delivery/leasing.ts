import type { FastifyReply } from 'fastify';
import { systemTimers } from '../../api/environment.ts';
import type { LeasedTask, LeaseRequest } from '../../api/queue.ts';
import { RELEASE_FAILED, type ReleaseContext, releaseUndelivered } from '../../api/release-undelivered.ts';
import { aheadWithin } from '../../core/quota.ts';
import type { RouteContext } from '../app.ts';
import type { Caller } from '../auth/access.ts';
import type { TopicQueue } from '../auth/scoped-queue.ts';

const SUSPECT_SNOOZE_MS = 1_000;

/**
 * Runs lease calls within the server's task budget. Releases the leased tasks if the answer does not reach the client.
 */
export class Leasing {
  readonly #waits: RouteContext['waits'];
  readonly #deliveries: RouteContext['deliveries'];
  readonly #budgets: RouteContext['budgets'];
  readonly #keyScheduler: RouteContext['keyScheduler'];
  readonly #log: RouteContext['log'];

  constructor({ waits, deliveries, budgets, keyScheduler, log }: RouteContext) {
    this.#waits = waits;
    this.#deliveries = deliveries;
    this.#budgets = budgets;
    this.#keyScheduler = keyScheduler;
    this.#log = log;
  }

  /**
   * Leases tasks without waiting, at most `max` and only as many as fit into the budget.
   * @throws QueueError `busy` if the budget is full
   */
  async #leaseNow(queue: TopicQueue, request: LeaseRequest, max: number): Promise<readonly LeasedTask[]> {
    const room = this.#budgets.reserveLeases(max);
    if (room === 0) throw this.#budgets.tooManyTasks();
    let tasks: readonly LeasedTask[] = [];
    try {
      tasks = await queue.lease(withMax(request, room));
      return tasks;
    } finally {
      this.#budgets.reservationEnded(max, room, tasks.length);
    }
  }

  /**
   * Leases ready tasks, or long-polls. A long poll reserves no capacity in the task budget, so it may lease more tasks
   * than fit. This method then releases the excess, unless the server is stopping.
   * @throws QueueError `busy` if the budget is full; `unauthenticated` if the key was revoked while the call waited
   */
  async lease(
    reply: FastifyReply,
    caller: Caller,
    { runsSuspect, ...request }: LeaseRequest,
    signal?: AbortSignal,
  ): Promise<readonly LeasedTask[]> {
    const tasks = await this.#deliveries.track(this.#lease(reply, caller, request, signal));
    await this.#waits.noticeDisconnects();
    // Sends all tasks during a shutdown, even if `runsSuspect` is set. There may be no time left to release any.
    if (!runsSuspect || this.#waits.isStopping) return tasks;
    // `runsSuspect` means that the worker is running a task that may crash the worker. A crash would dead-letter the
    // tasks in `atRisk`, so the server releases them with a delay instead of sending them. The server cannot leave that
    // release to the worker, because a worker often freezes before it dies.
    const atRisk = tasks.filter(isAtRisk);
    if (atRisk.length > 0) this.#discard(reply, caller.queue, atRisk, SUSPECT_SNOOZE_MS);
    return tasks.filter((task) => !isAtRisk(task));
  }

  async #lease(
    reply: FastifyReply,
    { queue, account, recheck }: Caller,
    request: LeaseRequest,
    signal?: AbortSignal,
  ): Promise<readonly LeasedTask[]> {
    const { waitMs, ...withoutWait } = request;
    const { max: wanted = 1 } = request;
    const max = this.#keyScheduler.leaseSize(account, wanted);
    const limit = this.#budgets.limits.tasks;
    const keyLimit = account.key === null ? {} : { key: { id: account.key.id, share: account.share, limit } };
    const reserved = this.#budgets.shareOfLeases(account, max);
    if (reserved === 0) throw this.#budgets.overShare('tasks');
    account.add('tasks', reserved);
    const immediate = { ...withoutWait, ...keyLimit, precedesWait: Boolean(waitMs) };
    const ready = await this.#leaseNow(queue, immediate, reserved).finally(() => account.add('tasks', -reserved));
    if (ready.length > 0 || !waitMs || signal?.aborted) return this.#deliver(reply, queue, ready);
    reply.request.admission.watches(request.topics?.length ?? 0);
    const room = this.#budgets.roomForLeases(max);
    const tasks = await queue.lease({
      ...withMax(request, Math.max(1, room)),
      ...keyLimit,
      ...(signal ? { signal } : {}),
    });
    const excess = this.#waits.isStopping ? 0 : this.#budgets.excessOf(tasks.length);
    const kept = tasks.length - excess;
    if (excess > 0) this.#discard(reply, queue, tasks.slice(kept));
    if (excess > 0 && kept === 0) throw this.#budgets.tooManyTasks();
    if (kept > 0 || account.hasEnded) {
      await recheck().catch((error: unknown) => {
        this.#release(queue, tasks.slice(0, kept));
        throw error;
      });
    }
    return this.#deliver(reply, queue, tasks.slice(0, kept));
  }

  #deliver(reply: FastifyReply, queue: TopicQueue, tasks: readonly LeasedTask[]): readonly LeasedTask[] {
    if (tasks.length === 0) return tasks;
    // Keeps only the lease ids for the callback. Keeping `tasks` would retain parsed payloads, which no budget counts.
    const leases = tasks.map(({ leaseId }) => ({ leaseId }));
    this.#waits.whenUnsent(reply.raw, () => this.#release(queue, leases));
    void this.#deliveries.track(new Promise((resolve) => this.#waits.whenOver(reply.raw, resolve)));
    return tasks;
  }

  /**
   * Releases tasks instead of sending them. A tenant is still charged for the time that the answer would take, because
   * the server has already read and parsed the tasks.
   */
  #discard({ request }: FastifyReply, queue: TopicQueue, tasks: readonly LeasedTask[], delayMs = 0): void {
    request.admission.discards(tasks);
    this.#release(queue, tasks, delayMs);
  }

  /** Releases leased tasks that no worker received. Otherwise they would stay leased until their leases expire. */
  #release(queue: TopicQueue, tasks: readonly Pick<LeasedTask, 'leaseId'>[], delayMs = 0): void {
    const leaseIds = tasks.map(({ leaseId }) => leaseId);
    const context: ReleaseContext = {
      ...systemTimers,
      settle: (request) => queue.settle(request),
      isOver: () => this.#waits.isStopping,
      onError: (err) => this.#log?.warn({ err, tasks: leaseIds.length }, RELEASE_FAILED),
    };
    const release = () => releaseUndelivered(context, leaseIds, delayMs);
    void this.#deliveries.track(this.#budgets.returning(tasks.length, release));
  }
}

/** Whether a task is on its last attempt, and an earlier attempt ended without a settlement, as after a crash. */
const isAtRisk = ({ lapses, attempt, maxAttempts }: LeasedTask): boolean =>
  lapses !== undefined && attempt >= maxAttempts;

/** Lowers a request's `max` to `room`. Lowers `ahead`, the number of tasks to prefetch, by the same amount. */
function withMax(request: LeaseRequest, room: number): LeaseRequest {
  const { max = 1, ahead } = request;
  return { ...request, max: room, ...(ahead !== undefined && { ahead: aheadWithin(room, max, ahead) }) };
}
