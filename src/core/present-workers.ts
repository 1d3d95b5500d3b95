/** A present worker is connected to a server, or may still reconnect. Workers choose their names, so two tenants can use the same. */
import { narrowPrefix } from './api-key.ts';

export interface PresentWorker {
  readonly worker: string;
  /** The prefixes of the worker's API key. Null: all topics. */
  readonly prefixes: readonly string[] | null;
}

/**
 * Whether a worker of this name is present with a key for any of these prefixes. The keys may differ, because a worker may
 * reconnect with a new key.
 */
export const isPresent = (present: readonly PresentWorker[], { worker, prefixes }: PresentWorker): boolean =>
  present.some((other) => other.worker === worker && overlap(other.prefixes, prefixes));

const overlap = (some: PresentWorker['prefixes'], others: PresentWorker['prefixes']): boolean =>
  some === null || others === null || others.some((prefix) => narrowPrefix(some, prefix).length > 0);
