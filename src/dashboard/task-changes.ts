/**
 * All calls that change one task. Each takes the task as the page shows it, and sends that state as its precondition.
 * So the server refuses a change from a stale page if the task's state or lease differs.
 */
import type { RedriveResult, TaskInfo } from '../api/queue.ts';
import { CallError, call, path, withQuery } from './api.ts';

export interface ShownTask extends Pick<TaskInfo, 'topic' | 'id' | 'messageId' | 'state'> {
  readonly attempts: readonly { readonly leasedAt: number }[];
}

function pathIfUnchanged({ topic, id, state, attempts }: ShownTask, ...verb: readonly string[]) {
  const ifLeasedAt = state === 'leased' ? attempts.at(-1)!.leasedAt : null;
  return withQuery(path('topics', topic, 'tasks', id, ...verb), { ifState: state, ifLeasedAt });
}

export const cancel = (task: ShownTask) =>
  call('DELETE', `${pathIfUnchanged(task)}&reason=${encodeURIComponent('cancelled on the dashboard')}`);

export const endAttempt = (task: ShownTask) =>
  call('POST', pathIfUnchanged(task, 'end-attempt'), { reason: 'ended on the dashboard' });

/** @param fields a form with the field `priority` */
export const prioritize = (task: ShownTask, fields: FormData) =>
  call('PATCH', pathIfUnchanged(task), { priority: Number(fields.get('priority')) });

/**
 * Whether a user can start a delayed task now. A debounced task with a null `dueAt` cannot start: it waits until the
 * running task with the same message id ends.
 */
export const canStartEarly = ({ state, dueAt }: TaskInfo): boolean => state === 'delayed' && dueAt !== null;

/** Makes a dead or a delayed task ready. A redrive needs no precondition, because it takes only dead letters. */
export async function retry(task: ShownTask): Promise<void> {
  if (task.state !== 'dead') return call('PATCH', pathIfUnchanged(task), { delayMs: 0 });
  const redrive = path('admin', 'topics', task.topic, 'redrive');
  const { refused } = await call<RedriveResult>('POST', redrive, { ids: [task.id] });
  if (refused[0] !== undefined) throw new CallError(refused[0].code, refused[0].detail);
}
