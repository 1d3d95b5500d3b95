import { setTimeout as sleep } from 'node:timers/promises';
import { isTransient, QueueError } from 'ebbmark/client';

const FIRST_PAUSE_MS = 100;
const MAX_PAUSE_MS = 5_000;

/**
 * Repeats a call with back-off until the server accepts or rejects it. A crawl must outlast an outage of the server, and
 * all calls of the adapter are safe to repeat.
 */
export async function retry<T>(call: () => Promise<T>): Promise<T> {
  for (let pauseMs = FIRST_PAUSE_MS; ; pauseMs = Math.min(2 * pauseMs, MAX_PAUSE_MS)) {
    try {
      return await call();
    } catch (error) {
      if (!isTransient(error) && !(error instanceof QueueError && RETRIED_CODES.has(error.code))) throw error;
      if (pauseMs === FIRST_PAUSE_MS) console.warn(`failed to call Ebbmark; will retry: ${error}`);
      await sleep(pauseMs * (0.5 + Math.random() / 2));
    }
  }
}

/** A full queue gets room again as crawlers finish requests. */
export const RETRIED_CODES: ReadonlySet<string> = new Set(['topic-full', 'store-full', 'internal']);
