/** A task id can exceed 100 characters. Commands show and accept its uid: the unique first 26 characters. */
import type { QueueCalls } from '../client/http-queue.ts';
import { isFromKey } from '../core/message-keys.ts';
import { isPrefix } from '../core/names.ts';
import { UID_PATTERN } from '../core/short-id.ts';
import { safeText } from '../core/text.ts';
import { CommandError } from './failure.ts';
import { type OutputOptions, word } from './output.ts';

const SHORT_ID = new RegExp(`^(${UID_PATTERN})…?$`);
/** Ids up to this length are shown whole. */
const WHOLE = 40;
const PAGE = 1_000;
/** The search for a uid stops after this many tasks. */
const MOST = 20_000;

export const shortId = (id: string, { wide = false }: OutputOptions = {}): string =>
  wide || id.length <= WHOLE ? safeText(id, 500) : `${id.slice(0, 26)}…`;

/** The message id that the publisher chose. Null if there is none, or if it was derived from an idempotency key. */
export const chosenMessageId = ({ messageId }: { readonly messageId: string | null }): string | null =>
  messageId === null || isFromKey(messageId) ? null : messageId;

/** Expands a uid to a task id by scanning the topic. Returns other text unchanged. */
export async function wholeId(queue: Pick<QueueCalls, 'tasks'>, topic: string, text: string): Promise<string> {
  const start = SHORT_ID.exec(text)?.[1];
  // A prefix cannot be scanned. The command's own call refuses it, with the right reason.
  if (start === undefined || isPrefix(topic)) return text;
  let after: string | undefined;
  let looked = 0;
  do {
    const page = await queue.tasks(topic, { limit: PAGE, ...(after === undefined ? {} : { after }) });
    const found = page.tasks.find(({ id }) => id.startsWith(start));
    if (found !== undefined) return found.id;
    looked += page.tasks.length;
    after = page.after;
  } while (after !== undefined && looked < MOST);
  throw new CommandError(
    `${text} is a short task id, and none of the ${looked} tasks that were searched has it. Give the whole id, as this shows it:\n  ebbmark tasks ${word(topic)} --wide`,
  );
}
