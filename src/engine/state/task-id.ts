/** Where a task stands, and the id by which callers know it. */
import type { DelayedRow, TaskRow } from '../../storage/tables.ts';

export type AnyTask = TaskRow | DelayedRow;
type Place = { readonly tier: number; readonly id: number } | { readonly dueAt: number };

/** `TIER.ID` in a log, `dDUE` among the delayed tasks. */
export const placeOf = (task: Place): string => ('tier' in task ? `${task.tier}.${task.id}` : `d${task.dueAt}`);

const PLACE = /^(?:d(\d{1,15})|(\d{1,2})\.(\d{1,15}))$/;

/** Null: the text names no place. */
export function parsePlace(text: string): Place | null {
  const match = PLACE.exec(text);
  if (match === null) return null;
  return match[1] === undefined ? { tier: Number(match[2]), id: Number(match[3]) } : { dueAt: Number(match[1]) };
}

/**
 * The id of a task stays the same wherever the task moves. `UID~MESSAGE-ID` (base64url) if the task has a message id, else
 * `UID.PLACE` with the place in which it was enqueued.
 */
export const taskIdOf = (task: AnyTask): string =>
  task.messageId !== null ? idWithMessage(task.uid, task.messageId) : placeIdOf(task);

/** An id that finds the task too, and does not reveal its message id. */
export const placeIdOf = (task: AnyTask): string => task.taskId ?? `${task.uid}.${placeOf(task)}`;

export const idWithMessage = (uid: string, messageId: string): string =>
  `${uid}~${Buffer.from(messageId, 'utf8').toString('base64url')}`;

const UID = /^[0-9A-HJKMNP-TV-Z]{26}$/;

/** Null: the text is no task id. */
export function parseTaskId(
  text: string,
): { readonly uid: string; readonly messageId: string } | { readonly uid: string; readonly place: Place } | null {
  const uid = text.slice(0, 26);
  if (!UID.test(uid)) return null;
  const rest = text.slice(27);
  if (text[26] === '~') {
    const messageId = Buffer.from(rest, 'base64url').toString('utf8');
    return messageId !== '' && idWithMessage(uid, messageId) === text ? { uid, messageId } : null;
  }
  const place = text[26] === '.' ? parsePlace(rest) : null;
  return place === null ? null : { uid, place };
}
