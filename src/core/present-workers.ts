/**
 * A worker is present while it is connected to a server, or may still reconnect. Two tenants can give their workers the
 * same name, so a worker is identified by its name and its API key's prefixes.
 */
import { narrowPrefix } from './api-key.ts';

export interface PresentWorker {
  readonly worker: string;
  /** The prefixes of the worker's API key. Null: all topics. */
  readonly prefixes: readonly string[] | null;
}

/**
 * Whether `present` has a worker with the same name and overlapping prefixes. It compares prefixes instead of keys,
 * because a worker may reconnect with a new key.
 */
export const isPresent = (present: readonly PresentWorker[], { worker, prefixes }: PresentWorker): boolean =>
  present.some((other) => other.worker === worker && overlap(other.prefixes, prefixes));

const overlap = (some: PresentWorker['prefixes'], others: PresentWorker['prefixes']): boolean =>
  some === null || others === null || others.some((prefix) => narrowPrefix(some, prefix).length > 0);
