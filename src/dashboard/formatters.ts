/** Formats numbers, durations and the names of tasks. */
import type { TopTopics } from '../api/queue.ts';
import { isFromKey } from '../core/message-keys.ts';
import { isFiringId } from '../core/schedule.ts';
import { shortIdOf } from '../core/short-id.ts';
import { count, counted, duration } from '../core/text.ts';

export { count, counted, size } from '../core/text.ts';

/** The text to put before a count that is only a lower bound. */
export const atLeast = (isLowerBound: boolean): string => (isLowerBound ? 'at least ' : '');

/** Describes a sample of the `total` active topics, as in `202 of 500,603 topics`. Null: the answer covers them all. */
export const sampleOf = (
  answer: Pick<TopTopics, 'isSampled' | 'isLowerBound' | 'sampledTopics'>,
  total: number,
): string | null =>
  answer.isLowerBound
    ? `a sample of ${counted(answer.sampledTopics, 'topic')}`
    : answer.isSampled && answer.sampledTopics < total
      ? `${count(answer.sampledTopics)} of ${counted(total, 'topic')}`
      : null;

/** Formats a duration in at most two units. It omits fractions, which would flicker. */
export const brief = (ms: number): string => duration(ms < 1000 ? ms : Math.floor(ms / 1000) * 1000);

/** Formats a duration for a table column. From one minute upwards, it omits the seconds. */
export const roughly = (ms: number): string => brief(ms < 60_000 ? ms : ms - (ms % 60_000));

/** Formats a local time, as in `17:03:12`. */
export const timeOfDay = (at: number): string => new Date(at).toLocaleTimeString('en-GB');

/** Formats a rate, with fractions only below 10: `0.04`, `0.4`, `17`, `1,204`. */
export const rate = (value: number): string =>
  value.toLocaleString('en-US', value < 10 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });

export const capitalized = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);

const NAME_CHARACTERS = 64;

/** Shortens a long name in its middle, because URLs and paths differ at their end. */
export function shortened(name: string): string {
  const characters = [...name];
  if (characters.length <= NAME_CHARACTERS) return name;
  return `${characters.slice(0, NAME_CHARACTERS / 2 - 1).join('')}…${characters.slice(-NAME_CHARACTERS / 2).join('')}`;
}

/** The message id that the producer gave, or else the short id. */
export const taskName = ({ id, messageId }: { readonly id: string; readonly messageId: string | null }): string =>
  messageId === null || isFromKey(messageId) || isFiringId(messageId) ? shortIdOf(id) : messageId;
