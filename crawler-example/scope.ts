import { getDomain } from 'tldts';
import { hostOf, isTrap } from './url.ts';

/**
 * The hosts that a crawl visits. `same`: the hosts of the start pages. `site`: all hosts with the same registrable
 * domain. `any`: all hosts. Or a list of names, each including its subdomains.
 */
export type FollowHosts = 'same' | 'site' | 'any' | readonly string[];

/** Decides whether a link belongs to this crawl. */
export class Scope {
  readonly #follow: FollowHosts;
  readonly #maxDepth: number;
  readonly #hosts = new Set<string>();
  readonly #sites = new Set<string>();

  /** @param maxDepth the most links from a start page. Infinity: no limit */
  constructor(follow: FollowHosts, maxDepth: number) {
    this.#follow = typeof follow === 'string' ? follow : follow.map((name) => name.toLowerCase().replace(/^\*?\./, ''));
    this.#maxDepth = maxDepth;
  }

  /** Adds the host of a start page, or the host to which it redirects. */
  admit(url: string): void {
    this.#hosts.add(hostOf(url));
    const { hostname } = new URL(url);
    this.#sites.add(siteOf(hostname));
  }

  /** @param depth the number of links from a start page */
  allows(url: string, depth: number): boolean {
    if (depth > this.#maxDepth || isTrap(url)) return false;
    if (this.#follow === 'any' || this.#hosts.has(hostOf(url))) return true;
    if (this.#follow === 'same') return false;
    const { hostname } = new URL(url);
    if (this.#follow === 'site') return this.#sites.has(siteOf(hostname));
    return this.#follow.some((name) => hostname === name || hostname.endsWith(`.${name}`));
  }
}

/**
 * The registrable domain according to the Public Suffix List, including private ones such as github.io. An IP address
 * is returned unchanged.
 */
const siteOf = (hostname: string): string => getDomain(hostname, { allowPrivateDomains: true }) ?? hostname;
