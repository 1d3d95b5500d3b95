/** The scope of a crawl: which links the crawler follows. */
import { isTrap } from './url.ts';
import type { Page } from './visit.ts';

/** The payload of a task. */
export type Link = {
  readonly url: string;
  /** The number of links from a start page. A sitemap and its entries count as one link. */
  readonly depth: number;
  /** The number of redirects and sitemaps in a row that led here. */
  readonly hops: number;
  /** The host of the start page, after its redirects: example.org often leads to www.example.org. */
  readonly site: string;
};

export interface ScopeOptions {
  /** Normalised URLs of the start pages. */
  readonly seeds: readonly string[];
  readonly anyHost?: boolean;
  readonly maxDepth?: number;
}

export const hostOf = (url: string): string => new URL(url).host;

export class Scope {
  readonly seeds: readonly Link[];
  readonly #hosts: ReadonlySet<string> | null;
  readonly #maxDepth: number;

  constructor({ seeds, anyHost, maxDepth = Infinity }: ScopeOptions) {
    this.seeds = seeds.map((url) => ({ url, depth: 0, hops: 0, site: hostOf(url) }));
    this.#hosts = anyHost ? null : new Set(seeds.map(hostOf));
    this.#maxDepth = maxDepth;
  }

  /** The links of a page that belong to the crawl. A redirect is a link, so that robots.txt and the pause apply to it. */
  linksOf({ depth, hops, site }: Link, { links, location, isSitemap }: Page): Link[] {
    const step = isSitemap ? { depth: Math.max(1, depth), hops: hops + 1 } : { depth: depth + 1, hops: 0 };
    const next = links.map((url) => ({ url, ...step, site }));
    if (location !== null)
      next.push({ url: location, depth, hops: hops + 1, site: depth === 0 ? hostOf(location) : site });
    return next.filter((link) => link.depth <= this.#maxDepth && !isTrap(link.url) && this.#hasHostOf(link));
  }

  /**
   * The sitemaps of the robots.txt of a link's host. They can be on any host, but their entries must be in the scope.
   * The sitemaps of other hosts do not count: each could name a further host, without end.
   */
  sitemapsOf(link: Link, urls: readonly string[]): Link[] {
    if (this.#maxDepth < 1 || !this.#hasHostOf(link)) return [];
    return urls.map((url) => ({ url, depth: 1, hops: 0, site: link.site }));
  }

  #hasHostOf({ url, site }: Link): boolean {
    const host = hostOf(url);
    return this.#hosts === null || host === site || this.#hosts.has(host);
  }
}
