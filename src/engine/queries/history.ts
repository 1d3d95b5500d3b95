/** Reads the table `history` for charts, and compares today with yesterday. */
import {
  type Backlogs,
  HISTORY_SPANS,
  type History,
  type HistorySpan,
  type ScopeEvents,
  type TopicCounts,
  type Trend,
  type Trends,
} from '../../api/queue.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { groupBy } from '../../core/group-by.ts';
import { percentile } from '../../core/histogram.ts';
import { KNOBS } from '../../core/knobs.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { HEARTBEAT_MS, RINGS, type Sample, samplesOf, slotsOf, stepOf, YESTERDAY } from '../history/rings.ts';
import { busiest, loadOf, noEvents, RECORDED, sumByScope } from '../history/scopes.ts';
import { withTopics } from '../parking/with-topics.ts';
import { sumOf } from './merge-answers.ts';
import { readSums } from './topic-info.ts';

/** A history ends with its last recorded interval, but at most this long ago. Later steps then have no values. */
const LATE_MS = 120_000;
const HOUR_MS = 3_600_000;

interface Step {
  readonly startsAt: number;
  readonly endsAt: number;
  readonly samples: readonly Sample[];
}

interface Ring {
  /** The oldest step first. */
  readonly steps: readonly Step[];
  /** A missing step before this time was idle. A later one is unknown: the recorder is late, or the read was cached. */
  readonly knownUntil: number;
}

/** Reads the rows of one span (see `history/rings.ts`). Concurrent callers share one read. */
async function readRing(engine: Engine, span: HistorySpan): Promise<Ring> {
  const { store, queryCache, topicScan, env } = engine;
  if (!engine.owns('history', {})) throw new QueueError('not-owner');
  const read = await queryCache.share(`history of ${span}`, async () => {
    const { idleUntil } = engine;
    const keys = Array.from({ length: slotsOf(span) }, (_, slot) => ({ span, slot }));
    const found: Step[] = [];
    for (let from = 0; from < keys.length; from += KNOBS.queryReadRows) {
      for (const row of await store.read('history', keys.slice(from, from + KNOBS.queryReadRows)))
        if (row !== null) found.push({ startsAt: row.startsAt, endsAt: row.endsAt, samples: samplesOf(row) });
      await topicScan.pause();
    }
    return { idleUntil, steps: found.sort((a, b) => a.startsAt - b.startsAt) };
  });
  const steps = read.steps.filter(({ endsAt }) => endsAt <= env.now());
  return { steps, knownUntil: Math.max(steps.at(-1)?.endsAt ?? 0, Math.min(read.idleUntil, env.now())) };
}

export async function history(engine: Engine, scope: string, span: HistorySpan = '1h'): Promise<History> {
  checkTopics(scope);
  if (!HISTORY_SPANS.includes(span)) throw invalid('/span', span, `one of ${HISTORY_SPANS.join(', ')}`, '1d');
  const { steps: ring, knownUntil } = await readRing(engine, span);
  const { stepMs, steps } = RINGS[span];
  const until = Math.max(knownUntil, stepOf('5m', engine.env.now() - LATE_MS));
  const at = Array.from({ length: steps }, (_, index) => stepOf(span, until - 1) - (steps - 1 - index) * stepMs);
  const samples = at.map((time): Sample | null => {
    const step = ring.findLast(({ startsAt }) => startsAt <= time);
    const sample = step?.samples.find((one) => one.scope === scope);
    if (step === undefined || sample === undefined || time >= Math.min(knownUntil, step.endsAt + HEARTBEAT_MS))
      return null;
    if (step.startsAt === time) return sample;
    if (ring.find(({ startsAt }) => startsAt > time)?.samples.some((one) => one.followsOutage)) return null;
    // This time has no row of its own, so the queue was idle: there were no events, and the earlier counts still hold.
    return { ...noEvents(scope), counts: sample.counts };
  });
  const series = (read: (sample: Sample) => number | null) => samples.map((sample) => sample && read(sample));
  const percentiles = (name: 'wait' | 'run') => {
    const of = (share: number) => series((sample) => percentile(sample[name], share));
    return { p50: of(0.5), p95: of(0.95), p99: of(0.99) };
  };
  return {
    stepMs,
    until,
    at,
    enqueued: series(({ enqueued }) => enqueued),
    completed: series(({ completed }) => completed),
    failed: series(({ failed }) => failed),
    deadLettered: series(({ deadLettered }) => deadLettered),
    expired: series(({ expired }) => expired),
    ready: series(({ counts }) => counts.ready),
    delayed: series(({ counts }) => counts.delayed),
    leased: series(({ counts }) => counts.leased),
    dead: series(({ counts }) => counts.dead),
    waitMs: percentiles('wait'),
    runMs: percentiles('run'),
  };
}

