/**
 * Like `Promise.all`, but rejects only when all promises have settled. So no part of a failed call is still running.
 */
export const allFinished = <T>(promises: readonly Promise<T>[]): Promise<T[]> =>
  Promise.all(promises).finally(() => Promise.allSettled(promises));
