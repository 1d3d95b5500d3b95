/**
 * Q9: the limits of a topic hold over all servers, also across a failover. If clocks may differ, the checks of
 * intervals, rates and cooldowns compare only leases that the same server has granted.
 */
import type { Limit } from '../../../src/core/allowance.ts';
import type { TopicSettings } from '../../../src/core/settings.ts';
import type { AnyCall } from '../history.ts';
import { prefixOf } from '../scenario.ts';
import {
  type Delivery,
  type Facts,
  mayBeRecalled,
  mayHaveEnded,
  mayHaveExpired,
  name,
  type Settlement,
} from './facts.ts';

/** A limit that a topic can override. A pause is different: it holds if the topic or any of its prefixes is paused. */
type InheritedLimit = Exclude<Limit, 'paused'>;

/**
 * Returns all values that a limit may have had between two simulation times. The topic's own value applies if it has
 * one, and otherwise the value of its prefix.
 */
function valuesOf<K extends InheritedLimit>(
  facts: Facts,
  topic: string,
  key: K,
  from: number,
  to: number,
): readonly (TopicSettings[K] | null)[] {
  const inherited = () => ownValuesOf(facts, topic, key, from, to, prefixOf(topic)).map((value) => value ?? null);
  return ownValuesOf(facts, topic, key, from, to).flatMap((own) => (own === undefined ? inherited() : [own]));
}

/**
 * Returns all values that a limit may have had between two simulation times, without inheritance. The entry `undefined`
 * stands for a limit that was not set.
 * @param prefix if given, reads the settings of this prefix instead of the topic's
 */
function ownValuesOf<K extends Limit>(
  facts: Facts,
  topic: string,
  key: K,
  from: number,
  to: number,
  prefix?: string,
): readonly (TopicSettings[K] | undefined)[] {
  const initial = prefix === undefined ? facts.settings(topic)[key] : null;
  let values: (TopicSettings[K] | undefined)[] = [initial ?? undefined];
  // The value of each `configure` call so far, and the latest time at which that call can take effect (`until`). If two
  // calls overlap, either can be applied last, so both values are possible.
  const pending: { readonly value: TopicSettings[K]; readonly until: number }[] = [];
  for (const call of facts.calls('configure')) {
    const { patch } = call.args;
    if (call.args.topic !== topic || call.args.prefix !== prefix || !(key in patch) || call.began.at > to) continue;
    const value = (patch as Partial<TopicSettings>)[key] as TopicSettings[K];
    const isAcknowledged = call.answer?.kind === 'ok';
    const late = pending.flatMap((one) => (one.until > call.began.at ? [one.value] : []));
    values = isAcknowledged && call.ended!.at < from ? [value, ...late] : [...values, value];
    pending.push({ value, until: isAcknowledged ? call.ended!.at : call.began.at + SET_LATE_MS });
  }
  return values;
}

/** The maximum delay until a `configure` call takes effect, if it failed or got no answer. */
const SET_LATE_MS = 30_000;

/**
 * Returns the loosest of the values that a limit may have had. The history does not show which value applied, so a
 * check can enforce only the loosest. Returns null if the limit may have been unset.
 */
function loosest(values: readonly (number | null)[], looser: (a: number, b: number) => number): number | null {
  let least: number | null = null;
  for (const value of values) {
    if (value === null) return null;
    least = least === null ? value : looser(least, value);
  }
  return least;
}

export function limitsHold(facts: Facts): readonly string[] {
  const byTopic = new Map<string, Delivery[]>();
  for (const delivery of facts.deliveries)
    byTopic.set(delivery.topic, [...(byTopic.get(delivery.topic) ?? []), delivery]);
  const violations: string[] = [];
  for (const [topic, deliveries] of byTopic) {
    deliveries.sort((a, b) => a.claimedAt - b.claimedAt);
    for (const [key, check] of CHECKS) {
      if (isEverSet(facts, topic, key)) violations.push(...check(facts, topic, deliveries));
    }
  }
  return violations;
}

/** Checks that no extension lets a lease outlast the `maxRunMs` of its topic. */
export function runsAreLimited(facts: Facts): readonly string[] {
  return facts.deliveries.flatMap(({ topic, claimedAt, settlements }) => {
    // Allow a millisecond, because the API rounds times.
    const limit = claimedAt + (facts.settings(topic).maxRunMs ?? Number.POSITIVE_INFINITY) + 1;
    return settlements
      .filter(({ kind, ok, until }) => kind === 'extend' && ok === true && until! > limit)
      .map(({ call, until }) => `maxRunMs: ${name(call)} extended a lease of ${topic} to ${until! - claimedAt} ms`);
  });
}

