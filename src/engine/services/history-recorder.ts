/**
 * The history recorder runs on the owner of shard 0. Every ten seconds it collects the activity of all servers, and
 * adds it to the table `history`. That table has one *ring* of rows for each span of the charts (`history/rings.ts`).
 * Each row holds the events of the busiest *scopes*: topics and prefixes. See docs/adr/0018-history-and-search.md.
 */
import { HISTORY_SPANS, type HistorySpan, type Queue, type ScopeEvents, type TopicCounts } from '../../api/queue.ts';
import { QueueError } from '../../core/errors.ts';
import type { HistoryRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { INTERVAL_MS, KEPT_MS } from '../history/activity.ts';
import { HEARTBEAT_MS, keyOfStep, RINGS, type Sample, samplesOf, stepOf, YESTERDAY } from '../history/rings.ts';
import { busiest, loadOf, noEvents, RECORDED, sumByScope } from '../history/scopes.ts';
import { backlogs } from '../queries/history.ts';
import type { ServiceContext } from './service.ts';

/** How many topics the recorder tracks in memory beyond those that it stores. Prefixes have the same limit. */
const RUNNERS_UP = 200;
/** The factor by which each entry of `HistoryRecorder.#weights` decays every ten seconds. */
const DECAY = 0.9;
/**
 * Multiplies the weight of a topic or prefix that already has a chart, so that an equally busy one cannot replace it.
 */
const INCUMBENT = 1.5;
/**
 * The delay between the end of an interval and its recording. It allows for small differences between the servers'
 * clocks.
 */
const LAG_MS = 500;

/** A new version of a `history` row, before it is written. Each chart span, such as `5m` or `7d`, has its own. */
interface Draft {
  readonly row: Omit<HistoryRow, 'value'>;
  readonly recorded: readonly ScopeEvents[];
  /**
   * The events of the next busiest topics and prefixes, for which the row has no room. The recorder keeps counting them
   * in memory, so that they can enter the row later with their full counts.
   */
  readonly runnersUp: readonly ScopeEvents[];
  readonly followsOutage: boolean;
}

export class HistoryRecorder {
  readonly #engine: Engine;
  /**
   * Runs a call, and makes a stopping queue wait for it. Use it only for calls to the store. A call to another server
   * could hold up the stop, because that server may be dead.
   */
  readonly #run: ServiceContext['run'];
  readonly #servers: Pick<Queue, 'recentEvents' | 'backlogs'>;
  /**
   * Maps each tracked topic or prefix to its weight: a decaying sum of its load (`loadOf`). The heaviest get a chart.
   * - An entry is removed only to make room for a heavier one. So a stuck topic without events keeps its chart.
   * - Up to `RUNNERS_UP` more entries have no chart yet. So a new topic can build up weight over several intervals.
   */
  #weights: ReadonlyMap<string, number> = new Map();
  /**
   * Yesterday's busiest topics and prefixes, refreshed hourly. The recorder includes them even if they are quiet today,
   * so that trends can compare the two days.
   */
  #yesterday = { hour: Number.NaN, scopes: [] as readonly string[] };
  /** For each span of the charts, the last draft that this server has written to the table `history`. */
  readonly #drafts = new Map<HistorySpan, Draft>();
  /** The last recorded interval: its start time, and its task counts as JSON. */
  #last = { at: Number.NEGATIVE_INFINITY, counts: '' };

  constructor({ engine, run }: ServiceContext) {
    this.#engine = engine;
    this.#run = run;
    this.#servers = engine.env.cluster ?? {
      recentEvents: async ({ scopes }) => engine.activity.recentEvents(engine.env.now(), scopes),
      backlogs: async (request) => backlogs(engine, request),
    };
  }

  /** Records the intervals that have ended. @returns the pause until the next one has ended */
  async step(): Promise<number> {
    const { env } = this.#engine;
    if (this.#engine.owns('history', {}))
      await this.#record(stepOf('5m', env.now() - LAG_MS) - INTERVAL_MS).catch(ignoreFailover);
    return INTERVAL_MS - ((env.now() - LAG_MS) % INTERVAL_MS);
  }

  /** Records all intervals that are not recorded yet. @param latest the start of the last interval that has ended */
  async #record(latest: number): Promise<void> {
    if (this.#weights.size === 0) await this.#restoreScopes(latest);
    // Moves `#last` back if the clock was set back. Otherwise nothing would be recorded until the clock has caught up.
    if (this.#last.at > latest) this.#last = { at: latest - INTERVAL_MS, counts: '' };
    const { intervals } = await this.#servers.recentEvents({ scopes: scopesOf([...this.#drafts.values()]) });
    const due = intervals.filter(({ at }) => at > this.#last.at && at <= latest);
    for (const at of [...new Set([...due.map(({ at }) => at), latest])].sort((a, b) => a - b))
      await this.#recordInterval(at, sumByScope(due.flatMap((one) => (one.at === at ? one.scopes : []))));
  }

  async #recordInterval(at: number, events: readonly ScopeEvents[]): Promise<void> {
    const engine = this.#engine;
    this.#weigh(events);
    if (events.length > 0) await this.#readYesterday(stepOf('7d', at));
    const rows = await this.#run(() =>
      engine.execute(
        () => currentRows(engine, at),
        () => false,
      ),
    );
    const drafts = rows.flatMap((stored, index) => this.#draft(HISTORY_SPANS[index]!, stored, at, events) ?? []);
    if (drafts.length === 0) return;
    const scopes = scopesOf(drafts);
    const { counts } = await this.#servers.backlogs({ scopes });
    const isIdle = events.length === 0 && JSON.stringify(counts) === this.#last.counts;
    if (isIdle && at - this.#last.at < HEARTBEAT_MS) {
      engine.idleUntil = at + INTERVAL_MS;
      return;
    }
    const countsOf = (scope: string): TopicCounts => counts[scopes.indexOf(scope)]!;
    if (!(await this.#run(() => engine.execute(() => putRows(engine, at, drafts, countsOf))))) return;
    for (const draft of drafts) this.#drafts.set(draft.row.span as HistorySpan, draft);
    this.#last = { at, counts: JSON.stringify(counts) };
  }

  /**
   * Returns a draft of the current `history` row of `span`, with the `events` of one interval added.
   * @param at the start of the interval
   * @returns null if a former owner has already recorded the interval
   */
  #draft(span: HistorySpan, stored: HistoryRow | null, at: number, events: readonly ScopeEvents[]): Draft | null {
    const [startsAt, endsAt] = [stepOf(span, at), at + INTERVAL_MS];
    const current = stored?.startsAt === startsAt ? stored : null;
    if (current !== null && current.endsAt >= endsAt) return null;
    const last = this.#drafts.get(span);
    const sums = sumByScope<ScopeEvents>([
      ...[...this.#weights.keys(), ...this.#yesterday.scopes].map(noEvents),
      ...(current === null ? [] : samplesOf(current)),
      // Adds the events for which the last version of the row had no room. It skips them if another server has written
      // the row since, because they could count twice.
      ...(current !== null && last?.row.endsAt === current.endsAt ? last.runnersUp : []),
      ...events,
    ]);
    const incumbents = new Set(last?.recorded.map(({ scope }) => scope));
    const weightOf = (scope: string): number =>
      (this.#weights.get(scope) ?? 0) * (incumbents.has(scope) ? INCUMBENT : 1);
    const today = busiest(sums, RECORDED, (one) => loadOf(one) + weightOf(one.scope));
    const recorded = [...new Set([...today, ...sums.filter(({ scope }) => this.#yesterday.scopes.includes(scope))])];
    const others = sums.filter((one) => !recorded.includes(one));
    const row = { ...keyOfStep(span, at), version: (stored?.version ?? 0) + 1, startsAt, endsAt };
    // A gap in the recording is an outage only if it exceeds `KEPT_MS`. Servers keep their events that long, so a
    // shorter gap can still be filled.
    const followsOutage =
      current === null
        ? at - Math.max(this.#last.at, this.#engine.idleUntil) > KEPT_MS
        : samplesOf(current).some((sample) => sample.followsOutage);
    return { row, recorded, runnersUp: busiest(others, RUNNERS_UP, loadOf), followsOutage };
  }

  /** Starts `#weights` with the topics and prefixes that were recorded in this hour or the previous one. */
  async #restoreScopes(now: number): Promise<void> {
    const names = (await this.#readHours(now, 1, 0)).map(({ scope }) => scope);
    this.#weights = new Map(['*', ...names].map((scope) => [scope, 0]));
  }

  async #readYesterday(hour: number): Promise<void> {
    if (hour === this.#yesterday.hour) return;
    const sums = sumByScope(await this.#readHours(hour, YESTERDAY.from, YESTERDAY.to)).filter(loadOf);
    this.#yesterday = { hour, scopes: busiest(sums, RECORDED, loadOf).map(({ scope }) => scope) };
  }

  /** Reads the samples of the hourly history rows, between `from` and `to` hours before `now`, inclusive. */
  async #readHours(now: number, from: number, to: number): Promise<readonly Sample[]> {
    const hours = Array.from(
      { length: from - to + 1 },
      (_, index) => stepOf('7d', now) - (to + index) * RINGS['7d'].stepMs,
    );
    const rows = await this.#run(() =>
      this.#engine.store.read(
        'history',
        hours.map((at) => keyOfStep('7d', at)),
      ),
    );
    return rows.flatMap((row, index) => (row?.startsAt === hours[index] ? samplesOf(row!) : []));
  }

  #weigh(events: readonly ScopeEvents[]): void {
    const weights = new Map([...this.#weights].map(([scope, weight]) => [scope, weight * DECAY]));
    for (const one of events) weights.set(one.scope, (weights.get(one.scope) ?? 0) + loadOf(one));
    const weighted = [...weights].map(([scope, weight]) => ({ scope, weight }));
    const kept = busiest(weighted, RECORDED + RUNNERS_UP, ({ weight }) => weight);
    this.#weights = new Map(kept.map(({ scope, weight }) => [scope, weight]));
  }
}

const scopesOf = (drafts: readonly Draft[]): readonly string[] =>
  [...new Set(drafts.flatMap(({ recorded }) => recorded.map(({ scope }) => scope)))].sort();

/**
 * Ignores the error `not-owner`, which occurs during a failover. The servers keep their events for a minute, so the
 * recorder's next run can still collect them.
 */
function ignoreFailover(error: unknown): void {
  if (!(error instanceof QueueError && error.code === 'not-owner')) throw error;
}

/**
 * Returns one `history` row for each chart span: the row in the ring slot of the time `at`. A ring reuses its slots, so
 * the row may still hold an older interval. Returns an empty list if this server no longer owns shard 0.
 * @throws CacheMiss
 */
function currentRows({ state, owns }: Engine, at: number): readonly (HistoryRow | null)[] {
  const keys = owns('history', {}) ? HISTORY_SPANS.map((span) => keyOfStep(span, at)) : [];
  state.need('history', keys);
  return keys.map((key) => state.get('history', key));
}

/**
 * Writes the drafts to the table `history`, in the running decision.
 * @returns false if a row has changed since its draft was made, or if this server no longer owns the table
 */
function putRows(
  engine: Engine,
  at: number,
  drafts: readonly Draft[],
  countsOf: (scope: string) => TopicCounts,
): boolean {
  const { state } = engine;
  if (currentRows(engine, at).length === 0) return false;
  if (drafts.some(({ row }) => (state.get('history', row)?.version ?? 0) !== row.version - 1)) return false;
  for (const { row, recorded, followsOutage } of drafts) {
    const samples: readonly Sample[] = recorded.map((events) => ({
      ...events,
      counts: countsOf(events.scope),
      ...(followsOutage && { followsOutage }),
    }));
    state.put('history', state.get('history', row), { ...row, value: JSON.stringify(samples) });
  }
  return true;
}
