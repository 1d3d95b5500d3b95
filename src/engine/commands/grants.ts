/** The last part of a lease call: it adds the content to the leased tasks, or releases them if the call fails. */
import type { LeasedTask } from '../../api/queue.ts';
import { type ReleaseContext, releaseUndelivered } from '../../api/release-undelivered.ts';
import { parseLeaseToken } from '../../core/lease-token.ts';
import { StoreUnavailableError } from '../../storage/store.ts';
import { type Content, isContentRef, LOST_CONTENT } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { withDecoding } from '../state/read-budget.ts';
import { decodeContent, decodedBytes, type Grant, missingContent, sized } from '../state/task-content.ts';
import { inlineBytes } from '../state/task-row.ts';
import { toQueueError } from '../store-errors.ts';
import { settle } from './settle.ts';

/** How long a task is delayed after its payload was unavailable. Meanwhile later tasks can overtake it (Q5). */
const UNAVAILABLE_DELAY_MS = 1_000;

/**
 * Adds the content to leased tasks. It leaves a task out in four cases:
 * - Its payload is gone, because its lease has ended meanwhile.
 * - Its payload is unavailable. The task is released.
 * - Its content is damaged. The task keeps its lease, so it uses up its attempts, and becomes a dead letter.
 * - It follows an unavailable or damaged task in an ordered topic. The task is released.
 * @throws the error of an unavailable or damaged task, if no task is left
 */
export function decodeGrants(engine: Engine, grants: readonly Grant[]): Promise<readonly LeasedTask[]> {
  const topic = grants[0]?.row.topic ?? '';
  const bytes = grants.reduce((sum, { row }) => sum + decodedBytes(row), 0);
  const decodeAll = () => decodeReadable(engine, grants);
  const hasLargePayload = grants.some(({ row }) => isContentRef(row.payload));
  const [{ budget }, rowBytes] = [engine.loader, grants.reduce((sum, { row }) => sum + inlineBytes(row), 0)];
  budget.grantedBytes += rowBytes;
  return withDecoding(engine, topic, bytes, decodeAll, hasLargePayload ? undefined : budget.leasing).finally(() => {
    budget.grantedBytes -= rowBytes;
  });
}

/** Releases tasks that no worker will receive. See `releaseUndelivered`. */
export function releaseGrants(engine: Engine, grants: readonly Grant[], delayMs = 0): Promise<void> {
  // Whether any of the tasks may still be leased. While the store is late, a release may yet be rolled back.
  const mayBeHeld = (): boolean => engine.commits.isLate || grants.some((grant) => isHeld(engine, grant));
  const context: ReleaseContext = {
    timer: engine.env.timer,
    settle: (request) => settle(engine, request).catch((error: unknown) => Promise.reject(toQueueError(error))),
    isOver: () => engine.scheduler.waiters.isStopped || !mayBeHeld(),
    // Ignores a failed release, because the tasks return anyway when their leases run out.
    onError: () => {},
  };
  const leaseIds = grants.map(({ task }) => task.leaseId);
  return releaseUndelivered(context, leaseIds, delayMs);
}

async function decodeReadable(engine: Engine, grants: readonly Grant[]): Promise<readonly LeasedTask[]> {
  const tasks: LeasedTask[] = [];
  /** The last error of each topic. */
  const errors = new Map<string, unknown>();
  /** In an ordered topic, the tasks after an unreadable task. They are released, or they would run before that task. */
  const followers: Grant[] = [];
  for (const grant of grants) {
    const { topic, payload: inRow } = grant.row;
    if (errors.has(topic) && engine.state.topics.get(topic)?.settings.ordered) {
      followers.push(grant);
      continue;
    }
    try {
      const payload = isContentRef(inRow) ? await readPayload(engine, grant) : inRow;
      if (payload !== undefined) tasks.push(withParsed(grant, payload));
    } catch (error) {
      errors.set(topic, error);
      if (error instanceof StoreUnavailableError) void releaseGrants(engine, [grant], UNAVAILABLE_DELAY_MS);
    }
  }
  if (followers.length > 0) void releaseGrants(engine, followers);
  for (const error of errors.values()) {
    if (tasks.length === 0) throw error;
    engine.logFailedRead(error);
  }
  return tasks;
}

function withParsed({ row, task }: Grant, stored: Content): LeasedTask {
  const { payload, metadata, progress } = decodeContent(stored === row.payload ? row : { ...row, payload: stored });
  return Object.assign(task, { payload, metadata, progress });
}

/**
 * Reads a large payload, after other calls have had their turn.
 * @returns undefined if the lease has ended and the payload is deleted
 */
async function readPayload(engine: Engine, grant: Grant) {
  const { topic, uid, payload } = grant.row;
  if (engine.env.yieldToEventLoop?.()) await engine.steps.turn();
  const [content] = await engine.store.read('content', [sized({ topic, uid, name: 'payload' }, payload)]);
  if (content == null ? isHeld(engine, grant) : content.value === LOST_CONTENT) throw missingContent('payload', topic);
  return content?.value;
}

function isHeld({ state, leases }: Engine, { task }: Grant): boolean {
  const { leaseId, place } = parseLeaseToken(task.leaseId)!;
  return leases.has(state.topics.get(place.topic)?.find(place.tier), place.id, leaseId);
}
