/** Indexes a history by task and by lease, for all rules. */

import type { LeasedTask, TaskInfo } from '../../../src/api/queue.ts';
import type { TopicSettings } from '../../../src/core/settings.ts';
import type { AnyCall, Call, CallKind, History, SentTask } from '../history.ts';
import { perTopicCalls } from './per-topic-calls.ts';

export const SETTLE_KINDS = ['ack', 'nack', 'extend', 'progress', 'release'] as const;
export type SettleKind = (typeof SETTLE_KINDS)[number];
const ENDING: ReadonlySet<SettleKind> = new Set(['ack', 'nack', 'release']);

/**
 * One task of one enqueue call. Each retry of `enqueue` is a new attempt. In contrast, an `enqueueMany` and its retries
 * count as a single attempt (see `perTopicCalls`).
 */
export interface EnqueueAttempt {
  readonly call: Call<'enqueue'>;
  readonly sent: SentTask;
  readonly topic: string;
  /** The explicit message id, or the one derived from the idempotency key. */
  readonly messageId: string | null;
  /**
   * - `accepted`: the server created a task.
   * - `known`: the server answered with an existing task of the same message id.
   * - `refused`: the server answered that it stored nothing.
   * - `doubtful`: the outcome is unknown.
   */
  readonly outcome: 'accepted' | 'known' | 'refused' | 'doubtful';
  readonly id: string | null;
}

/** One item of a settle call, and its outcome. */
export interface Settlement {
  readonly call: Call<'settle'>;
  readonly kind: SettleKind;
  /** True for the kinds that end a lease: ack, nack and release. */
  readonly ending: boolean;
  /** Whether the server accepted the item. Null if the outcome is unknown. */
  readonly ok: boolean | null;
  readonly code: string | null;
  readonly result: unknown;
  readonly delayMs: number | null;
  readonly dead: boolean;
  /** The lease's end after an extension. If the outcome is unknown, the latest possible end. */
  readonly until: number | null;
  /** The `leaseMs` that an extension requested. */
  readonly askedMs: number | null;
}

/** One task that a lease call returned. */
export interface Delivery {
  readonly call: Call<'lease'>;
  readonly task: LeasedTask;
  readonly topic: string;
  /** The time at which the server granted the lease, by the server's clock. */
  readonly claimedAt: number;
  readonly settlements: Settlement[];
}

export interface TaskFacts {
  readonly id: string;
  readonly topic: string;
  readonly attempts: EnqueueAttempt[];
  /** Sorted by the end of their lease calls. */
  readonly deliveries: Delivery[];
  readonly cancels: Call<'cancel'>[];
  readonly reschedules: Call<'reschedule'>[];
  /** The reads of this task since the final drain began. `info` is null if a lookup by id was refused. */
  readonly seen: { readonly call: AnyCall; readonly info: TaskInfo | null }[];
}

/** Error codes that leave the outcome of a call unknown. */
const DOUBTFUL_CODES = new Set(['outcome-unknown', 'internal']);
/** True if the call may or may not have taken effect. */
export const isOutcomeUnknown = (call: AnyCall): boolean =>
  call.answer === null ||
  call.answer.kind === 'lost' ||
  (call.answer.kind === 'refused' && DOUBTFUL_CODES.has(call.answer.code));

export class Facts {
  readonly history: History;
  readonly tasks = new Map<string, TaskFacts>();
  readonly attempts: EnqueueAttempt[] = [];
  readonly byToken = new Map<number, EnqueueAttempt[]>();
  readonly deliveries: Delivery[] = [];
  readonly leases = new Map<string, Delivery>();
  readonly #byKind = new Map<CallKind, AnyCall[]>();

