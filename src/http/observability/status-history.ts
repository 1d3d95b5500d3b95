import { LRUCache } from 'lru-cache';
import type { Queue, QueueStatus } from '../../api/queue.ts';

/** The gauges in each sample. A sample holds their sums over all servers, except for MAX_GAUGES. */
const GAUGES = [
  'ready',
  'delayed',
  'leased',
  'dead',
  'oldestReadyMs',
  'servers',
] as const satisfies readonly (keyof QueueStatus)[];
/** Gauges for which a sample holds the maximum instead of the sum. */
const MAX_GAUGES: readonly string[] = ['oldestReadyMs', 'servers'];
/** The counters in each sample. A sample holds their increase since this server started. */
const COUNTERS = [
  'enqueued',
  'delivered',
  'succeeded',
  'failed',
  'deadLettered',
] as const satisfies readonly (keyof QueueStatus)[];
export const SERIES = [...GAUGES, ...COUNTERS] as const;
type Series = (typeof SERIES)[number];

export const SPANS = { hour: { everyMs: 10_000, samples: 361 }, days: { everyMs: 300_000, samples: 865 } } as const;
export type Span = keyof typeof SPANS;

/** How long the latest sample is cached. Rates over a shorter time would be noisy. */
const FRESH_MS = 2_000;

export type Recording = Readonly<Record<'at' | Series, readonly number[]>>;
/** A timestamp, followed by one value for each series. */
type Sample = readonly number[];

/** Records samples of the status of all servers for the dashboard, in about 100 KB. The history is empty after a restart. */
export class History {
  readonly #queue: Pick<Queue, 'servers'>;
  readonly #samples: Record<Span, Sample[]> = { hour: [], days: [] };
  readonly #timers: readonly NodeJS.Timeout[];
  /** Counters since this history began, over all servers. */
  readonly #totals = COUNTERS.map(() => 0);
  /** The last status of each server, by its name and start time. Each restart adds a key, so old keys are evicted. */
  readonly #lastStatus = new LRUCache<string, QueueStatus>({ max: 1_000 });
  #cached: { readonly at: number; readonly sample: Promise<Sample> } | null = null;

  constructor(queue: Pick<Queue, 'servers'>) {
    this.#queue = queue;
    this.#timers = (['hour', 'days'] as const).map((span) => {
      const sample = (): void => void this.#sample(span).catch(() => {});
      sample();
      return setInterval(sample, SPANS[span].everyMs).unref();
    });
  }

  async #sample(span: Span): Promise<void> {
    const samples = this.#samples[span];
    samples.push(await this.#current());
    if (samples.length > SPANS[span].samples) samples.shift();
  }

  #current(): Promise<Sample> {
    if (this.#cached === null || Date.now() - this.#cached.at >= FRESH_MS)
      this.#cached = { at: Date.now(), sample: this.#takeSample() };
    return this.#cached.sample;
  }

  async #takeSample(): Promise<Sample> {
    const servers = await this.#queue.servers();
    for (const { name, status } of servers) {
      if (status === null) continue;
      const key = `${name}/${status.startedAt}`;
      // A newly seen server adds nothing to the totals, because its earlier counts cannot be assigned to a time.
      const before = this.#lastStatus.get(key) ?? status;
      for (const [index, counter] of COUNTERS.entries()) this.#totals[index]! += status[counter] - before[counter];
      this.#lastStatus.set(key, status);
    }
    const states = GAUGES.map((name) => {
      const values = servers.map(({ status }) => status?.[name] ?? 0);
      return MAX_GAUGES.includes(name) ? Math.max(...values) : values.reduce((sum, value) => sum + value, 0);
    });
    return [Date.now(), ...states, ...this.#totals];
  }

  /** Returns the values of each series, the oldest first. The last values are current. */
  async read(span: Span): Promise<Recording> {
    const present = await this.#current();
    const samples = this.#samples[span].filter(([at]) => at! < present[0]!).concat([present]);
    const columns = (['at', ...SERIES] as const).map((name, index) => [name, samples.map((sample) => sample[index]!)]);
    return Object.fromEntries(columns) as Recording;
  }

  stop(): void {
    for (const timer of this.#timers) clearInterval(timer);
  }
}
