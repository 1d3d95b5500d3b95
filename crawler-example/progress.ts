import { Presets, SingleBar } from 'cli-progress';
import type { TopicCounts } from '../src/index.ts';
import type { PageState } from './pages.ts';

/** Counters of this run. Only `stored` includes earlier runs. */
export interface Stats {
  stored: number;
  fetched: number;
  bytes: number;
  retried: number;
  errors: number;
  enqueued: number;
  /** Links that the queue refused. */
  unqueued: number;
  /** Leases that were lost during the work. */
  lost: number;
}

export const newStats = (stored: number): Stats => ({
  stored,
  fetched: 0,
  bytes: 0,
  retried: 0,
  errors: 0,
  enqueued: 0,
  unqueued: 0,
  lost: 0,
});

export interface Progress {
  readonly stats: Readonly<Stats>;
  readonly counts: TopicCounts;
  readonly inHand: number;
  /** The time since the start of this run. */
  readonly elapsedMs: number;
  /** Fetches per second since the last report. */
  readonly rate: number;
  readonly maxPages: number | null;
}

export interface CrawlSummary {
  /** `empty`: no pages are left. `max-pages`: the limit was reached. `stopped`: the caller stopped the crawl. */
  readonly reason: 'empty' | 'max-pages' | 'stopped';
  /** The rows of the pages file, including earlier runs. */
  readonly states: Readonly<Record<PageState, number>>;
  readonly hosts: number;
  /** Counters of this run. */
  readonly stats: Readonly<Stats>;
  readonly elapsedMs: number;
}

/** Shows progress. `end` restores the terminal. */
export interface Reporter {
  update(progress: Progress): void;
  end(): void;
}

/** A progress bar on a terminal, otherwise a line now and then. */
export function newReporter(stream: NodeJS.WriteStream): Reporter {
  if (!stream.isTTY) return { update: (progress) => stream.write(`${lineOf(progress)}\n`), end: () => {} };
  const bar = new SingleBar(
    { format: '{bar} {text}', barsize: 20, stream, hideCursor: true, clearOnComplete: true, linewrap: false },
    Presets.shades_classic,
  );
  bar.start(1, 0, { text: 'starting' });
  return {
    update: (progress) => {
      const { stats, counts, maxPages } = progress;
      // The total grows during the crawl: the bar shows the stored pages among those found so far.
      const seen = stats.stored + counts.ready + counts.delayed + counts.leased;
      bar.setTotal(Math.max(1, maxPages === null ? seen : Math.min(maxPages, seen)));
      bar.update(stats.stored, { text: lineOf(progress) });
    },
    end: () => bar.stop(),
  };
}

export function lineOf({ stats, counts, inHand, rate, elapsedMs }: Progress): string {
  const waiting = counts.ready + counts.delayed;
  return [
    `${duration(elapsedMs)}`,
    `${stats.stored} pages`,
    `${rate.toFixed(1)}/s`,
    `${waiting} waiting${counts.delayed > 0 ? ` (${counts.delayed} delayed)` : ''}`,
    `${inHand} in flight`,
    `${stats.errors} errors`,
  ].join('  ');
}

/** The summary as a table of plain text. */
export function tableOf(summary: CrawlSummary): string {
  const { states, stats } = summary;
  const seconds = summary.elapsedMs / 1000;
  const rows: readonly (readonly [string, string])[] = [
    ['result', ENDS[summary.reason]],
    ['pages stored', `${states.stored}`],
    ['  duplicates of another page', `${states.alias}`],
    ['  redirects', `${states.redirect}`],
    ['  noindex', `${states.noindex}`],
    ['  failed', `${states.failed}`],
    ['  refused (robots.txt, address)', `${states.refused}`],
    ['hosts', `${summary.hosts}`],
    [
      'fetched in this run',
      `${stats.fetched} in ${duration(summary.elapsedMs)}, ${(stats.fetched / seconds).toFixed(1)}/s`,
    ],
    ['bytes in this run', `${(stats.bytes / 1e6).toFixed(1)} MB`],
    ['retries in this run', `${stats.retried}`],
  ];
  const width = Math.max(...rows.map(([name]) => name.length));
  return rows.map(([name, value]) => `${name.padEnd(width)}  ${value}`).join('\n');
}

const ENDS: Readonly<Record<CrawlSummary['reason'], string>> = {
  empty: 'complete: no pages are left',
  'max-pages': 'stopped at --max-pages',
  stopped: 'stopped by a signal',
};

function duration(ms: number): string {
  const seconds = Math.floor(ms / 1000);
  const pad = (n: number): string => String(n).padStart(2, '0');
  return `${Math.floor(seconds / 3600)}:${pad(Math.floor(seconds / 60) % 60)}:${pad(seconds % 60)}`;
}