/** Checks that `why` never reports a wait longer than the interval, cooldown or rate that causes it. */
export function limitsEnd(facts: Facts): readonly string[] {
  return facts.calls('why').flatMap((call) => {
    if (call.answer?.kind !== 'ok') return [];
    const { args, began, ended } = call;
    const values = <K extends InheritedLimit>(key: K) => valuesOf(facts, args.topic, key, began.at, ended!.at);
    const lengths: Readonly<Record<string, readonly (number | null | undefined)[]>> = {
      interval: values('minIntervalMs'),
      cooldown: values('cooldownMs'),
      rate: values('rate').map((rate) => rate && Math.ceil(rate.perMs / rate.tasks)),
    };
    return call.answer.value.flatMap(({ code, until }) => {
      if (until === null || !(code in lengths)) return [];
      const [leftMs, lengthMs] = [until - ended!.clock, Math.max(...lengths[code]!.map((ms) => ms ?? 0))];
      // Allow a millisecond, because the API rounds times.
      if (leftMs <= lengthMs + facts.history.momentErrorMs + 1) return [];
      return [`Q9: ${name(call)} says that the ${code} of ${args.topic}, ${lengthMs} ms, ends in ${leftMs} ms`];
    });
  });
}

/** Whether the topic or one of its prefixes had this limit at any time. */
const isEverSet = (facts: Facts, topic: string, key: Limit): boolean =>
  Boolean(facts.settings(topic)[key]) ||
  facts.calls('configure').some(({ args }) => args.topic === topic && Boolean(args.patch[key]));

/** The maximum drift of a clock, as a fraction of elapsed time. */
const MAX_DRIFT = 0.01;

/** The server that granted a delivery's lease. `task.leaseId` is a token; its part before the dot is the lease id. */
const ownerOf = ({ history }: Facts, { task, call }: Delivery): number =>
  history.grantedBy?.get(task.leaseId.split('.')[0]!) ?? call.server;

/**
 * Returns an upper bound on the monotonic time from `earlier` to `delivery`. If `settled` is given, measures from that
 * call instead. Returns null if clocks may differ and two different servers granted the two leases.
 */
function maxElapsed(facts: Facts, earlier: Delivery, delivery: Delivery, settled?: AnyCall): number | null {
  const at = settled?.began.clock ?? earlier.claimedAt;
  // Add a millisecond, because the API rounds times to whole milliseconds.
  if (facts.history.clockErrorMs === 0) return delivery.claimedAt - at + 1;
  if (ownerOf(facts, earlier) !== ownerOf(facts, delivery)) return null;
  // The deliveries were sorted by an unreliable clock, so either call may have come first. The bound therefore spans
  // both calls, from the first start to the last end.
  const calls = [settled ?? earlier.call, delivery.call];
  const spanMs = Math.max(...calls.map(({ ended }) => ended!.at)) - Math.min(...calls.map(({ began }) => began.at));
  return spanMs * (1 + MAX_DRIFT);
}

function inFlight(facts: Facts, topic: string, deliveries: readonly Delivery[]): readonly string[] {
  return deliveries.flatMap((delivery) => {
    const { call } = delivery;
    const most = loosest(valuesOf(facts, topic, 'maxInFlight', call.began.at, call.ended!.at), Math.max);
    if (most === null) return [];
    const others = deliveries.filter((other) => other.call !== call && certainlyLeasedAt(facts, other, delivery));
    const together = deliveries.filter((other) => other.call === call && other.claimedAt === delivery.claimedAt).length;
    if (others.length + together <= most) return [];
    return [`Q9: ${name(call)} got a task of ${topic}, which had ${others.length} in flight and may have ${most}`];
  });
}

/** True if the lease `held` was certainly valid when the delivery `at` was made. */
export function certainlyLeasedAt(facts: Facts, held: Delivery, at: Delivery): boolean {
  if (held.call.ended!.at >= at.call.began.at || mayHaveExpired(facts, held, at) || mayBeRecalled(facts, held))
    return false;
  const task = facts.task(held.topic, held.task.id);
  const ended = held.settlements.some(
    ({ ending, ok, call }) => ending && ok !== false && call.began.at < at.call.ended!.at,
  );
  if (mayHaveEnded(facts, held, at)) return false;
  // A purge cancels leased tasks too.
  const purges = facts
    .calls('purge')
    .filter(
      ({ args, answer, ended }) =>
        args.topic === held.topic && (answer?.kind !== 'ok' || ended!.at > held.call.began.at),
    );
  return !ended && ![...task.cancels, ...purges].some(({ began }) => began.at < at.call.ended!.at);
}

function intervals(facts: Facts, topic: string, deliveries: readonly Delivery[]): readonly string[] {
  return deliveries.flatMap((delivery, index) => {
    const before = deliveries[index - 1];
    if (before === undefined) return [];
    const elapsed = maxElapsed(facts, before, delivery);
    const from = Math.min(before.call.began.at, delivery.call.began.at);
    const least = loosest(valuesOf(facts, topic, 'minIntervalMs', from, delivery.call.ended!.at), Math.min);
    if (elapsed === null || least === null || elapsed > least) return [];
    return [
      `Q9: ${name(delivery.call)} got a task of ${topic} less than ${elapsed} ms after ${name(before.call)}, at least ${least} ms apart`,
    ];
  });
}

