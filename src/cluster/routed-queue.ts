/**
 * A routed queue takes the calls of one API key to the owners of their topics. The column `route` in the table of
 * operations says which owners answer a call, and `router.ts` reaches them.
 */
import { copyInput } from '../api/copy-input.ts';
import { invoke, OPERATIONS, type QueueOperation } from '../api/operations/index.ts';
import { withIdempotencyKey } from '../api/operations/operation.ts';
import { QueueBase } from '../api/operations/queue-base.ts';
import type {
  EnqueueOptions,
  EnqueueResult,
  LeasedTask,
  LeaseRequest,
  Queue,
  SettleItem,
  SettleRequest,
  SettleResult,
  TaskFlow,
  TaskInput,
} from '../api/queue.ts';
import { RELEASE_FAILED, type ReleaseContext, releaseUndelivered } from '../api/release-undelivered.ts';
import { traceLease } from '../api/traced-calls.ts';
import { WAIT_MS } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { parseLeaseToken } from '../core/lease-token.ts';
import { shardOf } from '../core/message-keys.ts';
import { isPrefix } from '../core/names.ts';
import { optionalInteger } from '../core/numbers.ts';
import type { PresentWorker } from '../core/present-workers.ts';
import { MERGES } from '../engine/bindings.ts';
import { checkShape, KINDS, refused } from '../engine/commands/settle.ts';
import { enqueueAtOwner, enqueueAtOwners } from './enqueue-at-owners.ts';
import type { LeaseFanOut } from './lease-fan-out.ts';
import type { Membership } from './membership.ts';
import { SLOW_PEER_MS } from './peer-client.ts';
import { PEER_METHODS } from './peer-methods.ts';
import { type PrefixCalls, prefixCalls } from './prefix-calls.ts';
import type { Router } from './router.ts';
import { watchLeasesAtOwners } from './watch-leases-at-owners.ts';

/** The placeholder owner name for a shard without a live owner. */
const NOBODY = 'nobody';
/**
 * Settlements for an ownerless shard wait for a new owner, but fail once shards have been ownerless for this long. The
 * limit is short, because a worker sends the settlements of all its topics in one batch. While that batch waits, the
 * worker's leases in healthy topics could run out.
 */
const SETTLE_WAIT_MS = 5_000;

export class RoutedQueue extends QueueBase implements TaskFlow {
  readonly #self: Membership;
  readonly #router: Router;
  readonly #prefixCalls: PrefixCalls;
  readonly #leasing: LeaseFanOut;

