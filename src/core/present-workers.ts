/**
 * A worker is present while it is connected to a server, or may still reconnect. Two tenants can give their workers the
 * same name, so a worker is identified by its name and its API key's prefixes.
 */
import { mayUse } from './api-key.ts';

export interface PresentWorker {
  readonly worker: string;
  /** The prefixes of the worker's API key. Null: all topics. */
  readonly prefixes: readonly string[] | null;
}

/**
 * Whether `present` has a worker with the same name and at least the same topics. It compares prefixes instead of keys,
 * because a worker may reconnect with a new key. Fewer topics do not count, or one tenant could stand in for a dead
 * worker that all tenants share.
 */
export const isPresent = (present: readonly PresentWorker[], { worker, prefixes }: PresentWorker): boolean =>
  present.some((other) => other.worker === worker && covers(other.prefixes, prefixes));

const covers = (outer: PresentWorker['prefixes'], inner: PresentWorker['prefixes']): boolean =>
  outer === null || (inner?.every((prefix) => mayUse(outer, prefix)) ?? false);
