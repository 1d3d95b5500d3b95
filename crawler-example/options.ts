import type { QueueLogger, TlsCredentials } from '../src/index.ts';
import type { ResolveRule } from './address-guard.ts';
import type { Progress } from './progress.ts';
import type { FollowHosts } from './scope.ts';

/** The settings of a crawl. Times are in milliseconds. */
export interface CrawlSettings {
  /** Stop after this many stored pages, including earlier runs. Null: no limit. */
  readonly maxPages: number | null;
  /** The most links from a start page. Null: no limit. */
  readonly maxDepth: number | null;
  /** The most fetches at the same time, for all hosts together. */
  readonly concurrency: number;
  /** The pause between two fetches from a host. robots.txt can make it longer. 0: no pause. */
  readonly delayMs: number;
  /** The most fetches from one host at the same time. Null: 1 if there is a pause, otherwise no limit. */
  readonly perHost: number | null;
  /** How long a lease lasts. It is extended during the fetch. */
  readonly leaseMs: number;
  /** How often a task is tried. */
  readonly attempts: number;
  /** The pause before the second attempt. It doubles with each further one. */
  readonly backoffMs: number;
  /** The largest page, both compressed and decompressed. */
  readonly maxBytes: number;
  /** The largest sitemap. The protocol allows 50 MiB. */
  readonly maxSitemapBytes: number;
  /** The time limit for a whole fetch. */
  readonly timeoutMs: number;
  /** The time limit for the headers, and between two parts of the body. */
  readonly headersTimeoutMs: number;
  readonly followHosts: FollowHosts;
  readonly sitemaps: boolean;
  /** The most redirects in a row. */
  readonly maxRedirects: number;
  readonly allowPrivate: boolean;
  readonly resolve: readonly ResolveRule[];
  /** The name of the crawler in robots.txt. It can have letters, `-` and `_`. */
  readonly product: string;
  /** A mail or web address in the user agent, so that owners of websites can reach you. */
  readonly contact: string | null;
  /** The store of the queue in this process. Null: `queue.db` in the data directory. */
  readonly store: string | null;
  /** On Cassandra: the address and port at which the other crawlers reach this one. */
  readonly peerAddress: string;
  /** A queue server. Null: the queue runs in this process. */
  readonly server: string | null;
  /** CA and client certificate for an https queue server. */
  readonly serverTls: TlsCredentials;
  /** The prefix of the topics of this crawl. */
  readonly topicPrefix: string;
  /** How long running tasks can continue after a stop. */
  readonly graceMs: number;
  /** The time between two progress reports. */
  readonly progressMs: number;
}

export interface CrawlOptions extends Partial<CrawlSettings> {
  /** The start pages. */
  readonly seeds: readonly string[];
  /** The directory for `queue.db` and `pages.db`. If it has an earlier crawl, that crawl continues. */
  readonly dataDir: string;
  /** Stops the crawl when it is aborted. Running tasks can finish. */
  readonly signal?: AbortSignal;
  readonly onProgress?: (progress: Progress) => void;
  readonly log?: QueueLogger;
}

export const DEFAULTS: CrawlSettings = {
  maxPages: null,
  maxDepth: null,
  concurrency: 8,
  delayMs: 1_000,
  perHost: null,
  leaseMs: 30_000,
  attempts: 5,
  backoffMs: 1_000,
  maxBytes: 5 * 1024 * 1024,
  maxSitemapBytes: 50 * 1024 * 1024,
  timeoutMs: 60_000,
  headersTimeoutMs: 20_000,
  followHosts: 'same',
  sitemaps: true,
  maxRedirects: 10,
  allowPrivate: false,
  resolve: [],
  product: 'ebbmark-crawler',
  contact: null,
  store: null,
  peerAddress: '127.0.0.1:0',
  server: null,
  serverTls: {},
  topicPrefix: 'crawl/',
  graceMs: 5_000,
  progressMs: 5_000,
};

/** Fills in the defaults. */
export function withDefaults(given: Partial<CrawlSettings>): CrawlSettings {
  const set = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined));
  const settings = { ...DEFAULTS, ...set };
  return { ...settings, product: settings.product.toLowerCase() };
}

/** The user agent that websites see. */
export const userAgentOf = (settings: Pick<CrawlSettings, 'product' | 'contact'>): string =>
  `${settings.product}/0.1${settings.contact === null ? '' : ` (+${settings.contact})`}`;
