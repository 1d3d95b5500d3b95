/** Helpers that read the firings of a schedule from its topic. */
import type { Queue } from '../../src/api/queue.ts';
import { allPages } from './pages.ts';

/** Returns the firing times of all tasks in a topic, in ascending order. */
export async function firedFor(queue: Pick<Queue, 'tasks'>, topic: string): Promise<readonly number[]> {
  const pages = await allPages((from) => queue.tasks(topic, { limit: 1_000, ...from }));
  const tasks = pages.flatMap((page) => page.tasks);
  return tasks.map(({ metadata }) => Date.parse(metadata['ebbmark-fired-for']!)).sort((a, b) => a - b);
}

/** Returns each full second after `from`, up to `to`. */
export const seconds = (from: number, to: number): number[] => {
  const first = Math.floor(from / 1_000) + 1;
  return Array.from({ length: Math.floor(to / 1_000) + 1 - first }, (_, index) => (first + index) * 1_000);
};
