/** Q2 and Q3: a task has at most one valid lease, and only that lease can settle it. */
import {
  type Delivery,
  type Facts,
  inOrder,
  isOrderUnknown,
  mayBeRecalled,
  mayHaveEnded,
  mayHaveExpired,
  name,
  SETTLE_KINDS,
  type Settlement,
  type TaskFacts,
} from './facts.ts';

/** A task is leased again only after its previous lease has ended or expired. */
export function oneLease(facts: Facts): readonly string[] {
  const violations: string[] = [];
  for (const task of facts.tasks.values()) {
    const deliveries = inOrder(facts, task.deliveries);
    for (const [index, later] of deliveries.entries()) {
      const earlier = deliveries[index - 1];
      if (earlier === undefined || mayBeOver(facts, earlier, later)) continue;
      if (isOrderUnknown(facts, earlier, later) && mayBeOver(facts, later, earlier)) continue;
      violations.push(
        `Q2: ${task.id} of ${task.topic} went to ${later.call.actor} (${name(later.call)}) while ${earlier.call.actor} held it (${name(earlier.call)})`,
      );
    }
  }
  return violations;
}

function mayBeOver(facts: Facts, earlier: Delivery, later: Delivery): boolean {
  if (mayBeRecalled(facts, earlier)) return true;
  if (mayHaveExpired(facts, earlier, later)) return true;
  if (mayHaveEnded(facts, earlier, later)) return true;
  return earlier.settlements.some(
    ({ kind, ok, call }) =>
      (kind === 'nack' || kind === 'release') && ok !== false && call.began.at < later.call.ended!.at,
  );
}

/**
 * The server must refuse a stale lease, that is, one whose task has since been leased again, settled or cancelled. Only
 * the retry of an earlier ack, nack or release may still succeed.
 */
export function fenced(facts: Facts): readonly string[] {
  const violations: string[] = [];
  for (const task of facts.tasks.values()) {
    const accepted = task.deliveries.flatMap((delivery) =>
      delivery.settlements.filter(({ ok }) => ok === true).map((settlement) => ({ delivery, settlement })),
    );
    for (const { delivery, settlement } of accepted) {
      const fault = staleness(facts, task, delivery, settlement);
      if (fault !== null) {
        violations.push(
          `Q3: ${settlement.kind} in ${name(settlement.call)} of ${task.id} was accepted, though ${fault}`,
        );
      }
    }
    violations.push(...settledOnce(task));
  }
  return violations;
}

/**
 * After a server has reported a lease as ended or lost, an ack, nack or release of that lease must fail. Only the retry
 * of an earlier settlement may still succeed.
 */
export function lostForGood(facts: Facts): readonly string[] {
  const reports = [
    ...facts
      .calls('watch')
      .flatMap((call) => (call.answer?.kind === 'ok' ? call.answer.value.map((id) => ({ call, id })) : [])),
    ...facts.deliveries.flatMap(({ task, settlements }) =>
      settlements.filter(({ code }) => code === 'lease-lost').map(({ call }) => ({ call, id: task.leaseId })),
    ),
  ];
  return reports.flatMap(({ call, id }) => {
    const first = facts.leases.get(id)?.settlements.find(({ ending, ok }) => ending && ok !== false);
    if (first?.ok !== true || first.call.began.at < call.ended!.at) return [];
    return [`Q3: ${name(call)} reported the lease ${id} as lost, and then ${name(first.call)} settled it`];
  });
}

/** The server must refuse each item of a `settle` call whose lease id no lease call has returned. */
export function forgedIsRefused(facts: Facts): readonly string[] {
  return facts.calls('settle').flatMap((call) => {
    if (call.answer?.kind !== 'ok') return [];
    const { value } = call.answer;
    return SETTLE_KINDS.flatMap((kind) =>
      (call.args[kind] ?? [])
        .filter(({ leaseId }, index) => value[kind][index]!.ok && !facts.leases.has(leaseId))
        .map(({ leaseId }) => `Q3: ${kind} in ${name(call)} was accepted with the forged lease id ${leaseId}`),
    );
  });
}

/**
 * Whether `later` certainly came after `earlier`. If clocks may differ, that is certain only if the call of `later`
 * began after the call of `earlier` had ended.
 */
const cameAfter = ({ history }: Facts, later: Delivery, earlier: Delivery): boolean =>
  history.clockErrorMs > 0 ? later.call.began.at > earlier.call.ended!.at : later.claimedAt > earlier.claimedAt;

function staleness(facts: Facts, task: TaskFacts, delivery: Delivery, settlement: Settlement): string | null {
  const { call } = settlement;
  const next = task.deliveries.find(
    (other) => other !== delivery && cameAfter(facts, other, delivery) && other.call.ended!.at < call.began.at,
  );
  const repeated = delivery.settlements.some(
    (other) =>
      other !== settlement &&
      other.ending &&
      endingOf(other) === endingOf(settlement) &&
      other.ok !== false &&
      other.call.began.at < call.ended!.at,
  );
  if (repeated && settlement.ending) return null;
  if (next !== undefined) return `${next.call.actor} had leased it meanwhile (${name(next.call)})`;
  const cancelled = task.cancels.find((one) => one.answer?.kind === 'ok' && one.ended!.at < call.began.at);
  if (cancelled !== undefined) return `it had been cancelled (${name(cancelled)})`;
  const ended = delivery.settlements.find(
    (other) => other !== settlement && other.ending && other.ok === true && other.call.ended!.at < call.began.at,
  );
  return ended === undefined ? null : `its lease had ended by ${ended.kind} in ${name(ended.call)}`;
}

/** A lease ends in only one way, and no delivery follows an ack. */
function settledOnce(task: TaskFacts): readonly string[] {
  const violations: string[] = [];
  for (const { settlements } of task.deliveries) {
    const endings = new Set(settlements.filter(({ ending, ok }) => ending && ok === true).map(endingOf));
    if (endings.size > 1) violations.push(`Q3: a lease of ${task.id} ended by ${[...endings].join(' and by ')}`);
  }
  const acked = task.deliveries.filter(({ settlements }) =>
    settlements.some(({ kind, ok }) => kind === 'ack' && ok === true),
  );
  if (acked.length > 1) violations.push(`Q3: ${task.id} was acknowledged under ${acked.length} leases`);
  const ack = acked[0]?.settlements.find(({ kind, ok }) => kind === 'ack' && ok === true);
  const after = ack && task.deliveries.find((delivery) => delivery.call.began.at > ack.call.ended!.at);
  if (ack && after)
    violations.push(
      `Q3: ${task.id} was handed out (${name(after.call)}) after it was acknowledged (${name(ack.call)})`,
    );
  return violations;
}

/**
 * Names how a lease ended. Nack and release share a name, because the server treats either as a retry of the other. So
 * both can succeed for one lease.
 */
const endingOf = ({ kind }: Settlement): string => (kind === 'ack' ? 'ack' : 'nack or release');