/**
 * The latest work of a scope: as few steps of ten minutes as have this many attempts, within this time. A fixed time would
 * hide a slowdown, because a slow handler ends far fewer attempts than the fast one before it.
 */
const LATEST = { attempts: 100, withinMs: 2 * HOUR_MS };

/**
 * Compares each scope's latest work with yesterday. For a nightly job, that work can lie up to a day back.
 *
 * One of many equal tenants may be recorded only since it got slow. It is compared with its prefix.
 */
export async function trends(engine: Engine): Promise<Trends> {
  const [day, week] = await Promise.all([readRing(engine, '1d'), readRing(engine, '7d')]);
  const hour = stepOf('7d', engine.env.now());
  const samplesIn = ({ steps }: typeof day, fromHoursAgo: number, untilHoursAgo: number) =>
    steps
      .filter(({ startsAt }) => startsAt >= hour - fromHoursAgo * HOUR_MS && startsAt < hour - untilHoursAgo * HOUR_MS)
      .flatMap(({ startsAt, samples }) => samples.map((sample) => ({ ...sample, startsAt })));
  const earlier = sumByScope(samplesIn(week, YESTERDAY.from, YESTERDAY.to - 1)).filter(hasRuns);
  const today = groupBy(samplesIn(day, YESTERDAY.to - 1, -1), ({ scope }) => scope);
  const known = new Set(earlier.map(({ scope }) => scope));
  const workOf = (scopes: readonly string[]) => scopes.flatMap((scope) => latestWork(today.get(scope) ?? []) ?? []);
  const newcomers = busiest(workOf([...today.keys()].filter((scope) => !known.has(scope))), RECORDED, loadOf);
  const nearestFirst = earlier.filter(({ scope }) => isPrefix(scope)).sort((a, b) => b.scope.length - a.scope.length);
  const baselineOf = (name: string) =>
    earlier.find(({ scope }) => scope === name) ??
    nearestFirst.find(({ scope }) => name.startsWith(scope.slice(0, -1)));
  return {
    trends: [...workOf([...known]), ...newcomers].flatMap((recent) => {
      const baseline = baselineOf(recent.scope);
      if (baseline === undefined) return [];
      return { scope: recent.scope, recent: periodOf(recent), baseline: baseline.scope, yesterday: periodOf(baseline) };
    }),
  };
}

const hasRuns = ({ run }: ScopeEvents): boolean => run.length > 0;

/** Sums up the `LATEST` steps of one scope. Undefined: no attempt has ended in any step. */
function latestWork(steps: readonly (Sample & { readonly startsAt: number })[]): ScopeEvents | undefined {
  const newestFirst = steps.toSorted((a, b) => b.startsAt - a.startsAt);
  const lastRunAt = newestFirst.find(hasRuns)?.startsAt;
  if (lastRunAt === undefined) return undefined;
  const { ready, leased } = newestFirst[0]!.counts;
  const latest: ScopeEvents[] = [];
  let attempts = 0;
  for (const step of newestFirst) {
    if (attempts >= LATEST.attempts || step.startsAt <= lastRunAt - LATEST.withinMs) break;
    const ended = step.completed + step.failed;
    // The oldest step only fills the sample up, or its many fast attempts would hide the few slow ones after it. But a
    // finished job counts in full, because its last attempts are often its slowest.
    const weight = ready + leased > 0 && attempts > 0 ? Math.min(1, (LATEST.attempts - attempts) / ended) : 1;
    const weighted = (count: number): number => count * weight;
    latest.push({ ...step, wait: step.wait.map(weighted), run: step.run.map(weighted) });
    attempts += ended;
  }
  return sumByScope(latest)[0];
}

const periodOf = ({ completed, failed, wait, run }: Omit<ScopeEvents, 'scope'>): Trend['recent'] => ({
  completed,
  failed,
  waitMs: percentile(wait, 0.95),
  runMs: percentile(run, 0.95),
});

/** Returns the task counts of some scopes (topics or prefixes), as far as they lie in this server's shards. */
export async function backlogs(engine: Engine, { scopes }: { readonly scopes: readonly string[] }): Promise<Backlogs> {
  const countsOf = async (scope: string): Promise<TopicCounts> => {
    if (isPrefix(scope)) return sumOf((await readSums(engine, scope))());
    const names = engine.hasNoTasks(scope) ? [] : [scope];
    return withTopics(engine, names, (topics) => sumOf(topics.map((topic) => topic.counts())));
  };
  return { counts: await Promise.all(scopes.map(countsOf)) };
}
