/** The last part of a lease call: it adds the content to the leased tasks, or releases them if the call fails. */
import type { LeasedTask } from '../../api/queue.ts';
import { parseLeaseToken } from '../../core/lease-token.ts';
import { pause } from '../../core/runtime.ts';
import { StoreUnavailableError } from '../../storage/store.ts';
import { isContentRef } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { withDecoding } from '../state/read-budget.ts';
import { decode, decodedBytes, type Grant, metadataOf, missingContent, sized } from '../state/task-content.ts';
import { settle } from './settle.ts';

const RELEASE_AGAIN_MS = 500;

/**
 * Adds the content to leased tasks. If a payload is gone and the task's lease has ended meanwhile, the task is left out.
 * @throws the errors of `Store.read`. The tasks are then released
 */
export function decodeGrants(engine: Engine, grants: readonly Grant[]): Promise<readonly LeasedTask[]> {
  const topic = grants[0]?.row.topic ?? '';
  const bytes = grants.reduce((sum, { row }) => sum + decodedBytes(row), 0);
  const decodeAll = () => decodeOrRelease(engine, grants);
  const hasLargePayload = grants.some(({ row }) => isContentRef(row.payload));
  return withDecoding(engine, topic, bytes, decodeAll, hasLargePayload ? undefined : engine.loader.budget.leasing);
}

/**
 * Releases tasks that no worker will receive, so that they lose no attempt. It tries again while the store is unavailable
 * and a lease lasts. It never rejects.
 */
export async function releaseGrants(engine: Engine, grants: readonly Grant[]): Promise<void> {
  for (let left = grants; left.length > 0; left = left.filter((grant) => isHeld(engine, grant))) {
    try {
      await settle(engine, { release: left.map(({ task }) => ({ leaseId: task.leaseId })) });
      return;
    } catch (error) {
      if (!(error instanceof StoreUnavailableError) || engine.scheduler.waiters.isStopped) return;
      await pause(engine.env, RELEASE_AGAIN_MS);
    }
  }
}

async function decodeOrRelease(engine: Engine, grants: readonly Grant[]): Promise<readonly LeasedTask[]> {
  const tasks: LeasedTask[] = [];
  for (const grant of grants) {
    const { row, task } = grant;
    try {
      const payload = isContentRef(row.payload) ? await readPayload(engine, grant) : row.payload;
      if (payload === undefined) continue;
      tasks.push(
        Object.assign(task, { payload: decode(payload), metadata: metadataOf(row), progress: decode(row.progress) }),
      );
    } catch (error) {
      // A damaged task keeps its lease, and so uses up its attempts. Otherwise each later call would fail at it too.
      void releaseGrants(
        engine,
        error instanceof StoreUnavailableError ? grants : grants.filter((other) => other !== grant),
      );
      throw error;
    }
  }
  return tasks;
}

/** Reads a large payload, after other calls have had their turn. @returns undefined if it is gone with its lease */
async function readPayload(engine: Engine, grant: Grant) {
  const { topic, uid, payload } = grant.row;
  if (engine.env.yieldToEventLoop?.()) await engine.steps.turn();
  const [content] = await engine.store.read('content', [sized({ topic, uid, name: 'payload' }, payload)]);
  if (content == null && isHeld(engine, grant)) throw missingContent('payload', topic);
  return content?.value;
}

function isHeld({ state, leases }: Engine, { task }: Grant): boolean {
  const { leaseId, place } = parseLeaseToken(task.leaseId)!;
  return leases.has(state.topics.get(place.topic)?.find(place.tier), place.id, leaseId);
}