  constructor(history: History) {
    this.history = history;
    for (const call of perTopicCalls(history)) {
      const list = this.#byKind.get(call.kind);
      if (list === undefined) this.#byKind.set(call.kind, [call]);
      else list.push(call);
    }
    for (const call of this.calls('enqueue')) this.#enqueued(call);
    const leases = this.calls('lease').filter((call) => call.ended !== null);
    for (const call of leases.sort((a, b) => a.ended!.at - b.ended!.at)) this.#leased(call);
    for (const call of this.calls('settle')) this.#settled(call);
    for (const call of this.calls('cancel')) this.task(call.args.topic, call.args.id).cancels.push(call);
    for (const call of this.calls('reschedule')) this.task(call.args.topic, call.args.id).reschedules.push(call);
    for (const call of this.calls('task')) if (call.began.at >= history.quietFrom) this.#looked(call);
    for (const call of this.calls('list')) if (call.began.at >= history.quietFrom) this.#listed(call);
  }

  calls<K extends CallKind>(kind: K): readonly Call<K>[] {
    return (this.#byKind.get(kind) ?? []) as unknown as readonly Call<K>[];
  }

  get setup(): readonly number[] {
    return this.history.setup;
  }

  task(topic: string, id: string): TaskFacts {
    const key = `${topic}/${id}`;
    let task = this.tasks.get(key);
    if (task === undefined) {
      task = { id, topic, attempts: [], deliveries: [], cancels: [], reschedules: [], seen: [] };
      this.tasks.set(key, task);
    }
    return task;
  }

  settings(topic: string): TopicSettings {
    return this.history.settings.get(topic)!;
  }

  leaseMs(delivery: Pick<Delivery, 'call' | 'topic'>): number {
    const { leaseMs, maxRunMs } = this.settings(delivery.topic);
    const asked = delivery.call.args.leaseMs ?? leaseMs;
    return maxRunMs === null ? asked : Math.min(asked, maxRunMs);
  }

  #enqueued(call: Call<'enqueue'>): void {
    const { topic, tasks, key } = call.args;
    for (const [index, sent] of tasks.entries()) {
      const result = call.answer?.kind === 'ok' ? call.answer.value[index]! : null;
      const outcome =
        result !== null
          ? result.id === null
            ? 'refused'
            : result.deduplicated
              ? 'known'
              : 'accepted'
          : isOutcomeUnknown(call)
            ? 'doubtful'
            : 'refused';
      const messageId = sent.input.messageId ?? (key === undefined ? null : `idempotency-key:${key}:${index}`);
      const attempt: EnqueueAttempt = { call, sent, topic, messageId, outcome, id: result?.id ?? null };
      this.attempts.push(attempt);
      const same = this.byToken.get(sent.token);
      if (same === undefined) this.byToken.set(sent.token, [attempt]);
      else same.push(attempt);
      if (attempt.id !== null) this.task(topic, attempt.id).attempts.push(attempt);
    }
  }

