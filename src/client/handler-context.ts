/**
 * Tells whether a handler waits for the present call. Each subscriber runs its handlers in a function with a name of its own,
 * and V8 lists all functions that await a call in its stack trace. This costs nothing until a caller asks. In Node 20,
 * AsyncLocalStorage would slow down each promise of the process.
 *
 * The trace follows promises, but not callbacks. So it misses a call that a timer or an event makes for a handler.
 */
const names = new WeakMap<object, string>();
let count = 0;

/** Wraps a handler, so that `isInHandlerOf` can recognise its calls. */
export function asHandlerOf<T>(subscriber: object, handler: (task: T) => unknown): (task: T) => Promise<unknown> {
  const name = names.get(subscriber) ?? `ebbmarkHandler${++count}`;
  names.set(subscriber, name);
  return Object.defineProperty(async (task: T) => await handler(task), 'name', { value: name });
}

export function isInHandlerOf(subscribers: Iterable<object>): boolean {
  const { stackTraceLimit, prepareStackTrace } = Error;
  try {
    Error.stackTraceLimit = Number.POSITIVE_INFINITY;
    // Source maps would replace the names.
    Error.prepareStackTrace = (_error, sites) => sites.map((site) => site.getFunctionName()).join('\n');
    const waiting = new Set<string | undefined>(new Error().stack?.split('\n'));
    return [...subscribers].some((subscriber) => waiting.has(names.get(subscriber)));
  } finally {
    Object.assign(Error, { stackTraceLimit, prepareStackTrace });
  }
}
