/** The scope of a crawl: which links the crawler follows. */

import type { Answer } from './fetch.ts';
import type { PageLinks } from './links.ts';
import { isTrap } from './url.ts';

/** The payload of a task. */
export type Link = {
  readonly url: string;
  /** The number of links from a start page. A sitemap and its entries count as one link. */
  readonly depth: number;
  /** The redirects and sitemaps in a row that led here. */
  readonly via: readonly string[];
  /** True if robots.txt names this URL as a sitemap. Such a sitemap can also be a text or a feed. */
  readonly isSitemap?: boolean;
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
    this.seeds = seeds.map((url) => ({ url, depth: 0, via: [], site: hostOf(url) }));
    this.#hosts = anyHost ? null : new Set(seeds.map(hostOf));
    this.#maxDepth = maxDepth;
  }

  /** The links of a page that belong to the crawl. A redirect is a link, so that robots.txt and the pause apply to it. */
  linksOf(from: Link, { links, location, isSitemap }: Answer & PageLinks): Link[] {
    const { depth, site } = from;
    const via = [...from.via, from.url];
    const step = isSitemap ? { depth: Math.max(1, depth), via } : { depth: depth + 1, via: [] };
    const next: Link[] = links.map((url) => ({ url, ...step, site }));
    if (location !== null) next.push({ ...from, url: location, via, site: depth === 0 ? hostOf(location) : site });
    return next.filter(
      (link) => link.depth <= this.#maxDepth && !isTrap(link.url) && (link.isSitemap || this.#hasHostOf(link)),
    );
  }

  /**
   * The sitemaps of the robots.txt of a link's host. They can be on any host, but their entries must be in the scope.
   * The sitemaps of other hosts do not count: each could name a further host, without end.
   */
  sitemapsOf(link: Link, urls: readonly string[]): Link[] {
    if (this.#maxDepth < 1 || !this.#hasHostOf(link)) return [];
    return urls.map((url) => ({ url, depth: 1, via: [], isSitemap: true, site: link.site }));
  }

  #hasHostOf({ url, site }: Link): boolean {
    const host = hostOf(url);
    return this.#hosts === null || host === site || this.#hosts.has(host);
  }
}
