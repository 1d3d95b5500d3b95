import type { Queue, TaskInfo } from '../api/queue.ts';
import { time } from '../core/text.ts';

/** An error lists at most this many tasks. */
const MAX_LISTED = 20;

export const NOT_SETTLED =
  'a worker has a task and did not settle it in time (realMs). The clock stands still meanwhile. ' +
  'To let the lease run out, move the clock: await queue.advance(30_000)';

/** `waitFor` or `drain` took too long. The message lists the unsettled tasks and their blockers. */
export class TestTimeoutError extends Error {
  override readonly name = 'TestTimeoutError';
  /** The tasks that were not settled. */
  readonly left: readonly TaskInfo[];

  constructor(message: string, left: readonly TaskInfo[]) {
    super(message);
    this.left = left;
  }
}

/** Makes the error for a wait that took too long. @param left the unsettled tasks */
export async function timedOut(queue: Queue, what: string, left: readonly TaskInfo[]): Promise<TestTimeoutError> {
  if (left.length === 0) return new TestTimeoutError(`${what}\nAll tasks in the queue are settled.`, left);
  const lines = left.slice(0, MAX_LISTED).map((task) => `  ${nameOf(task)}`);
  if (left.length > MAX_LISTED) lines.push(`  … and ${left.length - MAX_LISTED} more`);
  const topics = [...new Set(left.map(({ topic }) => topic))].slice(0, MAX_LISTED);
  const blockers = (await Promise.all(topics.map((topic) => blockerOf(queue, topic)))).flat();
  const unsettled = left.length === 1 ? '1 task is not settled:' : `${left.length} tasks are not settled:`;
  return new TestTimeoutError([what, unsettled, ...lines, ...blockers].join('\n'), left);
}

async function blockerOf(queue: Queue, topic: string): Promise<readonly string[]> {
  const { blockers } = await queue.why(topic);
  // Omits `no-ready-task`, because the list of tasks already shows that they are delayed or leased.
  const relevant = blockers.filter(({ code }) => code !== 'no-ready-task');
  return relevant.map(({ detail, remedy }) => `  ${topic}: ${detail} What you can do: ${remedy}`);
}

/** Describes a task in one line. */
export function nameOf({ topic, id, messageId, state, attempt, maxAttempts, dueAt, leaseUntil }: TaskInfo): string {
  const known = messageId === null ? id : `${JSON.stringify(messageId)} (${id})`;
  const until =
    dueAt !== null ? `, due ${time(dueAt)}` : leaseUntil !== null ? `, leased until ${time(leaseUntil)}` : '';
  return `${topic} ${known}: ${state}, ${attempt} of ${maxAttempts} attempts${until}`;
}