  #leased(call: Call<'lease'>): void {
    if (call.answer?.kind !== 'ok') return;
    for (const task of call.answer.value) {
      const { topic } = task;
      const delivery: Delivery = {
        call,
        task,
        topic,
        claimedAt: task.leaseUntil - this.leaseMs({ call, topic }),
        settlements: [],
      };
      this.deliveries.push(delivery);
      this.leases.set(task.leaseId, delivery);
      this.task(topic, task.id).deliveries.push(delivery);
    }
  }

  #settled(call: Call<'settle'>): void {
    const { answer, args } = call;
    for (const kind of SETTLE_KINDS) {
      for (const [index, item] of (args[kind] ?? []).entries()) {
        const delivery = this.leases.get(item.leaseId);
        if (delivery === undefined) continue;
        const answered = answer?.kind === 'ok' ? answer.value[kind][index]! : null;
        const asked = 'leaseMs' in item ? (item.leaseMs as number) : null;
        const latest = asked === null ? null : (call.ended?.clock ?? Number.POSITIVE_INFINITY) + asked;
        delivery.settlements.push({
          call,
          kind,
          ending: ENDING.has(kind),
          // If the whole call failed, this item may still have been applied.
          ok: answered === null || (!answered.ok && this.#isLateRepetition(call, delivery.topic)) ? null : answered.ok,
          code: answered !== null && !answered.ok ? answered.code : null,
          result: 'result' in item ? item.result : undefined,
          delayMs: 'delayMs' in item ? ((item.delayMs as number | undefined) ?? null) : null,
          dead: 'dead' in item && item.dead === true,
          askedMs: asked,
          until: answered?.ok === true ? (answered.leaseUntil ?? null) : latest,
        });
      }
    }
  }

  /**
   * Whether a server may have forwarded this call a second time, after the task's retention had passed. The owner may
   * have deleted the task by then, and so refuse the retry although the first try succeeded.
   */
  #isLateRepetition(call: Call<'settle'>, topic: string): boolean {
    return mayBeRepeated(this, call) && call.ended!.at - call.began.at >= this.settings(topic).retentionMs;
  }

  #looked(call: Call<'task'>): void {
    const { answer, args } = call;
    if (answer?.kind === 'ok') this.task(args.topic, args.id).seen.push({ call: call as AnyCall, info: answer.value });
    else if (answer?.kind === 'refused')
      this.task(args.topic, args.id).seen.push({ call: call as AnyCall, info: null });
  }

  #listed(call: Call<'list'>): void {
    if (call.answer?.kind !== 'ok') return;
    for (const info of call.answer.value)
      this.task(call.args.topic, info.id).seen.push({ call: call as AnyCall, info });
  }
}

/** The latest possible end of a lease, by the server's clock. Assumes that each unanswered extension has succeeded. */
export function latestExpiry(delivery: Delivery): number {
  let until = delivery.task.leaseUntil;
  for (const { kind, ok, until: extended } of delivery.settlements) {
    if (kind === 'extend' && ok !== false && extended !== null) until = Math.max(until, extended);
  }
  return until;
}

/** The earliest possible expiry of a lease, by the server's clock. */
function earliestExpiry(delivery: Delivery): number {
  let until = delivery.task.leaseUntil;
  for (const { kind, ok, until: extended, askedMs } of delivery.settlements) {
    if (kind === 'extend' && ok === true && extended !== null) until = extended;
    // An extension with a lost answer may have shortened the lease.
    if (ok === null && askedMs !== null) until = Math.min(until, delivery.claimedAt + askedMs);
  }
  return until;
}

/** True if an operator has tried to end an attempt of this task. */
export const wasAborted = (facts: Facts, id: string): boolean =>
  facts.calls('endAttempt').some(({ args }) => args.id === id);

/**
 * True if the server may have recalled the lease, that is, ended it early. That happens when an operator calls
 * `endAttempt`. In an ordered topic, it also happens when an earlier task of the same lease call returns to the queue.
 */
export const mayBeRecalled = (facts: Facts, { topic, call, task }: Delivery): boolean =>
  (facts.settings(topic).ordered && (call.args.maxPerTopic ?? 1) > 1) || wasAborted(facts, task.id);

/** Whether the task was leased during this call, under a lease that no worker received. */
export const wasLeasedUnseen = (
  { history }: Facts,
  id: string,
  { began, ended }: Pick<AnyCall, 'began' | 'ended'>,
): boolean =>
  (history.unseenLeases ?? []).some(
    ({ uid, from, to }) => id.startsWith(uid) && from < (ended?.at ?? 0) && to > began.at,
  );

/**
 * Whether a server may have forwarded this call twice, because the owner's first answer was lost. For an enqueue, the
 * second answer then reports the tasks as duplicates, although this very call created them.
 */
export const mayBeRepeated = ({ history }: Facts, call: Call<'enqueue'> | Call<'settle'>): boolean =>
  (history.unansweredRpcs ?? []).some(
    ({ server, method, at }) =>
      server === call.server && method === call.kind && at >= call.began.at && at <= (call.ended?.at ?? at),
  );