function rates(facts: Facts, topic: string, deliveries: readonly Delivery[]): readonly string[] {
  for (const [first, delivery] of deliveries.entries()) {
    for (let last = first + 1; last < deliveries.length; last++) {
      const end = deliveries[last]!;
      const elapsed = maxElapsed(facts, delivery, end);
      if (elapsed === null) break;
      const from = Math.min(delivery.call.began.at, end.call.began.at);
      const values = valuesOf(facts, topic, 'rate', from, end.call.ended!.at);
      // Skip intervals during which the rate may have changed.
      const [rate] = values;
      if (values.length !== 1 || rate === null || rate === undefined) break;
      const most = rate.burst + (elapsed * rate.tasks) / rate.perMs + 1e-6;
      if (last - first + 1 > most) {
        return [
          `Q9: ${topic} gave ${last - first + 1} tasks in less than ${elapsed} ms, from ${name(delivery.call)} to ${name(end.call)}; ${most.toFixed(2)} were allowed`,
        ];
      }
    }
  }
  return [];
}

/** Returns the deliveries that started a cooldown, each with the `settle` call that certainly ended its lease. */
const settlementsOf = (facts: Facts, deliveries: readonly Delivery[]) =>
  deliveries.flatMap((delivery) => {
    // Only the first ack, nack or release starts a cooldown. Skips the lease if that call has an unknown outcome.
    const first = delivery.settlements.find(({ ending, ok }) => ending && ok !== false);
    if (first?.ok !== true || first.call.ended === null) return [];
    return facts.settings(delivery.topic).ordered && mayFindReleased(deliveries, delivery, first)
      ? []
      : [{ earlier: delivery, settled: first.call as AnyCall }];
  });

/**
 * Whether the server may have released `delivery` before this nack or release arrived. Example: one call leases A and B
 * from an ordered topic. A nack of A also releases B, so a later nack of B starts no cooldown.
 */
function mayFindReleased(
  deliveries: readonly Delivery[],
  delivery: Delivery,
  { kind, delayMs, dead, call }: Settlement,
): boolean {
  if (kind === 'ack' || delayMs || dead) return false;
  return deliveries
    .slice(0, deliveries.indexOf(delivery))
    .flatMap((earlier) => (earlier.call === delivery.call ? earlier.settlements : []))
    .some(
      (other) => other.ending && other.kind !== 'ack' && other.ok !== false && other.call.began.at < call.ended!.at,
    );
}

function cooldowns(facts: Facts, topic: string, deliveries: readonly Delivery[]): readonly string[] {
  const settlements = settlementsOf(facts, deliveries);
  return deliveries.flatMap((delivery) => {
    const { call } = delivery;
    for (const { earlier, settled } of settlements) {
      if (settled.ended!.at >= call.began.at) continue;
      const elapsed = maxElapsed(facts, earlier, delivery, settled);
      if (elapsed === null) continue;
      const least = loosest(valuesOf(facts, topic, 'cooldownMs', settled.began.at, call.ended!.at), Math.min);
      if (least === null || elapsed > least) continue;
      return [
        `Q9: ${name(call)} got a task of ${topic} less than ${elapsed} ms after ${name(settled)}; the cooldown is ${least} ms`,
      ];
    }
    return [];
  });
}

/** Reports tasks that were leased while their topic, or one of its prefixes, was paused. */
function pauses(facts: Facts, topic: string, deliveries: readonly Delivery[]): readonly string[] {
  const prefixes = new Set(facts.calls('configure').map(({ args }) => args.prefix));
  return deliveries.flatMap(({ call }) =>
    [...prefixes]
      .filter((prefix) => ownValuesOf(facts, topic, 'paused', call.began.at, call.ended!.at, prefix).every(Boolean))
      .map((prefix) => `Q9: ${name(call)} got a task of ${topic} while ${prefix ?? topic} was paused`),
  );
}

/** Reports tasks that were leased before `blockedUntil`. */
function blocks(facts: Facts, topic: string, deliveries: readonly Delivery[]): readonly string[] {
  return deliveries.flatMap(({ call, claimedAt }) => {
    const until = loosest(valuesOf(facts, topic, 'blockedUntil', call.began.at, call.ended!.at), Math.min);
    if (until === null || claimedAt >= until) return [];
    return [`Q9: ${name(call)} got a task of ${topic} ${until - claimedAt} ms before its block ended`];
  });
}

type Check = (facts: Facts, topic: string, deliveries: readonly Delivery[]) => readonly string[];
const CHECKS: readonly (readonly [Limit, Check])[] = [
  ['maxInFlight', inFlight],
  ['minIntervalMs', intervals],
  ['rate', rates],
  ['cooldownMs', cooldowns],
  ['paused', pauses],
  ['blockedUntil', blocks],
];
