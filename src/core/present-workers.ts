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
 * Whether `present` has a worker of this name whose API key covers all of `prefixes`. It compares prefixes instead of
 * keys, because a worker may reconnect with a new key.
 *
 * If covering one prefix were enough, a tenant could connect under the name of a worker that serves many tenants. That
 * worker would then seem present after it has died.
 */
export const isPresent = (present: readonly PresentWorker[], { worker, prefixes }: PresentWorker): boolean =>
  present.some((other) => other.worker === worker && covers(other.prefixes, prefixes));

const covers = (outer: PresentWorker['prefixes'], inner: PresentWorker['prefixes']): boolean =>
  outer === null || (inner?.every((prefix) => mayUse(outer, prefix)) ?? false);
