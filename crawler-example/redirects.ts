/**
 * Redirects that lead nowhere. A page that redirects counts as done, and the queue drops a known target as a duplicate.
 * So pages would be missing without a failure if they redirect in a loop, or to a maintenance page during an outage.
 */
import type { Queue } from '../src/index.ts';
import type { Results } from './results.ts';
import { type Link, topicOf } from './scope.ts';

const LOOP = 'redirects in a loop; the site may want cookies';

/** The error of a page whose redirect closes a loop. Null: it closes none. */
export function loopError(results: Results, { url, via }: Link, location: string | null): string | null {
  // A row is newer than `via`. But another crawler may have the row.
  const leadsBack = (target: string): boolean => target === url || (via.includes(target) && !results.find(target));
  return results.redirectsOf(location).some(leadsBack) ? LOOP : null;
}

/** Enqueues the pages again whose redirects lead to a failed page. Call this before each retry of that page. */
export const reopenSources = (queue: Queue, results: Results, failed: string): Promise<void> =>
  enqueueAgain(queue, results.markSourcesOf(failed));

/**
 * Enqueues the other pages with a temporary redirect again. Call this before the crawl ends: a maintenance page never
 * fails if it is stored already, or forbidden.
 */
export const reopenTemporary = (queue: Queue, results: Results): Promise<void> =>
  enqueueAgain(queue, results.markTemporaryRedirects());

async function enqueueAgain(queue: Queue, urls: readonly string[]): Promise<void> {
  for (const url of urls) {
    const { payload } = await queue.taskByMessageId(topicOf(url), url);
    await queue.enqueue(topicOf(url), [{ payload, messageId: url, onDuplicate: 'again' }]);
  }
}
