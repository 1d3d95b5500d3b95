/**
 * Confines the operations on schedules to the prefixes of an API key. The key sees a schedule if both its name and its
 * topic begin with a prefix. Without the rule for names, a key could probe which schedule names other tenants use.
 */
import type { FullArgs, Implementations, NamesWith } from '../../api/operations/index.ts';
import type { QueueMethods, ScheduleInfo, ScheduleInput, SchedulePage, ScheduleSummary } from '../../api/queue.ts';
import { checkScheduleName, checkSchedulesRequest, scheduleNotFound } from '../../api/validate.ts';
import { mayUse } from '../../core/api-key.ts';
import { KEY_SCHEDULES } from '../../core/bounds.ts';
import { QueueError, show } from '../../core/errors.ts';
import { checkTopics } from '../../core/names.ts';
import { Semaphore } from '../../core/semaphore.ts';

/** The page size for listing schedules. It is small, because the store reads each schedule with its payload. */
const SCHEDULES_PER_READ = 100;
/**
 * The limit of waiting `setSchedule` calls per API key. A disconnect does not cancel such a call, so without a limit
 * they could pile up.
 */
const MAX_WAITING = 16;

export const outsidePrefixes = (what: 'topics' | 'schedules', prefixes: readonly string[]): QueueError =>
  new QueueError('forbidden', `This key is for ${what} whose names begin with ${prefixes.map(show).join(' or ')}`);

export function scopedSchedules(
  queue: QueueMethods,
  prefixes: readonly string[],
): Implementations<NamesWith<{ tag: 'schedules' }>> {
  /** Runs the key's `setSchedule` calls in sequence, so that they cannot exceed its quota together. */
  const setting = new Semaphore(1);

  function checkName(name: string): void {
    if (!mayUse(prefixes, checkScheduleName(name))) throw outsidePrefixes('schedules', prefixes);
  }

  /** Finds a schedule by name, or returns null. Unlike `schedule`, it parses no payload. */
  async function summaryOf(name: string): Promise<ScheduleSummary | null> {
    const [first] = (await queue.schedules({ prefix: name, limit: 1 })).schedules;
    return first?.name === name ? first : null;
  }

  async function schedule(name: string): Promise<ScheduleInfo> {
    const found = mayUse(prefixes, checkScheduleName(name)) ? await queue.schedule(name) : null;
    if (found === null || !mayUse(prefixes, found.topic)) throw scheduleNotFound(name);
    return found;
  }

  async function schedules(request: FullArgs<'schedules'>[0]): Promise<SchedulePage> {
    const { limit, prefix: asked } = checkSchedulesRequest(request);
    const found: ScheduleSummary[] = [];
    // Reads only the ranges of the key's prefixes, because other tenants may have very many schedules.
    for (const prefix of mayUse(prefixes, asked) ? [asked] : prefixes.filter((own) => own.startsWith(asked))) {
      for (let { after } = request, isMore = true; isMore && found.length < limit; isMore = after !== undefined) {
        const page = await queue.schedules({ limit: SCHEDULES_PER_READ, prefix, ...(after && { after }) });
        found.push(...page.schedules.filter(({ topic }) => mayUse(prefixes, topic)));
        after = page.after;
      }
    }
    const page = found.slice(0, limit);
    return page.length < limit ? { schedules: page } : { schedules: page, after: page.at(-1)!.name };
  }

  /**
   * Enforces the key's quota of schedules. Schedules run without requests, so rate limits cannot bound their cost
   * (Q10).
   */
  async function checkQuota(name: string, input: ScheduleInput): Promise<void> {
    const { all, bySecond } = KEY_SCHEDULES;
    const others = (await schedules({ limit: all + 1 })).schedules.filter((other) => other.name !== name);
    if (others.length < all && (!hasSeconds(input) || others.filter(hasSeconds).length < bySecond)) return;
    throw new QueueError(
      'forbidden',
      `${show(name)}: a key with prefixes can have ${all} schedules, and ${bySecond} of them with a field for seconds; delete one, or use a key for all topics`,
    );
  }

  async function set(name: string, input: ScheduleInput): Promise<ScheduleInfo> {
    const before = await summaryOf(name);
    if (before !== null && !mayUse(prefixes, before.topic)) {
      throw new QueueError('forbidden', `${show(name)}: a schedule outside the topics of this key has this name`);
    }
    if (before === null || (hasSeconds(input) && !hasSeconds(before))) await checkQuota(name, input);
    return queue.setSchedule(name, input);
  }

  return {
    schedule,
    schedules,
    async setSchedule(name, input) {
      checkName(name);
      if (!mayUse(prefixes, checkTopics(input?.topic))) throw outsidePrefixes('topics', prefixes);
      if (setting.waiting >= MAX_WAITING)
        throw new QueueError('busy', `This key is setting ${MAX_WAITING} other schedules; try again in a moment`);
      return setting.run(() => set(name, input));
    },
    async deleteSchedule(name) {
      checkName(name);
      const found = await summaryOf(name);
      if (found === null || !mayUse(prefixes, found.topic)) throw scheduleNotFound(name);
      return queue.deleteSchedule(name);
    },
  };
}

/** Whether the pattern has a field for seconds, so that the schedule may fire more than once a minute. */
const hasSeconds = ({ pattern }: { readonly pattern: string }): boolean => pattern.trim().split(/\s+/).length > 5;
