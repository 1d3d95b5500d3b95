/**
 * A scoped queue is the view that an API key with prefixes has of the queue. Topics outside the prefixes appear not to
 * exist:
 *
 * - A read gets the same answer as for an unknown topic, and lists omit the topic.
 * - A write is refused before the queue reads the topic.
 * - A lease call gets only tasks inside the prefixes, and lease ids of other topics are invalid.
 *
 * The column `scope` in the table of operations selects the rule for each operation.
 */

import { randomUUID } from 'node:crypto';
import { enqueueInParts, refusal } from '../../api/enqueue-parts.ts';
import { listTopicsBelow } from '../../api/list-topics.ts';
import {
  type FullArgs,
  type Implementations,
  invoke,
  type NamesWith,
  OPERATIONS,
  type QueueOperation,
} from '../../api/operations/index.ts';
import { storesSettings, takesOptions } from '../../api/operations/operation.ts';
import { QueueBase } from '../../api/operations/queue-base.ts';
import type {
  EnqueueOptions,
  LeaseRequest,
  QueueMethods,
  SettleItem,
  SettleRequest,
  SettleResult,
  TaskFlow,
  TaskInput,
  TopicPage,
} from '../../api/queue.ts';
import { mayUse, narrowPrefix } from '../../core/api-key.ts';
import { DEFAULT_LIMITS } from '../../core/bounds.ts';
import { ERROR_CODES, QueueError } from '../../core/errors.ts';
import { parseLeaseToken } from '../../core/lease-token.ts';
import { checkSelector, checkTopics, isPrefix } from '../../core/names.ts';
import { Semaphore } from '../../core/semaphore.ts';
import { outsidePrefixes, scopedSchedules } from './scoped-schedules.ts';

/** The part of a queue that a request's handler can use. */
export type TopicQueue = QueueMethods & TaskFlow;

/** A topic name that never exists. A read of a topic outside the key's prefixes uses this name instead. */
const NOWHERE = `nowhere-${randomUUID()}`;
/** A lease id that is never valid. A settlement for a topic outside the key's prefixes uses this id instead. */
const NO_LEASE = '';

/**
 * The most concurrent changes of prefix settings for one key. Concurrent changes can all pass the quota check before
 * any is stored, so this bounds the overshoot.
 */
const PARALLEL_PREFIX_CHANGES = 16;

export class ScopedQueue extends QueueBase implements TopicQueue {
  readonly #queue: TopicQueue;
  readonly #prefixes: readonly string[];
  readonly #prefixChanges = new Semaphore(PARALLEL_PREFIX_CHANGES);
  readonly #custom: Implementations<QueueOperation & NamesWith<{ scope: 'custom' }>>;

  /** Limits `queue` to the topics with these prefixes. @param prefixes sorted, and without overlaps */
  constructor(queue: TopicQueue, prefixes: readonly string[]) {
    super((name, args) => this.#dispatch(name, args));
    this.#queue = queue;
    this.#prefixes = prefixes;
    this.#custom = {
      ...scopedSchedules(queue, prefixes),
      topics: (request) => this.#listTopics(request),
      watchLeases: (request) => this.#watchLeases(request),
      history: async (scope, options) => {
        if (!mayUse(prefixes, checkTopics(scope))) throw outsidePrefixes('topics', prefixes);
        return queue.history(scope, options);
      },
      trends: async () => {
        const { trends } = await queue.trends();
        return {
          trends: trends.filter(({ scope, baseline }) => mayUse(prefixes, scope) && mayUse(prefixes, baseline)),
        };
      },
    };
  }

