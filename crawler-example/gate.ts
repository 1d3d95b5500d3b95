import { LRUCache } from 'lru-cache';
import type { FrontierTask } from './frontier.ts';
import type { Outbox } from './outbox.ts';
import type { Politeness } from './politeness.ts';
import type { Robots } from './robots.ts';
import type { Scope } from './scope.ts';
import { hostOf, normaliseUrl, originOf } from './url.ts';

/** At most this many sitemaps of a robots.txt are used. */
const SITEMAPS = 1_000;

export interface GateParts {
  readonly robots: Robots;
  readonly politeness: Politeness;
  readonly scope: Scope;
  readonly outbox: Outbox;
  /** Whether to use sitemaps. */
  readonly sitemaps: boolean;
  /** Cancels fetches of robots.txt, which several workers may wait for. */
  readonly ended: AbortSignal;
}

/**
 * - `pass`: fetch the page.
 * - `later`: give the task back. The host needs a pause first.
 * - `refused`: never fetch the page.
 */
export type GateAnswer = 'pass' | 'later' | { readonly refused: string };

/** Checks robots.txt before each fetch. It also applies the delay and the sitemaps from that file. */
export class Gate {
  readonly #parts: GateParts;
  /** Origins whose delay and sitemaps were applied in this run. */
  readonly #greeted = new LRUCache<string, true>({ max: 10_000 });

  constructor(parts: GateParts) {
    this.#parts = parts;
  }

  async ask(url: string): Promise<GateAnswer> {
    const { robots, politeness, ended } = this.#parts;
    const host = hostOf(url);
    const answer = await robots.answer(url, ended);
    if (answer.kind === 'aborted') return 'later';
    if (answer.kind === 'never') return { refused: answer.reason };
    if (answer.kind === 'later') {
      await politeness.block(host, answer.retryAt);
      return 'later';
    }
    const origin = originOf(url);
    if (!this.#greeted.has(origin)) {
      // Done once in each run, not only after a fetch of the file. A crash may have happened in between.
      if (answer.rules.crawlDelayMs !== null) await politeness.slowDown(host, answer.rules.crawlDelayMs);
      await this.#sendSitemaps(origin, answer.rules.sitemaps);
      this.#greeted.set(origin, true);
    }
    if (!answer.rules.allows(url)) return { refused: 'robots.txt' };
    // If robots.txt was just fetched, the host needs its pause first.
    return answer.fetched && politeness.isSpaced(host) ? 'later' : 'pass';
  }

  /** Enqueues the sitemaps that robots.txt names, and the usual address. */
  async #sendSitemaps(origin: string, named: readonly string[]): Promise<void> {
    const { sitemaps, scope, outbox } = this.#parts;
    if (!sitemaps || !scope.allows(`${origin}/`, 0)) return;
    const urls = [...named.slice(0, SITEMAPS), '/sitemap.xml'].map((name) => normaliseUrl(name, `${origin}/`));
    const found = urls.filter((url) => url !== null);
    await outbox.send(found.map((url) => ({ task: sitemapTask(url, 0, `${origin}/robots.txt`) })));
  }
}

/** @param level the number of indexes above the sitemap */
export const sitemapTask = (url: string, level: number, referrer: string): FrontierTask => ({
  kind: 'sitemap',
  url,
  depth: level,
  referrer,
  hops: 0,
  seed: false,
  lastModified: null,
});
