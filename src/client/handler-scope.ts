/**
 * A handler scope is the asynchronous context of one call of a handler. It tells the client which calls come from a
 * handler.
 */
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';

export interface HandlerScope {
  /** The handler's subscriber. */
  readonly owner: { isDraining(): boolean };
  /**
   * Counts the handler's part of the work that a drain waits for: 1 for the handler, plus 1 for each of its unfinished
   * tasks. Returns 0 once the handler has returned or counts as hung.
   */
  work(): number;
  /** The handler's running calls to the queue. The handler cannot abort them, so it is not hung while they run. */
  calls?: Set<Promise<unknown>>;
}

const scopes = new AsyncLocalStorage<HandlerScope>();
const resultWaits = new Set<{ readonly scope: HandlerScope; readonly topic: string }>();

/**
 * Calls a handler in its own AsyncResource. So an AsyncLocalStorage value that the handler sets cannot leak into the
 * slot's next task.
 */
export function inHandlerScope<T>(scope: HandlerScope, call: () => T): T {
  return new AsyncResource('ebbmark.handler').runInAsyncScope(() => scopes.run(scope, call));
}

/** Returns the scope of the calling handler. Null: there is no such handler, or it has returned or is hung. */
export function runningHandler(): HandlerScope | null {
  const scope = scopes.getStore();
  return scope !== undefined && scope.work() > 0 ? scope : null;
}

/** Adds a call to the `calls` of the calling handler, if there is one. @returns the call */
export function noteCall<T>(call: Promise<T>): Promise<T> {
  const scope = runningHandler();
  if (scope === null) return call;
  scope.calls ??= new Set();
  scope.calls.add(call);
  const remove = () => scope.calls!.delete(call);
  call.then(remove, remove);
  return call;
}

/**
 * Records that the calling handler awaits a task's result from `topic`, until `wait` ends. Outside a handler, it
 * records nothing.
 * @returns a promise with the outcome of `wait`
 */
export function noteResultWait<T>(topic: string, wait: Promise<T>): Promise<T> {
  const scope = runningHandler();
  if (scope === null) return wait;
  const entry = { scope, topic };
  resultWaits.add(entry);
  return wait.finally(() => resultWaits.delete(entry));
}

/**
 * Returns the topics that drains depend on. While a subscriber drains, its handlers may await the `result()` of other
 * tasks. `Fetcher.takeAwaited` keeps leasing from the topics of those tasks, so that the handlers can finish.
 */
export const topicsAwaitedByDrains = (): ReadonlySet<string> =>
  new Set(
    [...resultWaits].filter(({ scope }) => scope.work() > 0 && scope.owner.isDraining()).map(({ topic }) => topic),
  );