  async #dispatch(name: QueueOperation, args: readonly unknown[]): Promise<unknown> {
    const operation = OPERATIONS[name];
    switch (operation.scope) {
      case 'topic': {
        const topic = args[0] as string;
        if (operation.writes) this.#checkWritable(topic);
        if (isPrefix(topic) && storesSettings(operation, args))
          return this.#prefixChanges.run(() =>
            this.checkPrefixQuota(topic).then(() => invoke(this.#queue, name, args)),
          );
        if (mayUse(this.#prefixes, checkTopics(topic))) return invoke(this.#queue, name, args);
        // Refuses `drained` for a prefix wider than the key's, such as `a/*` for a key limited to `a/b/`. Otherwise the
        // code below would ask about the empty topic `NOWHERE`, and answer "drained" even while `a/b/` has tasks.
        if (name === 'drained' && isPrefix(topic) && narrowPrefix(this.#prefixes, topic.slice(0, -1)).length > 0)
          throw outsidePrefixes('topics', this.#prefixes);
        const answer = await invoke(this.#queue, name, args.with(0, NOWHERE));
        return (answer as { topic?: string } | undefined)?.topic === NOWHERE
          ? { ...(answer as object), topic }
          : answer;
      }
      case 'filter': {
        const count = (operation.params?.length ?? 0) + (takesOptions(operation) ? 1 : 0);
        return invoke(this.#queue, name, [...args.slice(0, count), this.#prefixes]);
      }
      case 'custom':
        return invoke(this.#custom, name as NamesWith<{ scope: 'custom' }> & QueueOperation, args);
      case 'refuse':
        throw new QueueError('forbidden', 'This call needs a key for all topics; this key is limited by prefixes');
    }
  }

  async enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions) {
    this.#checkWritable(topic);
    return this.#queue.enqueue(topic, tasks, options);
  }

  enqueueMany: TopicQueue['enqueueMany'] = (tasks, options) =>
    enqueueInParts(
      tasks,
      { ...options, tenant: this.#prefixes },
      (topic) => mayUse(this.#prefixes, topic),
      (isInside, part, ofPart) => {
        if (isInside) return this.#queue.enqueueMany(part, ofPart);
        const forbidden = refusal(outsidePrefixes('topics', this.#prefixes));
        return part.map(() => forbidden);
      },
    );

  async lease(request: LeaseRequest = {}) {
    return this.#queue.lease({ ...request, topics: this.#narrow(request.topics) });
  }

  async settle(request: SettleRequest): Promise<SettleResult> {
    const { ack, nack, extend, progress, release } = request;
    const result = await this.#queue.settle({
      ...(ack && { ack: this.#maskLeaseIds(ack) }),
      ...(nack && { nack: this.#maskLeaseIds(nack) }),
      ...(extend && { extend: this.#maskLeaseIds(extend) }),
      ...(progress && { progress: this.#maskLeaseIds(progress) }),
      ...(release && { release: this.#maskLeaseIds(release) }),
    });
    return {
      ack: restoreLeaseIds(ack, result.ack),
      nack: restoreLeaseIds(nack, result.nack),
      extend: restoreLeaseIds(extend, result.extend),
      progress: restoreLeaseIds(progress, result.progress),
      release: restoreLeaseIds(release, result.release),
    };
  }

  async #watchLeases(...[request]: FullArgs<'watchLeases'>) {
    const foreign = request.leaseIds.filter((leaseId) => this.#isForeign(leaseId));
    if (foreign.length === 0) return this.#queue.watchLeases(request);
    const detail = ERROR_CODES['lease-lost'];
    return { ended: foreign.map((leaseId) => ({ leaseId, cause: 'lease-lost' as const, detail })) };
  }

  async #listTopics({ prefix = '', limit = DEFAULT_LIMITS.page, after }: FullArgs<'topics'>[0]): Promise<TopicPage> {
    const prefixes = narrowPrefix(this.#prefixes, prefix);
    return listTopicsBelow(prefixes, (request) => this.#queue.topics(request), { limit, after });
  }

  /** Checks that the key may write to a topic. @throws QueueError `topic-invalid`, `forbidden` */
  #checkWritable(topic: string): void {
    if (!mayUse(this.#prefixes, checkTopics(topic))) throw outsidePrefixes('topics', this.#prefixes);
  }

  /** Intersects the topics of a lease request with the key's prefixes. */
  #narrow(topics: readonly string[] = ['*']): readonly string[] {
    const [names, narrowed] = [new Set<string>(), new Set<string>()];
    for (const [index, selector] of topics.entries()) {
      const { text, prefix } = checkSelector(selector, `/topics/${index}`);
      if (prefix) for (const one of narrowPrefix(this.#prefixes, text)) narrowed.add(one);
      else if (mayUse(this.#prefixes, text)) names.add(text);
    }
    const prefixes = [...narrowed];
    const inside = [...[...names].filter((name) => !mayUse(prefixes, name)), ...prefixes.map((prefix) => `${prefix}*`)];
    return inside.length === 0 ? [NOWHERE] : inside;
  }

  #maskLeaseIds<T extends { readonly leaseId: string }>(items: readonly T[]): readonly T[] {
    return items.map((item) => (this.#isForeign(item.leaseId) ? { ...item, leaseId: NO_LEASE } : item));
  }

  #isForeign(leaseId: string): boolean {
    const token = parseLeaseToken(leaseId);
    return token !== null && !mayUse(this.#prefixes, token.place.topic);
  }
}

const restoreLeaseIds = (
  items: readonly { readonly leaseId: string }[] = [],
  results: readonly SettleItem[],
): readonly SettleItem[] => results.map((result, index) => ({ ...result, leaseId: items[index]!.leaseId }));
