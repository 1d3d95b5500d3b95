import { DEFAULT_PRIORITY, TIERS } from './bounds.ts';
import type { TopicSettings } from './settings.ts';

/** Returns the rule that a priority breaks in this topic, or null if the priority is valid. */
export function priorityFault(priority: unknown, settings: Pick<TopicSettings, 'bands'>): string | null {
  if (!Number.isSafeInteger(priority)) return 'an integer';
  const value = priority as number;
  if (settings.bands)
    return value < settings.bands[0]! ? `at least ${settings.bands[0]}, where the topic's first band begins` : null;
  return value < 0 || value >= TIERS ? `from 0 to ${TIERS - 1}` : null;
}

/** The priority of a task that does not set one. */
export function defaultPriority(settings: Pick<TopicSettings, 'bands'>): number {
  return settings.bands ? settings.bands[Math.floor(settings.bands.length / 2)]! : DEFAULT_PRIORITY;
}

/**
 * Returns the tier (priority level) in which a new task is stored. The first matching rule applies:
 *
 * - An ordered topic has a single tier.
 * - With buckets: the tiers are used round robin, and the priority is ignored.
 * - With bands: the band that contains the priority, or tier 0 if the priority is below all bands.
 * - Otherwise: the priority itself, clamped to the range of tiers.
 *
 * @param turn a counter that grows with each task
 */
export function tierOf(
  priority: number,
  settings: Pick<TopicSettings, 'bands' | 'buckets' | 'ordered'>,
  turn: number,
): number {
  if (settings.ordered) return DEFAULT_PRIORITY;
  if (settings.buckets) return turn % settings.buckets;
  if (!settings.bands) return Math.min(Math.max(priority, 0), TIERS - 1);
  let tier = 0;
  for (let band = 0; band < settings.bands.length; band++) if (settings.bands[band]! <= priority) tier = band;
  return tier;
}

/** Describes which priorities `tierOf` maps to a tier, as text such as `1 to 100`. */
export function prioritiesOf(tier: number, { ordered, buckets, bands }: TopicSettings): string {
  const unused = 'from earlier settings';
  if (ordered) return tier === DEFAULT_PRIORITY ? 'any' : unused;
  if (buckets !== null) return tier < buckets ? `any (bucket ${tier + 1})` : unused;
  if (bands === null) return `${tier}`;
  const [from, next] = bands.slice(tier);
  return from === undefined ? unused : next === undefined ? `${from} and up` : `${from} to ${next - 1}`;
}

/** Converts a set of tiers to a bit set. @param tiers null: all tiers */
export function tierBits(tiers: ReadonlySet<number> | null): number {
  if (tiers === null) return (1 << TIERS) - 1;
  let bits = 0;
  for (const tier of tiers) bits |= 1 << tier;
  return bits;
}