/**
 * Whether a settlement may have ended `lease` before the delivery `next`, even if the worker got a refusal. Example:
 * 1. A server forwards the settlement. The owner applies it, but the owner's answer is lost.
 * 2. A worker leases the task again.
 * 3. The server forwards the settlement again. The owner refuses it, and the first worker gets that refusal.
 */
export const mayHaveEnded = (
  facts: Facts,
  lease: Delivery,
  next: Delivery,
  by: readonly SettleKind[] = ['nack', 'release'],
): boolean =>
  lease.settlements.some(
    ({ kind, call }) => by.includes(kind) && call.began.at < next.call.ended!.at && mayBeRepeated(facts, call),
  );

/** True if the task was sent with an option to replace a waiting task that has the same message id. */
export const replaces = ({ input }: SentTask): boolean =>
  input.onDuplicate === 'replace' || input.onDuplicate === 'debounce';

/** The unanswered enqueues that may have created or replaced a task, and so set its time to live. */
export function unansweredWrites(facts: Facts, task: TaskFacts): readonly EnqueueAttempt[] {
  const isCreatedUnseen = task.attempts.every(({ outcome }) => outcome === 'known');
  const messageId = task.attempts[0]?.messageId ?? undefined;
  return facts.attempts
    .filter((other) => other.outcome === 'doubtful' && other.topic === task.topic && other.messageId === messageId)
    .filter(({ sent }) => isCreatedUnseen || replaces(sent));
}

/** Names a call in a violation message. */
export const name = (call: { readonly kind: string; readonly n: number; readonly actor: string }): string =>
  `${call.kind} #${call.n} of ${call.actor}`;

/** Extracts the producer's token from a payload. */
export function tokenOf(payload: unknown): number | null {
  const value: unknown = payload instanceof Uint8Array ? JSON.parse(new TextDecoder().decode(payload)) : payload;
  return typeof value === 'object' && value !== null && 't' in value && typeof value.t === 'number' ? value.t : null;
}

/** How far clocks may have differed from the start of one call to the end of another. */
export function clockErrorIn({ history }: Facts, first: Pick<AnyCall, 'began'>, last: Pick<AnyCall, 'ended'>): number {
  const { clockErrorMs, clockLags } = history;
  if (clockErrorMs === 0 || clockLags === undefined) return clockErrorMs;
  const lags = clockLags.filter(({ from, to }) => to >= first.began.at && from <= last.ended!.at);
  return Math.min(clockErrorMs, Math.max(0, ...lags.map(({ ms }) => ms)));
}

/** Whether a lease may have expired before a later delivery, by the clock of any server. */
export function mayHaveExpired(facts: Facts, lease: Delivery, later: Delivery): boolean {
  const isOneClock = facts.history.servers === 1 && lease.call.server === later.call.server;
  return earliestExpiry(lease) - (isOneClock ? 0 : clockErrorIn(facts, lease.call, later.call)) <= later.claimedAt;
}

/** Sorts the deliveries of one task by server time, or by the arrival of their answers if clocks may differ. */
export const inOrder = ({ history }: Facts, deliveries: readonly Delivery[]): readonly Delivery[] =>
  [...deliveries].sort((a, b) =>
    history.clockErrorMs === 0 ? a.claimedAt - b.claimedAt : a.call.ended!.at - b.call.ended!.at,
  );

/** True if two deliveries may have happened in the opposite order. */
export const isOrderUnknown = ({ history }: Facts, earlier: Delivery, later: Delivery): boolean =>
  history.clockErrorMs > 0 && later.call.began.at <= earlier.call.ended!.at;

/**
 * Whether a purge or redrive may have changed a task. A call on the task's topic is ruled out only if it succeeded
 * before the task's enqueue began.
 */
export function mayHaveReached({ args, answer, ended }: Call<'purge' | 'redrive'>, task: TaskFacts): boolean {
  const accepted = task.attempts.find(({ outcome }) => outcome === 'accepted');
  const isEarlier = answer?.kind === 'ok' && accepted !== undefined && ended!.at < accepted.call.began.at;
  return args.topic === task.topic && !isEarlier;
}
