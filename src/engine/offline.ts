import type { Environment } from '../api/environment.ts';
import type { Store } from '../storage/store.ts';
import { Engine } from './engine.ts';

/** Creates an engine for a store that no server uses. It runs no services, so leases do not run out, for example. */
export function offlineEngine(store: Store, environment: Environment): Engine {
  const nothing = (): void => {};
  return new Engine(
    store,
    { ...environment, soon: setImmediate },
    {
      ...{ tasksDue: nothing, delayedDue: nothing, waitingDue: nothing, trimsDue: nothing, schedulesDue: nothing },
      ...{ leaseEnded: nothing, settled: nothing, changed: nothing, failed: nothing, damaged: nothing },
      ...{ purgesDue: nothing, shardsDue: nothing, walksDue: nothing, emptyPrefixesDue: nothing, readFailed: nothing },
      ...{ canPostpone: () => false, shed: nothing },
    },
  );
}