  constructor(self: Membership, router: Router, leasing: LeaseFanOut) {
    super((name, args) => this.#dispatch(name, args.map(copyInput)));
    this.#self = self;
    this.#router = router;
    this.#prefixCalls = prefixCalls(self, router);
    this.#leasing = leasing;
  }

  async #dispatch(name: QueueOperation, args: readonly unknown[]): Promise<unknown> {
    if (name === 'drained') return this.#waitForDrain(args[0] as string, args[1] as object);
    if (name === 'endLeases') {
      const [worker, prefixes = null] = args as readonly [string, PresentWorker['prefixes']?];
      // Ends only leases granted up to now. While this call waits for a failover, the worker may return and lease more.
      const leasedUntil = this.#self.env.now();
      if (await this.#isConnectedElsewhere({ worker, prefixes })) return;
      return this.#route(name, [worker, prefixes, leasedUntil]);
    }
    return this.#route(name, withIdempotencyKey(OPERATIONS[name], args, this.#self.env.token));
  }

  async #route(name: QueueOperation, args: readonly unknown[]): Promise<unknown> {
    const { route } = OPERATIONS[name];
    if (route === 'meta') return this.#router.of(null, name, args as never);
    if (route === 'leases') return watchLeasesAtOwners(this.#router, this.#self.joined, args[0] as never);
    if (route === 'all') {
      const answers = await (PEER_METHODS[name].bulk
        ? this.#router.eachShard(name, () => args as never)
        : this.#router.each(name, args as never));
      return invoke(MERGES, name as keyof typeof MERGES, [answers, ...args]);
    }
    const topic = args[0] as string;
    if (route === 'topic-or-prefix' && isPrefix(topic))
      return invoke(this.#prefixCalls, name as keyof PrefixCalls, args);
    return this.#router.of(String(topic), name, args as never);
  }

  /** Waits until a topic or prefix is drained. It repeats shorter waits, because each call to a peer has a time-out. */
  async #waitForDrain(
    topic: string,
    { timeoutMs, signal }: { timeoutMs?: number; signal?: AbortSignal },
  ): Promise<boolean> {
    const { env } = this.#self;
    const ms = optionalInteger(timeoutMs, '/timeoutMs', 0, Number.MAX_SAFE_INTEGER);
    const deadline = env.monotonic() + (ms ?? Number.POSITIVE_INFINITY);
    do {
      const leftMs = Math.min(WAIT_MS, Math.max(0, Math.ceil(deadline - env.monotonic())));
      if (await this.#route('drained', [topic, { timeoutMs: leftMs, ...(signal && { signal }) }])) return true;
    } while (env.monotonic() < deadline && !signal?.aborted && !this.#self.isStopped);
    return false;
  }

  #isConnectedElsewhere(present: PresentWorker): Promise<boolean> {
    return this.#router.untilOwned('endLeases', [present.worker], async ({ members }) => {
      // Skips servers without an address, which cannot be called. The worker cannot have reconnected to such a server,
      // because that server reports "not ready".
      const others = members.servers.filter(({ name, address }) => name !== members.name && address !== null);
      const answers = await Promise.all(
        others.map((server) => this.#router.tryCall<boolean>(server, 'isPresent', [present], SLOW_PEER_MS)),
      );
      // Throws `not-owner` to make `untilOwned` retry: the worker may be connected to a server that gave no answer.
      if (answers.includes(null)) throw new QueueError('not-owner');
      return answers.includes(true);
    });
  }

  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  enqueue(topic: string, task: TaskInput, options?: EnqueueOptions): Promise<EnqueueResult>;
  enqueue(topic: string, input: never, options: EnqueueOptions = {}): Promise<never> {
    return enqueueAtOwner(this.#router, topic, copyInput(input), copyInput(options)) as Promise<never>;
  }

  enqueueMany: Queue['enqueueMany'] = (tasks, options = {}) =>
    enqueueAtOwners(this.#router, copyInput(tasks), copyInput(options));

  async lease(request: LeaseRequest = {}): Promise<readonly LeasedTask[]> {
    const tasks = await traceLease(() => this.#leasing.lease(copyInput(request), () => this.#self.isStopped));
    // An aborted call normally means that the worker has left, so its tasks are released. During shutdown, however,
    // this server itself aborts calls whose workers are still connected. The tasks then go on to the HTTP server, which
    // releases them if it cannot deliver them.
    if (tasks.length > 0 && request.signal?.aborted && !this.#self.isStopped) {
      await this.releaseUndelivered(tasks.map(({ leaseId }) => leaseId));
      return [];
    }
    if (tasks.length === 0 && this.#self.isStopped && !request.signal?.aborted) throw new QueueError('shutting-down');
    return tasks;
  }

  /** Releases leases that no worker has received. `settle` waits for the owners, also during a failover. */
  protected releaseUndelivered(leaseIds: readonly string[]): Promise<void> {
    const context: ReleaseContext = {
      timer: this.#self.env.timer,
      settle: (request) => this.settle(request),
      isOver: () => this.#self.isStopped,
      onError: (err) => this.#self.warn({ err }, RELEASE_FAILED),
    };
    return releaseUndelivered(context, leaseIds);
  }

  async settle(request: SettleRequest): Promise<SettleResult> {
    checkShape(request);
    return this.#settle(byKind((kind) => copyInput(request[kind])) as SettleRequest);
  }

  async #settle(request: SettleRequest): Promise<SettleResult> {
    const result = await this.#router.untilOwned('settle', [request], ({ members }) => {
      const parts = this.#partsOf(request);
      if (parts.size > 1) return this.#settleEach(request, parts);
      const [owner = members.name] = parts.keys();
      if (owner === NOBODY && members.ownerlessMs > SETTLE_WAIT_MS)
        throw new QueueError('store-unavailable', 'No server has taken over this topic yet. Send the report again.');
      return this.#router.named(owner, 'settle', [request]);
    });
    if (!KINDS.some((kind) => result[kind].some(hasMoved))) return result;
    const moved = byKind((kind) =>
      (request[kind] ?? []).filter((_, index) => hasMoved(result[kind][index]!)),
    ) as SettleRequest;
    const retried = await this.#settleEach(moved, this.#partsOf(moved));
    return byKind((kind) => {
      const answers = [...retried[kind]];
      return result[kind].map((item) => (hasMoved(item) ? answers.shift()! : item));
    });
  }

  /** Groups the items by owner. An item with a malformed lease id goes to the local engine, which refuses it. */
  #partsOf(request: SettleRequest): ReadonlyMap<string, SettleRequest> {
    const { members, store } = this.#self.joined;
    const ownerOf = (leaseId: unknown): string => {
      const token = typeof leaseId === 'string' ? parseLeaseToken(leaseId) : null;
      return token === null
        ? members.name
        : (members.ownerOf(shardOf(token.place.topic, store.shards))?.name ?? NOBODY);
    };
    const parts = new Map<string, Record<string, unknown[]>>();
    for (const [kind, items] of Object.entries(request)) {
      for (const item of items ?? []) {
        const owner = ownerOf(item.leaseId);
        const part = parts.getOrInsertComputed(owner, () => ({}));
        part[kind] ??= [];
        part[kind].push(item);
      }
    }
    return parts as ReadonlyMap<string, SettleRequest>;
  }

  async #settleEach(request: SettleRequest, parts: ReadonlyMap<string, SettleRequest>): Promise<SettleResult> {
    const outcomes = await Promise.allSettled([...parts.values()].map((part) => this.#settle(part)));
    const answers = outcomes.flatMap((outcome) => {
      if (outcome.status === 'fulfilled') return outcome.value;
      if (outcome.reason instanceof QueueError && outcome.reason.code === 'store-unavailable') return [];
      const detail = 'A server has not confirmed its part of the settlements. It is safe to repeat the call.';
      throw new QueueError('outcome-unknown', detail, [], outcome.reason);
    });
    return byKind((kind) => {
      const items = answers.flatMap((answer) => answer[kind]);
      const found = Map.groupBy(items, ({ leaseId }) => leaseId);
      return (request[kind] ?? []).map(
        ({ leaseId }) => found.get(String(leaseId))?.shift() ?? refused(String(leaseId), 'store-unavailable'),
      );
    });
  }
}

/** Whether a settlement was refused because its topic moved to another server during the call. */
const hasMoved = (item: SettleItem): boolean => !item.ok && item.code === 'not-owner';

const byKind = <T>(make: (kind: keyof SettleResult) => T) =>
  Object.fromEntries(KINDS.map((kind) => [kind, make(kind)])) as Record<keyof SettleResult, T>;
