/**
 * A watch is a long poll that returns as soon as one of a worker's leases ends. So a worker learns at once that a task
 * was cancelled, however long its lease is.
 */
import type { EndedLease } from '../../api/queue.ts';
import { checkLeaseIds } from '../../api/validate.ts';
import { type EndCause, parseHistory } from '../../core/attempt-history.ts';
import { WAIT_MS } from '../../core/bounds.ts';
import { ERROR_CODES } from '../../core/errors.ts';
import { type LeaseToken, parseLeaseToken } from '../../core/lease-token.ts';
import { uidKey } from '../../core/message-keys.ts';
import { isTopic } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { Task, TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import type { EventWaits } from '../scheduling/event-waits.ts';
import { forAll } from '../state/cache-miss.ts';
import type { State } from '../state/state.ts';
import { largeBytesAt, withinBytes } from '../state/steps.ts';
import { resolvePointer } from '../state/transitions.ts';

interface Watched extends LeaseToken {
  readonly text: string;
}

type Why = { readonly cause: EndCause; readonly detail: string };
const LOST: Why = { cause: 'lease-lost', detail: ERROR_CODES['lease-lost'] };

/**
 * The limit on the total length of an answer's `detail` texts. Many leases can end at once, and each text can quote a
 * reason of 1,024 characters.
 */
const DETAIL_CHARACTERS = 64 * 1024;

export async function watchLeases(
  engine: Engine,
  events: EventWaits,
  request: { readonly leaseIds: readonly string[]; readonly waitMs?: number; readonly signal?: AbortSignal },
): Promise<{ readonly ended: readonly EndedLease[] }> {
  const leaseIds = checkLeaseIds(request.leaseIds);
  const waitMs = optionalInteger(request.waitMs, '/waitMs', 0, WAIT_MS) ?? 0;
  const watched: Watched[] = [];
  const unknown: EndedLease[] = [];
  for (const text of new Set(leaseIds)) {
    const token = parseLeaseToken(text);
    // Reports a lease as lost at once if its id is malformed, or if its topic is known to have no tasks. Otherwise
    // forged lease ids could make the server load any number of topics (Q10).
    if (token !== null && isTopic(token.place.topic) && !engine.hasNoTasks(token.place.topic))
      watched.push({ ...token, text });
    else unknown.push({ leaseId: text, ...LOST });
  }
  // Waits for a commit, which proves that this server still owns its topics. A former owner must not report valid
  // leases as lost.
  if (unknown.length > 0) return engine.execute(() => ({ ended: unknown }));
  const read = () =>
    engine.execute(
      () => endedAmong(engine, watched),
      (ended) => ended !== null && ended.length > 0,
    );
  const ended = await events.until(
    watched[0]?.place.topic ?? '',
    leaseIds,
    waitMs,
    request.signal,
    read,
    (some) => some?.length !== 0,
  );
  return { ended: ended ?? [] };
}

/**
 * Finds the watched leases that have ended. If their rows or `detail` texts are large, returns only the first few.
 * @returns null if another server now owns one of the topics
 */
function endedAmong({ state, leases, owns }: Engine, watched: readonly Watched[]): readonly EndedLease[] | null {
  if (!watched.every(({ place }) => owns('task', place))) return null;
  const isHeld = forAll(watched, ({ leaseId, place }) =>
    leases.has(state.topic(place.topic).find(place.tier), place.id, leaseId),
  );
  const ended = withinBytes(
    watched.filter((_, index) => !isHeld[index]),
    // Estimates the task's size as the largest row size in any log of its topic. The log that the lease id names is not
    // enough: the task may have moved to another log since, with a larger payload.
    ({ place }) => Math.max(0, ...state.topic(place.topic).logs.map((log) => largeBytesAt(log, log.trimmed))),
  );
  const all = forAll(ended, ({ text, place }) => ({ leaseId: text, ...whyEnded(state, state.get('task', place)) }));
  return withinBytes(all, ({ detail }) => detail.length, DETAIL_CHARACTERS);
}

/**
 * Explains why the latest finished attempt of a task ended.
 * @param row the row that a lease id names
 * @throws CacheMiss
 */
export function whyEnded(state: State, row: TaskRow | null): Why {
  if (row === null) return LOST;
  const topic = state.topic(row.topic);
  const task = row.status === 'moved' ? resolvePointer(state, topic, uidKey(row.uid), row.uid) : row;
  if (task === null) return LOST;
  const isPurged = task.era < topic.era && (task.status === 'cancelled' || task.status === 'leased');
  if (isPurged) return { cause: 'purged', detail: 'The topic was purged.' };
  if (task.status === 'cancelled') {
    return { cause: 'cancelled', detail: `The task was cancelled${task.reason === null ? '.' : `: ${task.reason}`}` };
  }
  if (!ENDINGS.has(task)) ENDINGS.set(task, lastEndingOf(task));
  return ENDINGS.get(task)!;
}

/** Caches `lastEndingOf` for each row, because many calls may watch the same leases. */
const ENDINGS = new WeakMap<Task, Why>();

function lastEndingOf({ history }: Task): Why {
  const last = parseHistory(history).at(-1);
  if (last?.outcome !== 'timed-out' && last?.outcome !== 'aborted') return LOST;
  return { cause: last.outcome, detail: `The attempt has ended: ${last.reason}` };
}
