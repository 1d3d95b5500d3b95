/**
 * Ordered topics (`ordered: true`): a task is handed out only when all before it are settled, or together with them.
 *
 * The order is that of the topic's log, into which all its tasks go, whatever their priority. A task enters it when it is
 * enqueued, or when its delay is over, and keeps its place until it is settled: also while it waits for another attempt.
 *
 * **The topic gives nothing while a worker has one of its tasks, or one waits for another attempt.** So a lease always
 * begins with the first task that is not settled. The counts of the topic say whether it may. They are stored with every
 * commit and need no memory of their own. So the rule also holds after a restart and on another server, and a million
 * ordered topics cost what others do.
 *
 * A lease can take several tasks, if it asks for that (`maxPerTopic`). If one of them comes back, the later ones of the
 * lease come back with it, and their attempts do not count. Otherwise the worker could complete them before it.
 *
 * A dead letter has left the order, and the topic goes on, unless `stopAtDead` is set. Then the topic gives nothing while
 * it has a dead letter. A dead letter that is sent back to work comes before all others: it has a log for itself, which is
 * served first. So have tasks that had other priorities when the topic became ordered.
 */
import { DEAD_TIER, DEFAULT_PRIORITY, TIERS } from '../../core/bounds.ts';
import type { TopicSettings } from '../../core/settings.ts';
import type { CheckpointRow } from '../../storage/tables.ts';

/** Tasks of an ordered topic go into this tier. Among other topics, they count as tasks of the default priority. */
export const ORDERED_TIER = DEFAULT_PRIORITY;
/** Dead letters of an ordered topic that are sent back to work. */
export const FRONT_TIER = TIERS - 1;

/** What an ordered topic waits for: a worker, another attempt, or somebody who sees to a dead letter. Null: for nothing. */
export function waitsFor({
  settings,
  logs,
}: {
  readonly settings: Pick<TopicSettings, 'ordered' | 'stopAtDead'>;
  readonly logs: readonly Pick<CheckpointRow, 'tier' | 'ready' | 'delayed' | 'leased'>[];
}): 'worker' | 'attempt' | 'dead letter' | null {
  if (!settings.ordered) return null;
  const places = logs.filter(({ tier }) => tier < TIERS);
  if (places.some(({ leased }) => leased > 0)) return 'worker';
  if (places.some(({ delayed }) => delayed > 0)) return 'attempt';
  const hasDead = logs.some(({ tier, ready }) => tier === DEAD_TIER && ready > 0);
  return settings.stopAtDead && hasDead ? 'dead letter' : null;
}

/** Sorts logs of an ordered topic, the first to be served in front. */
export const byOrder = (a: Pick<CheckpointRow, 'tier'>, b: Pick<CheckpointRow, 'tier'>): number =>
  rank(a.tier) - rank(b.tier);

const rank = (tier: number): number => (tier === ORDERED_TIER ? TIERS : TIERS - 1 - tier);
