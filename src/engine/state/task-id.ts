/**
 * Formats and parses the two identifiers of a task. The *task id* is public, and never changes. The *place* is the key
 * of the task's row within its topic, and changes when the task moves.
 */
import { UID_PATTERN } from '../../core/short-id.ts';
import type { DelayedRow, TaskRow } from '../../storage/tables.ts';

export type AnyTask = TaskRow | DelayedRow;
type Place = { readonly tier: number; readonly id: number } | { readonly dueAt: number };

/** Formats a place: `TIER.ID` in a log, or `dDUE` among the delayed tasks. */
export const placeOf = (task: Place): string => ('tier' in task ? `${task.tier}.${task.id}` : `d${task.dueAt}`);

const PLACE = /^(?:d(\d{1,15})|(\d{1,2})\.(\d{1,15}))$/;

/** The inverse of `placeOf`. Null: the text is not a place. */
export function parsePlace(text: string): Place | null {
  const match = PLACE.exec(text);
  if (match === null) return null;
  return match[1] === undefined ? { tier: Number(match[2]), id: Number(match[3]) } : { dueAt: Number(match[1]) };
}

/**
 * Returns a task's public id. With a message id it is `UID~MESSAGE-ID`, the second part in base64url. Otherwise it is
 * `UID.PLACE`, with the place where the task was enqueued.
 */
export const taskIdOf = (task: AnyTask): string =>
  task.messageId !== null ? idWithMessage(task.uid, task.messageId) : placeIdOf(task);

/** Returns a task's id in the form `UID.PLACE`, which does not reveal the message id. */
export const placeIdOf = (task: AnyTask): string => task.taskId ?? `${task.uid}.${placeOf(task)}`;

export const idWithMessage = (uid: string, messageId: string): string =>
  `${uid}~${Buffer.from(messageId, 'utf8').toString('base64url')}`;

const UID = new RegExp(`^${UID_PATTERN}$`);

/** The inverse of `taskIdOf`. Null: the text is not a task id. */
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
