import { LRUCache } from 'lru-cache';
import { type Frontier, type FrontierTask, toInput } from './frontier.ts';
import type { Stats } from './progress.ts';
import { hostOf } from './url.ts';

/** The most tasks in one enqueue call. */
const CHUNK = 1_000;
/** The crawler remembers this many enqueued URLs. Most links lead to known pages. */
const KNOWN = 200_000;

/** A URL to enqueue. */
export interface Link {
  readonly task: FrontierTask;
  /** From 0 to 1. Null: no sitemap has a priority for it. */
  readonly sitemapPriority?: number | null;
  /** Enqueue the URL even if its task is already settled. */
  readonly again?: boolean;
}

/** Enqueues links in the topics of their hosts. The queue refuses duplicates. The memory here only saves calls. */
export class Outbox {
  readonly #frontier: Frontier;
  readonly #stats: Stats;
  readonly #known = new LRUCache<string, true>({ max: KNOWN });

  constructor(frontier: Frontier, stats: Stats) {
    this.#frontier = frontier;
    this.#stats = stats;
  }

  /** Resolves when all links are on disk. */
  async send(links: readonly Link[]): Promise<void> {
    const byHost = new Map<string, Map<string, Link>>();
    for (const link of links) {
      const key = `${link.task.kind} ${link.task.url}`;
      if (this.#known.has(key)) continue;
      const host = hostOf(link.task.url);
      const list = byHost.get(host) ?? new Map<string, Link>();
      if (!list.has(key)) list.set(key, link);
      byHost.set(host, list);
    }
    await Promise.all([...byHost].map(([host, list]) => this.#sendTo(host, [...list])));
  }

  async #sendTo(host: string, links: readonly (readonly [string, Link])[]): Promise<void> {
    for (let i = 0; i < links.length; i += CHUNK) {
      const chunk = links.slice(i, i + CHUNK);
      const inputs = chunk.map(([, { task, sitemapPriority, again }]) => ({
        ...toInput(task, sitemapPriority ?? null),
        ...(again === true && { onDuplicate: 'again' as const }),
      }));
      const results = await this.#frontier.enqueue(host, inputs);
      for (const result of results) {
        if (result.id === null) this.#stats.unqueued++;
        else if (!result.deduplicated) this.#stats.enqueued++;
      }
      for (const [key] of chunk) this.#known.set(key, true);
    }
  }
}
