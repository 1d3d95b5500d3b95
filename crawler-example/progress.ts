/** Tells the user how far the crawl is. The queue has the counts, so they cover all runs and all crawlers. */
import type { Queue } from '../src/index.ts';
import { ALL_HOSTS } from './crawler.ts';
import type { Redirected } from './redirects.ts';

const INTERVAL_MS = 5_000;

export interface Progress {
  readonly done: number;
  readonly waiting: number;
  /** The pages that the crawler gave up. */
  readonly failed: number;
}

export async function readProgress(queue: Queue): Promise<Progress> {
  const { counts, done } = await queue.topic(ALL_HOSTS);
  return { done: done ?? 0, waiting: counts.ready + counts.delayed + counts.leased, failed: counts.dead };
}

const describe = ({ done, waiting, failed }: Progress): string => `${done} done, ${waiting} waiting, ${failed} failed`;

/** Logs the counts every five seconds. @returns a function that stops it */
export function showProgress(queue: Queue, log: (line: string) => void): () => void {
  const show = () => readProgress(queue).then(describe, (error) => `failed to count pages: ${error.message}`);
  const timer = setInterval(() => void show().then(log), INTERVAL_MS);
  return () => clearInterval(timer);
}

const adviseOn = ({ pages, example }: Redirected): string =>
  `Pages with only a temporary redirect: ${pages}, such as ${example.link.url} to ${example.target}. ` +
  'If the site was down, add --retry-failed.';

/** The last words of a run. @param forbidden the number of pages that robots.txt forbids */
export function summarise(
  progress: Progress,
  redirected: Redirected | null,
  forbidden: number,
  hasRetried = false,
): string {
  const again = `To continue, run the same command again${hasRetried ? ', without --retry-failed' : ''}.`;
  const advice = [
    ...(progress.waiting > 0 ? [again] : []),
    ...(progress.failed > 0 ? ['To try the failed pages again, add --retry-failed. pages.db has their errors.'] : []),
    ...(redirected !== null && progress.waiting === 0 ? [adviseOn(redirected)] : []),
  ];
  const end =
    forbidden === 0
      ? 'The crawl is complete.'
      : `Pages that robots.txt forbids: ${forbidden}. If that file was wrong, add --retry-failed.`;
  return `${describe(progress)}. ${advice.join(' ') || end}`;
}
