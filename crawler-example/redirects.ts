/**
 * Loops of redirects. The queue drops the last redirect of a loop as a duplicate, so its pages would be missing without a
 * failure. The page that closes the loop therefore fails.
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

/** Enqueues the other pages of each loop again, because the site may have mended any of them. Call this before a redrive. */
export async function reopenLoops(queue: Queue, results: Results): Promise<void> {
  for (const failed of results.failedWith(LOOP)) {
    const rows = results.redirectsOf(failed).flatMap((url) => results.find(url) ?? []);
    for (const { url } of rows.filter(({ error }) => error === null)) {
      const { payload } = await queue.taskByMessageId(topicOf(url), url);
      await queue.enqueue(topicOf(url), [{ payload, messageId: url, onDuplicate: 'again' }]);
    }
    for (const { url, depth } of rows) results.save({ url, depth, error: 'waits for a retry' });
  }
}
