/**
 * The schemas of the history: rates, backlogs and durations over time. A scope is a topic, or a prefix such as
 * `crawl/*`.
 */
import { Count, List, Nullable, OneOf, Optional, Strict, Text, Time } from './schema.ts';
import { TopicCounts } from './topics.ts';

export const HISTORY_SPANS = ['5m', '1h', '1d', '7d'] as const;
export const HistorySpan = OneOf(
  HISTORY_SPANS,
  'How far back to look. The steps are 10 seconds, 30 seconds, 10 minutes and an hour. Default: `1h`.',
);
export const HistoryQuery = Strict({ span: Optional(HistorySpan) });

const series = (description?: string) => List(Nullable(Count()), description);
const percentiles = (description: string) => Strict({ p50: series(), p95: series(), p99: series() }, description);

export const History = Strict(
  {
    stepMs: Count('The length of a step.'),
    until: Time('The end of the last step, which may be shorter than the others.'),
    at: List(Time(), 'The start of each step.'),
    enqueued: series('New tasks.'),
    completed: series(),
    failed: series('Failed attempts.'),
    deadLettered: series(),
    expired: series('Tasks whose time to live ended while they waited.'),
    ready: series('This count and the next three are those at the end of the step.'),
    delayed: series(),
    leased: series(),
    dead: series(),
    waitMs: percentiles('How long tasks were ready before their lease. Off by at most 13 %.'),
    runMs: percentiles(
      'How long handlers ran: the `ranMs` of a settlement, or else the length of the lease. Off by at most 13 %.',
    ),
  },
  'Each series has one value for each step, the oldest first. Null: nothing was recorded.',
);

const period = (description: string) =>
  Strict(
    {
      at: Time('The start of the last step in which an attempt ended.'),
      completed: Count(),
      failed: Count(),
      waitMs: Nullable(Count('The 95th percentile.')),
      runMs: Nullable(Count('The 95th percentile.')),
    },
    description,
  );

export const Slowdown = Strict({
  measure: OneOf(['runMs', 'waitMs']),
  percentile: Count('95, or 50 if only the median has risen.'),
  recentMs: Count(),
  yesterdayMs: Count(),
});

export const Trend = Strict({
  scope: Text('A topic, or a prefix such as `crawl/*`.'),
  recent: period(
    'The latest 100 or more attempts of the last 24 hours, in whole steps of ten minutes, and from at most two hours. While tasks are ready or leased, the percentiles weight the oldest step down to reach 100. The current step counts only for work that has just begun. A job that finished before the current hour counts in whole hours.',
  ),
  baseline: Text(
    'The scope that `yesterday` describes: this one, or its nearest recorded prefix if this one has no earlier record.',
  ),
  yesterday: period(
    'The same steps of yesterday. If they have under 20 attempts, or `recent` is over two hours old, the nearest hours of the last week.',
  ),
  slowdowns: List(
    Slowdown,
    'The measures that have risen by half or more, beyond what chance explains: in `recent`, or else over two hours.',
  ),
});
export const Trends = Strict({ trends: List(Trend, 'The busiest topics and prefixes of both periods.') });

export const ScopeEvents = Strict({
  scope: Text(),
  enqueued: Count(),
  completed: Count(),
  failed: Count(),
  deadLettered: Count(),
  expired: Count(),
  wait: List(Count(), 'A histogram.'),
  run: List(Count(), 'A histogram.'),
});
export const RecentEvents = Strict({ intervals: List(Strict({ at: Time(), scopes: List(ScopeEvents) })) });

export const ScopesQuery = Strict({ scopes: List(Text()) });
export const Backlogs = Strict({ counts: List(TopicCounts, 'In the order of `scopes`.') });
