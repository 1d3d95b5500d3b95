import { DEAD_TIER } from '../../../src/core/bounds.ts';
import type { DelayedRow, TaskRow } from '../../../src/storage/tables.ts';

/** A row is live while it is ready or leased. */
export const isLive = ({ status }: TaskRow | DelayedRow): boolean => status === 'ready' || status === 'leased';

export const nameOf = ({ topic, tier, id }: TaskRow): string => `${topic}/${tier === DEAD_TIER ? 'dead' : tier}/${id}`;
