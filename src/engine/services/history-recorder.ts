/**
 * The history recorder runs on the owner of shard 0. Every ten seconds it collects the activity of all servers, and adds it to the
 * table `history`. See docs/adr/0018-history-and-search.md.
 */
import { HISTORY_SPANS, type Queue, type ScopeEvents } from '../../api/queue.ts';
import { QueueError } from '../../core/errors.ts';
import type { HistoryRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { INTERVAL_MS } from '../history/activity.ts';
import { HEARTBEAT_MS, keyOfStep, RINGS, type Sample, samplesOf, stepOf } from '../history/rings.ts';
import { busiest, countEvents, noEvents, sumByScope } from '../history/scopes.ts';
import { backlogs } from '../queries/history.ts';
import type { ServiceContext } from './service.ts';

/** The number of topics, and of prefixes, in a row. */
const RECORDED = 20;
/** The factor by which the weight of a scope decays in each interval. */
const DECAY = 0.9;
/** The recorder waits this long after the end of an interval, because the clocks of the servers differ a little. */
const LAG_MS = 500;

export class HistoryRecorder {
  readonly #engine: Engine;
  /** Wraps only the calls to the store. A stopping queue waits for these calls, and must not wait for a dead peer. */
  readonly #run: ServiceContext['run'];
  readonly #servers: Pick<Queue, 'recentEvents' | 'backlogs'>;
  /** The recorded scopes. A scope stays until a busier one displaces it, so a stuck topic keeps its chart. */
  #scopes: readonly { readonly scope: string; readonly weight: number }[] = [];
  /** The start and the counts of the last recorded interval. */
  #last = { at: Number.NEGATIVE_INFINITY, counts: '' };

  constructor({ engine, run }: ServiceContext) {
    this.#engine = engine;
    this.#run = run;
    this.#servers = engine.env.cluster ?? {
      recentEvents: async () => engine.activity.recentEvents(engine.env.now()),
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

  /** @param latest the start of the last interval that has ended */
  async #record(latest: number): Promise<void> {
    if (this.#scopes.length === 0) await this.#restoreScopes(latest);
    // After the clock was set back, the recorder must not wait for the old time.
    if (this.#last.at > latest) this.#last = { at: latest - INTERVAL_MS, counts: '' };
    const { intervals } = await this.#servers.recentEvents();
    const due = intervals.filter(({ at }) => at > this.#last.at && at <= latest);
    const events = sumByScope(due.flatMap(({ scopes }) => scopes));
    const scopes = this.#chooseScopes(events);
    const { counts } = await this.#servers.backlogs({ scopes });
    const isIdle = events.length === 0 && JSON.stringify(counts) === this.#last.counts;
    if (isIdle && latest - this.#last.at < HEARTBEAT_MS) return;
    for (const at of [...new Set([...due.map(({ at }) => at), latest])].sort((a, b) => a - b)) {
      const sums = sumByScope(due.flatMap((interval) => (interval.at === at ? interval.scopes : [])));
      const samples = scopes.map((scope, index) => ({
        ...(sums.find((sum) => sum.scope === scope) ?? noEvents(scope)),
        counts: counts[index]!,
      }));
      await this.#run(() => this.#engine.execute(() => addToRings(this.#engine, at, samples)));
      this.#last = { at, counts: JSON.stringify(counts) };
    }
  }

  /** Restores the scopes that an earlier server has recorded within the last two hours. */
  async #restoreScopes(now: number): Promise<void> {
    const keys = [now, now - RINGS['7d'].stepMs].map((at) => keyOfStep('7d', at));
    const rows = await this.#run(() => this.#engine.store.read('history', keys));
    const names = rows.flatMap((row) => (row === null ? [] : samplesOf(row))).map(({ scope }) => scope);
    this.#scopes = [...new Set(['*', ...names])].map((scope) => ({ scope, weight: 0 }));
  }

  #chooseScopes(events: readonly ScopeEvents[]): readonly string[] {
    const weights = new Map(this.#scopes.map(({ scope, weight }) => [scope, weight * DECAY]));
    for (const one of events) weights.set(one.scope, (weights.get(one.scope) ?? 0) + countEvents(one));
    const weighted = [...weights].map(([scope, weight]) => ({ scope, weight }));
    this.#scopes = busiest(weighted, RECORDED, ({ weight }) => weight);
    return this.#scopes.map(({ scope }) => scope);
  }
}

/**
 * Ignores `not-owner` during a failover. The servers keep their intervals for a minute, so the next step catches up.
 */
function ignoreFailover(error: unknown): void {
  if (!(error instanceof QueueError && error.code === 'not-owner')) throw error;
}

/**
 * Adds one interval to each ring. It skips a row that already includes the interval, as the former owner may have
 * recorded it.
 */
function addToRings({ state, owns }: Engine, intervalAt: number, samples: readonly Sample[]): void {
  if (!owns('history', {})) return;
  const until = intervalAt + INTERVAL_MS;
  const keyOf = (span: (typeof HISTORY_SPANS)[number]) => keyOfStep(span, intervalAt);
  state.need('history', HISTORY_SPANS.map(keyOf));
  for (const span of HISTORY_SPANS) {
    const at = stepOf(span, intervalAt);
    const stored = state.get('history', keyOf(span));
    const current = stored?.startsAt === at ? stored : null;
    if (current !== null && current.endsAt >= until) continue;
    const sums = sumByScope([...(current === null ? [] : samplesOf(current)), ...samples]);
    const value = JSON.stringify(busiest(sums, RECORDED, countEvents));
    const row: HistoryRow = { ...keyOf(span), version: (stored?.version ?? 0) + 1, startsAt: at, endsAt: until, value };
    state.put('history', stored, row);
  }
}
