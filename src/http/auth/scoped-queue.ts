import { randomUUID } from 'node:crypto';
import type {
  DeadLetterSummary,
  EnqueueOptions,
  EnqueueResult,
  Explanation,
  LeasedTask,
  LeaseRequest,
  ListRequest,
  Queue,
  RedriveRequest,
  RedriveResult,
  ScheduleInfo,
  ScheduleInput,
  SchedulePage,
  ScheduleSummary,
  SettingsPatch,
  SettleItem,
  SettleRequest,
  SettleResult,
  TaskInfo,
  TaskInput,
  TaskPage,
  TopicCursors,
  TopicInfo,
  TopicPage,
  TopicSummary,
  TopTopics,
  TopTopicsRequest,
} from '../../api/queue.ts';
import { checkScheduleName, scheduleNotFound } from '../../api/validate.ts';
import { mayUse, narrowPrefix } from '../../core/api-key.ts';
import { KEY_SCHEDULES, SCHEDULE_PAGE } from '../../core/bounds.ts';
import { QueueError, show } from '../../core/errors.ts';
import { parseLeaseToken } from '../../core/lease-token.ts';
import { checkSelector, checkTopics } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';

/** The calls of a queue that are about topics. Callers see nothing else. */
export type TopicQueue = Omit<
  Queue,
  | 'enqueue'
  | 'endLeasesOfKeys'
  | 'workers'
  | 'status'
  | 'servers'
  | 'busiest'
  | 'measures'
  | 'backup'
  | 'readiness'
  | 'stop'
> & {
  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
};

/** No topic has this name. A read of a topic outside the key is answered as for this one. */
const NOWHERE = `nowhere-${randomUUID()}`;
/** Schedules that a list reads at once. The store reads them with their payloads. */
const SCHEDULES_AT_ONCE = 100;
/** No lease has this id. */
const NO_LEASE = '';

/**
 * The queue as a key sees it that is limited to some prefixes. Topics outside look as if they did not exist:
 *
 * - Reads of them are answered as for an unknown topic. Lists leave them out.
 * - Changes of them are refused before the queue looks at the topic.
 * - A lease call gets tasks only from topics inside. Lease ids of other topics are unknown.
 * - A schedule is inside if its name and its topic are. All schedules share their names, so a key that could take any name
 *   would find out which exist.
 */
export class ScopedQueue implements TopicQueue {
  readonly #queue: TopicQueue;
  readonly #prefixes: readonly string[];
  /** The key sets one schedule at a time, so that concurrent calls cannot exceed its limit. */
  #lastSet: Promise<unknown> = Promise.resolve();

  /** @param prefixes none of them begins with another one, and they are in order */
  constructor(queue: TopicQueue, prefixes: readonly string[]) {
    this.#queue = queue;
    this.#prefixes = prefixes;
  }

  // ── tasks ─────────────────────────────────────────────────────────────────────────────────────────────────────

  async enqueue(
    topic: string,
    tasks: readonly TaskInput[],
    options?: EnqueueOptions,
  ): Promise<readonly EnqueueResult[]> {
    this.#mayChange(topic);
    return this.#queue.enqueue(topic, tasks, { ...options, tenant: this.#prefixes });
  }

  async lease(request: LeaseRequest = {}): Promise<readonly LeasedTask[]> {
    return this.#queue.lease({ ...request, topics: this.#narrowed(request.topics) });
  }

