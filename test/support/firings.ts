/** Helpers that read the firings of a schedule from its topic. */
import type { Queue } from '../../src/api/queue.ts';

/** Returns the firing times of all tasks in a topic, in ascending order. */
export async function firedFor(queue: Pick<Queue, 'tasks'>, topic: string): Promise<readonly number[]> {
  const times: number[] = [];
  for (let after: string | undefined; ; ) {
    const page = await queue.tasks(topic, { limit: 1_000, ...(after === undefined ? {} : { after }) });
    times.push(...page.tasks.map(({ metadata }) => Date.parse(metadata['ebbmark-fired-for']!)));
    if (page.after === undefined) return times.sort((a, b) => a - b);
    after = page.after;
  }
}

/** Returns each full second after `from`, up to `to`. */
export const seconds = (from: number, to: number): number[] => {
  const first = Math.floor(from / 1_000) + 1;
  return Array.from({ length: Math.floor(to / 1_000) + 1 - first }, (_, index) => (first + index) * 1_000);
};
