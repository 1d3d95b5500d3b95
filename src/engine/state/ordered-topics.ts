/**
 * An ordered topic (`ordered: true`) leases a task only if each earlier task is settled, or is in the same lease call.
 *
 * All its tasks go into one log, whatever their priority, and are leased in the order of that log. A task enters the
 * log when it is enqueued, or when its delay is over. It keeps its place until it is settled, even during a back-off.
 *
 * **The topic leases no task while one of its tasks is leased or in a back-off.** The counts in its checkpoints show
 * both cases. So the rule needs no extra memory, and holds after a restart or a failover.
 *
 * With `maxPerTopic`, one lease call takes several tasks. If one of them fails or is released, the engine releases the
 * later ones without counting their attempts. Otherwise the worker could complete them out of order.
 *
 * When a task becomes a dead letter, the topic goes on with the next task. With `stopAtDead`, it stops instead, until
 * it has no dead letter left.
 *
 * Two kinds of task are in other logs, and are leased before the main log. First come redriven dead letters. Then come
 * tasks that were enqueued before the topic became ordered.
 */
import { DEAD_TIER, ORDERED_TIER, TIERS } from '../../core/bounds.ts';
import type { TopicSettings } from '../../core/settings.ts';
import type { CheckpointRow } from '../../storage/tables.ts';

/** The tier for the redriven dead letters of an ordered topic. */
export const FRONT_TIER = TIERS - 1;

/** Returns what blocks the next lease of an ordered topic. Null: nothing does, or the topic is not ordered. */
export function waitsFor({
  settings,
  logs,
}: {
  readonly settings: Pick<TopicSettings, 'ordered' | 'stopAtDead'>;
  readonly logs: readonly Pick<CheckpointRow, 'tier' | 'ready' | 'delayed' | 'leased'>[];
}): 'worker' | 'attempt' | 'dead letter' | null {
  if (!settings.ordered) return null;
  const live = logs.filter(({ tier }) => tier < TIERS);
  if (live.some(({ leased }) => leased > 0)) return 'worker';
  if (live.some(({ delayed }) => delayed > 0)) return 'attempt';
  const hasDead = logs.some(({ tier, ready }) => tier === DEAD_TIER && ready > 0);
  return settings.stopAtDead && hasDead ? 'dead letter' : null;
}

/** Compares two logs of an ordered topic. The log that is served first sorts first. */
export const byOrder = (a: Pick<CheckpointRow, 'tier'>, b: Pick<CheckpointRow, 'tier'>): number =>
  rank(a.tier) - rank(b.tier);

const rank = (tier: number): number => (tier === ORDERED_TIER ? TIERS : TIERS - 1 - tier);
