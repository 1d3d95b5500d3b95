/** Lease calls that wait for a task, at this server or at a peer. */

import { whenOver } from '../../api/environment.ts';
import type { LeasedTask } from '../../api/queue.ts';
import type { CheckedLease } from '../../api/validate.ts';
import { TIERS } from '../../core/bounds.ts';
import type { Engine } from '../engine.ts';
import type { Waiter } from '../scheduling/lease-waiters.ts';
import { type Deferred, deferred } from '../util/deferred.ts';
import { lease } from './lease.ts';
import { settle } from './settle.ts';

/** How long a call that does not wait looks for a task behind purged and expired ones. */
const LOOK_MS = 500;

/** Leases tasks, and waits for a first one as long as the request says. */
export async function leaseOrWait(
  engine: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
): Promise<readonly LeasedTask[]> {
  const { scheduler, env } = engine;
  scheduler.workers.noteRequest(request, env.now());
  let leased: readonly LeasedTask[] = [];
  let since = env.monotonic();
  let wait = null as Wait<LeasedTask> | null;
  let isDecided = false;
  const take = (): readonly LeasedTask[] => {
    const tasks = lease(engine, request);
    isDecided = tasks !== null;
    leased = tasks ?? [];
    return leased;
  };
  const serve: Serve<LeasedTask> = (waiter, answer) => {
    if (!isDecided) return false;
    since = env.monotonic();
    const isOver = engine.serve(waiter, take, answer);
    const again = (): void => {
      isDecided = true;
      scheduler.waiters.wake(waiter);
    };
    // The call looks again after this commit, so that other calls get their turn.
    if (!isDecided) engine.execute(() => null).then(again, answer.reject);
    return isOver;
  };
  const takeNow = (): void => {
    // The call begins to wait in the step that found nothing for it, so that no task can come in between.
    if (take().length === 0 && isDecided && request.waitMs > 0) wait = beginWait(engine, request, signal, false, serve);
  };
  try {
    const until = since + Math.max(request.waitMs, LOOK_MS);
    do await engine.execute(takeNow, () => leased.length > 0 || !isDecided);
    while (!isDecided && wait === null && env.monotonic() < until && !signal?.aborted && !scheduler.waiters.isStopped);
    const tasks = wait === null ? leased : await wait.answer;
    if (tasks.length > 0) engine.measures.lease.observe((env.monotonic() - since) / 1000);
    return tasks;
  } catch (error) {
    // The store may have the leases, and no worker has the tasks.
    if (leased.length > 0) settle(engine, { release: leased.map(({ leaseId }) => ({ leaseId })) }).catch(() => {});
    throw error;
  } finally {
    wait?.end();
  }
}

interface Wait<T> {
  /** Empty if the time is over, or the caller has gone. */
  readonly answer: Promise<readonly T[]>;
  end(): void;
}

/** Is called when there may be tasks. @returns whether the wait is over */
type Serve<T> = (waiter: Waiter, answer: Deferred<readonly T[]>) => boolean;

function beginWait<T>(
  { env, scheduler: { waiters } }: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
  isPeer: boolean,
  serve: Serve<T>,
): Wait<T> {
  const answer = deferred<readonly T[]>();
  // The wait may fail before the caller listens.
  answer.promise.catch(() => {});
  const waiter: Waiter = { request, isPeer, serve: () => serve(waiter, answer), end: () => answer.resolve([]) };
  waiters.add(waiter);
  const cancel = whenOver(env, request.waitMs, signal, () => waiters.giveUp(waiter));
  const end = (): void => {
    waiters.giveUp(waiter);
    cancel();
  };
  return { answer: answer.promise, end };
}

/** If a server that was told of tasks does not lease them within this time, others are told as well. */
const TOLD_MS = 200;

/**
 * Waits until there is something for a request of another server, which then leases.
 * @returns how many tasks are ready by tier, as far as the request may take them; an empty list: the time is over
 */
export async function untilReady(
  engine: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
): Promise<readonly number[]> {
  const { scheduler, env } = engine;
  const first = readyByTier(engine, request);
  if (first.length > 0 || request.waitMs === 0) return first;
  const wait = beginWait<number>(engine, request, signal, true, (_waiter, answer) => {
    const found = readyByTier(engine, request);
    if (found.length === 0) return false;
    answer.resolve(found);
    env.timer(TOLD_MS, () => {
      for (const topic of scheduler.readyTopics.first(request, request.max)) scheduler.offer(topic);
    });
    return true;
  });
  return wait.answer.finally(wait.end);
}

function readyByTier({ scheduler }: Engine, request: CheckedLease): readonly number[] {
  const counts = new Array<number>(TIERS).fill(0);
  let left = request.max;
  for (let tier = TIERS - 1; tier >= 0 && left > 0; tier--) {
    if (request.tiers !== null && !request.tiers.has(tier)) continue;
    for (const topic of scheduler.readyTopics.first({ ...request, tiers: new Set([tier]) }, left)) {
      const count = Math.min(left, topic.settings.ordered ? topic.counts().ready : topic.log(tier).ready);
      counts[tier]! += count;
      left -= count;
      if (left === 0) break;
    }
  }
  return left < request.max ? counts : [];
}
