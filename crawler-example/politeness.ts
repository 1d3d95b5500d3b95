/**
 * Maps politeness to limits of a host's topic: one fetch at a time (`maxInFlight`), a pause after each (`cooldownMs`),
 * and a break if the host asks for one (`blockedUntil`). The queue keeps them for all crawlers, and over restarts.
 */
import type { SettingsPatch } from '../src/index.ts';
import type { Frontier } from './frontier.ts';
import type { HostRow, Pages } from './pages.ts';

export interface PolitenessOptions {
  /** The pause between two fetches from a host, in milliseconds. 0: no pause. */
  readonly delayMs: number;
  /** The most fetches from one host at the same time. Null: 1 if there is a pause, otherwise no limit. */
  readonly perHost: number | null;
  readonly maxAttempts: number;
  /** The pause before the second attempt, in milliseconds. It doubles with each further one. */
  readonly backoffMs: number;
}

export class Politeness {
  readonly #pages: Pages;
  readonly #frontier: Frontier;
  readonly #options: PolitenessOptions;
  readonly #blocked = new Map<string, number>();

  constructor(pages: Pages, frontier: Frontier, options: PolitenessOptions) {
    this.#pages = pages;
    this.#frontier = frontier;
    this.#options = options;
  }

  /** Sets the limits of all hosts. Call this before the first enqueue. */
  async start(): Promise<void> {
    const { delayMs, maxAttempts, backoffMs } = this.#options;
    // A crawl asks for each page once, however long it takes.
    await this.#frontier.configure('*', { ...this.#pace(delayMs), maxAttempts, backoffMs, dedupWindowMs: null });
  }

  /** Applies the Crawl-delay of a robots.txt. It can only make the pause of a host longer. */
  async slowDown(host: string, crawlDelayMs: number): Promise<void> {
    const row = this.#row(host);
    if (crawlDelayMs > row.delayMs) this.#pages.putHost({ ...row, delayMs: crawlDelayMs });
    const delayMs = this.#delayMs(host);
    await this.#frontier.configure(host, this.#pace(delayMs));
    // This call may have overwritten a longer pause that another origin has just set.
    if (this.#delayMs(host) > delayMs) await this.slowDown(host, crawlDelayMs);
  }

  /** Whether there is a pause between fetches from a host. */
  isSpaced(host: string): boolean {
    return this.#delayMs(host) > 0;
  }

  /**
   * Stops fetches from a host until this time, in milliseconds since 1970. An earlier time than the current one has no
   * effect.
   */
  async block(host: string, until: number): Promise<void> {
    if ((this.#blocked.get(host) ?? 0) >= until) return;
    this.#blocked.set(host, until);
    for (const [name, time] of this.#blocked) if (time < Date.now()) this.#blocked.delete(name);
    await this.#frontier.configure(host, { blockedUntil: until });
  }

  #pace(delayMs: number): SettingsPatch {
    return { maxInFlight: this.#options.perHost ?? (delayMs > 0 ? 1 : null), cooldownMs: delayMs || null };
  }

  #delayMs(host: string): number {
    return Math.max(this.#options.delayMs, this.#row(host).delayMs);
  }

  #row(host: string): HostRow {
    return this.#pages.host(host) ?? { host, delayMs: 0, admitted: 0 };
  }
}