  async settle(request: SettleRequest): Promise<SettleResult> {
    const { ack, nack, extend, progress, release } = request;
    const result = await this.#queue.settle({
      ...(ack && { ack: this.#known(ack) }),
      ...(nack && { nack: this.#known(nack) }),
      ...(extend && { extend: this.#known(extend) }),
      ...(progress && { progress: this.#known(progress) }),
      ...(release && { release: this.#known(release) }),
    });
    return {
      ack: asAsked(ack, result.ack),
      nack: asAsked(nack, result.nack),
      extend: asAsked(extend, result.extend),
      progress: asAsked(progress, result.progress),
      release: asAsked(release, result.release),
    };
  }

  async endLeases(worker: string): Promise<void> {
    return this.#queue.endLeases(worker, this.#prefixes);
  }

  async task(topic: string, id: string, options?: Parameters<Queue['task']>[2]): Promise<TaskInfo> {
    return this.#queue.task(this.#seen(topic), id, options);
  }

  async taskByMessageId(topic: string, messageId: string): Promise<TaskInfo> {
    return this.#queue.taskByMessageId(this.#seen(topic), messageId);
  }

  async tasks(topic: string, request?: ListRequest): Promise<TaskPage> {
    return this.#queue.tasks(this.#seen(topic), request);
  }

  async cancel(topic: string, id: string, reason?: string): Promise<TaskInfo> {
    this.#mayChange(topic);
    return this.#queue.cancel(topic, id, reason);
  }

  async reschedule(topic: string, id: string, change: Parameters<Queue['reschedule']>[2]): Promise<TaskInfo> {
    this.#mayChange(topic);
    return this.#queue.reschedule(topic, id, change);
  }

  // ── topics ────────────────────────────────────────────────────────────────────────────────────────────────────

  async topic(topic: string): Promise<TopicInfo> {
    return this.#queue.topic(this.#seen(topic));
  }

  async drained(topic: string, options?: Parameters<Queue['drained']>[1]): Promise<boolean> {
    return this.#queue.drained(this.#seen(topic), options);
  }

  async configure(topic: string, patch: SettingsPatch): Promise<TopicInfo> {
    this.#mayChange(topic);
    return this.#queue.configure(topic, patch);
  }

  async pause(topic: string): Promise<TopicInfo> {
    this.#mayChange(topic);
    return this.#queue.pause(topic);
  }

  async resume(topic: string): Promise<TopicInfo> {
    this.#mayChange(topic);
    return this.#queue.resume(topic);
  }

  async purge(topic: string, options?: Parameters<Queue['purge']>[1]): Promise<void> {
    this.#mayChange(topic);
    return this.#queue.purge(topic, options);
  }

  async redrive(topic: string, request?: RedriveRequest): Promise<RedriveResult> {
    this.#mayChange(topic);
    return this.#queue.redrive(topic, request);
  }

  async cursors(topic: string): Promise<TopicCursors> {
    return { ...(await this.#queue.cursors(this.#seen(topic))), topic };
  }

  async why(topic: string, id?: string): Promise<Explanation> {
    return { ...(await this.#queue.why(this.#seen(topic), id)), topic };
  }

  async topics({ prefix = '', limit = 100, after }: Parameters<Queue['topics']>[0] = {}): Promise<TopicPage> {
    const found: TopicSummary[] = [];
    for (const one of narrowPrefix(this.#prefixes, prefix)) {
      // If the page is full, this only checks whether there is one more.
      const isFull = found.length === limit;
      const request = { prefix: one, limit: isFull ? 1 : limit - found.length, ...(after !== undefined && { after }) };
      const page = await this.#queue.topics(request);
      if (!isFull) found.push(...page.topics);
      const goesOn = isFull ? page.topics.length > 0 : page.after !== undefined;
      if (goesOn) return { topics: found, after: found.at(-1)!.topic };
    }
    return { topics: found };
  }

  async topTopics(request: TopTopicsRequest = {}): Promise<TopTopics> {
    return this.#queue.topTopics(request, this.#prefixes);
  }

  async deadLetterSummary(prefix?: string): Promise<DeadLetterSummary> {
    return this.#queue.deadLetterSummary(prefix, this.#prefixes);
  }

  // ── schedules ─────────────────────────────────────────────────────────────────────────────────────────────────

  async setSchedule(name: string, schedule: ScheduleInput): Promise<ScheduleInfo> {
    this.#mayName(name);
    this.#mayChange(schedule?.topic);
    const set = this.#lastSet.then(() => this.#setSchedule(name, schedule));
    this.#lastSet = set.catch(() => {});
    return set;
  }

  async #setSchedule(name: string, schedule: ScheduleInput): Promise<ScheduleInfo> {
    const before = await this.#queue.schedule(name).catch(unlessMissing);
    if (before !== null && !mayUse(this.#prefixes, before.topic)) {
      throw new QueueError('forbidden', `${show(name)}: a schedule outside the topics of this key has this name`);
    }
    if (before === null || (isBySecond(schedule) && !isBySecond(before))) await this.#mayAdd(name, schedule);
    return this.#queue.setSchedule(name, schedule);
  }

  /** A schedule costs the server time without any call, so turns cannot bound it (Q10). @throws QueueError `forbidden` */
  async #mayAdd(name: string, schedule: ScheduleInput): Promise<void> {
    const { all, bySecond } = KEY_SCHEDULES;
    const others = (await this.schedules({ limit: all + 1 })).schedules.filter((other) => other.name !== name);
    if (others.length < all && (!isBySecond(schedule) || others.filter(isBySecond).length < bySecond)) return;
    throw new QueueError(
      'forbidden',
      `${show(name)}: a key with prefixes can have ${all} schedules, and ${bySecond} of them with a field for seconds; delete one, or use a key for all topics`,
    );
  }

  async schedule(name: string): Promise<ScheduleInfo> {
    const isInside = mayUse(this.#prefixes, checkScheduleName(name));
    const found = isInside ? await this.#queue.schedule(name) : null;
    if (found === null || !mayUse(this.#prefixes, found.topic)) throw scheduleNotFound(name);
    return found;
  }

  async deleteSchedule(name: string): Promise<void> {
    this.#mayName(name);
    await this.schedule(name);
    return this.#queue.deleteSchedule(name);
  }

  async schedules(request: Parameters<Queue['schedules']>[0] = {}): Promise<SchedulePage> {
    const limit = optionalInteger(request.limit, '/limit', 1, SCHEDULE_PAGE) ?? 100;
    const found: ScheduleSummary[] = [];
    const from = request.after === undefined ? '' : checkScheduleName(request.after, '/after');
    // Only the ranges of the key's prefixes: other tenants may have very many schedules.
    for (const prefix of this.#prefixes) {
      if (found.length >= limit) break;
      // A page begins behind a name, so it lacks a schedule that has the prefix itself as its name.
      const first = from < prefix ? await this.schedule(prefix).catch(unlessMissing) : null;
      if (first !== null) found.push(withoutTask(first));
      let after: string | undefined = [from, prefix].sort()[1];
      while (after?.startsWith(prefix) && found.length < limit) {
        const page: SchedulePage = await this.#queue.schedules({ limit: SCHEDULES_AT_ONCE, after });
        found.push(...page.schedules.filter((one) => one.name.startsWith(prefix) && this.#mayUseBoth(one)));
        after = page.after;
      }
    }
    const schedules = found.slice(0, limit);
    return schedules.length < limit ? { schedules } : { schedules, after: schedules.at(-1)!.name };
  }

  /** @throws QueueError `topic-invalid`; `forbidden` for a topic outside */
  #mayChange(topic: string): void {
    if (!mayUse(this.#prefixes, checkTopics(topic))) throw this.#outside('topics');
  }

  #mayName(schedule: string): void {
    if (!mayUse(this.#prefixes, checkScheduleName(schedule))) throw this.#outside('schedules');
  }

  #mayUseBoth({ name, topic }: Pick<ScheduleSummary, 'name' | 'topic'>): boolean {
    return mayUse(this.#prefixes, name) && mayUse(this.#prefixes, topic);
  }

  #outside(what: string): QueueError {
    return new QueueError(
      'forbidden',
      `This key is for ${what} whose names begin with ${this.#prefixes.map(show).join(' or ')}`,
    );
  }

  /** The topic as a read asks for it. @throws QueueError `topic-invalid` */
  #seen(topic: string): string {
    return mayUse(this.#prefixes, checkTopics(topic)) ? topic : NOWHERE;
  }

  #narrowed(topics: readonly string[] = ['*']): readonly string[] {
    const names = new Set<string>();
    const prefixes: string[] = [];
    for (const [index, selector] of topics.entries()) {
      const { text, prefix } = checkSelector(selector, `/topics/${index}`);
      if (prefix) prefixes.push(...narrowPrefix(this.#prefixes, text));
      else if (mayUse(this.#prefixes, text)) names.add(text);
    }
    const inside = [
      ...[...names].filter((name) => !mayUse(prefixes, name)),
      ...[...new Set(prefixes)].map((one) => `${one}*`),
    ];
    return inside.length === 0 ? [NOWHERE] : inside;
  }

  /** Replaces the lease ids of topics outside. */
  #known<T extends { readonly leaseId: string }>(items: readonly T[]): readonly T[] {
    return items.map((item) => {
      const token = parseLeaseToken(item.leaseId);
      return token === null || mayUse(this.#prefixes, token.place.topic) ? item : { ...item, leaseId: NO_LEASE };
    });
  }
}

/** Gives the results the lease ids of the request. */
const asAsked = (
  asked: readonly { readonly leaseId: string }[] = [],
  results: readonly SettleItem[],
): readonly SettleItem[] => results.map((result, nth) => ({ ...result, leaseId: asked[nth]!.leaseId }));

/** Whether the pattern has a field for seconds, so that the schedule may fire more often than once a minute. */
const isBySecond = ({ pattern }: { readonly pattern: string }): boolean => pattern.trim().split(/\s+/).length > 5;

const withoutTask = ({
  payload: _payload,
  metadata: _metadata,
  next: _next,
  ...summary
}: ScheduleInfo): ScheduleSummary => summary;

function unlessMissing(error: unknown): null {
  if (error instanceof QueueError && error.code === 'schedule-not-found') return null;
  throw error;
}
