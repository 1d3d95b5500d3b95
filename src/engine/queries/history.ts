/** Reads the table `history` for charts. */
import { type Backlogs, HISTORY_SPANS, type History, type HistorySpan, type TopicCounts } from '../../api/queue.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { percentile } from '../../core/histogram.ts';
import { KNOBS } from '../../core/knobs.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { HEARTBEAT_MS, RINGS, type Sample, samplesOf, slotsOf, stepOf } from '../history/rings.ts';
import { noEvents } from '../history/scopes.ts';
import { withTopics } from '../parking/with-topics.ts';
import { sumOf } from './merge-answers.ts';
import { readSums } from './topic-info.ts';

/**
 * A chart ends where the recorded history ends, but at most this long before now. If the history recorder lags further
 * behind, the chart's last points are null.
 */
const LATE_MS = 120_000;

interface Step {
  readonly startsAt: number;
  readonly endsAt: number;
  readonly samples: readonly Sample[];
}

export interface Ring {
  /** The recorded time intervals, the oldest first. */
  readonly steps: readonly Step[];
  /**
   * The end of the known history. If an earlier interval is missing from `steps`, the queue was idle then. If a later
   * interval is missing, its row may just not be written or read yet.
   */
  readonly knownUntil: number;
}

/**
 * Runs a scan once for all tenants, and caches the result. `env.soon` starts the scan outside the current call.
 * Otherwise the first caller's API key would be charged for all of the query time.
 */
export const sharedByAll = <T>({ queryCache, env }: Engine, name: string, scan: () => Promise<T>): Promise<T> =>
  queryCache.share(name, () => new Promise<T>((resolve) => env.soon(() => resolve(scan()))));

/** Reads the history rows of one chart span, such as `1h` (`history/rings.ts`). Concurrent callers share one read. */
export async function readRing(engine: Engine, span: HistorySpan): Promise<Ring> {
  const { store, topicScan, env } = engine;
  if (!engine.owns('history', {})) throw new QueueError('not-owner');
  const read = await sharedByAll(engine, `history of ${span}`, async () => {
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
  // Concurrent callers share the read above, so they all resume together. Without this pause, they would all build
  // their answers in one turn of the event loop.
  await engine.topicScan.checkedPause(scope);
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

/** Returns the task counts of some scopes (topics or prefixes). It counts only the topics in this server's shards. */
export async function backlogs(engine: Engine, { scopes }: { readonly scopes: readonly string[] }): Promise<Backlogs> {
  const countsOf = async (scope: string): Promise<TopicCounts> => {
    if (isPrefix(scope)) return sumOf((await readSums(engine, scope))());
    const names = engine.hasNoTasks(scope) ? [] : [scope];
    return withTopics(engine, names, (topics) => sumOf(topics.map((topic) => topic.counts())));
  };
  return { counts: await Promise.all(scopes.map(countsOf)) };
}
