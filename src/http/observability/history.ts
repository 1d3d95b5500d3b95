import type { Queue, QueueStatus } from '../../api/queue.ts';

/** What there is now, summed up over all servers. */
const STATES = [
  'ready',
  'delayed',
  'leased',
  'dead',
  'oldestReadyMs',
  'servers',
] as const satisfies readonly (keyof QueueStatus)[];
/** Of these, the largest number counts. */
const LARGEST: readonly string[] = ['oldestReadyMs', 'servers'];
/** What has happened so far. */
const COUNTERS = [
  'enqueued',
  'delivered',
  'succeeded',
  'failed',
  'deadLettered',
] as const satisfies readonly (keyof QueueStatus)[];
export const SERIES = [...STATES, ...COUNTERS] as const;
type Series = (typeof SERIES)[number];

export const SPANS = { hour: { everyMs: 10_000, samples: 361 }, days: { everyMs: 300_000, samples: 865 } } as const;
export type Span = keyof typeof SPANS;

/** A sample that is younger counts as the present. Rates over a shorter time would jump. */
const FRESH_MS = 2_000;

export type Recording = Readonly<Record<'at' | Series, readonly number[]>>;
/** A time, and a number of each series. */
type Sample = readonly number[];

/** Samples the numbers of all servers, and forgets the oldest: some 100 KB. It is empty after a restart. */
export class History {
  readonly #queue: Pick<Queue, 'servers'>;
  readonly #samples: Record<Span, Sample[]> = { hour: [], days: [] };
  readonly #timers: readonly NodeJS.Timeout[];
  /** Counters since this history began, over all servers. */
  readonly #totals = COUNTERS.map(() => 0);
  /** What each server has counted so far, by its name and its start. */
  #counted = new Map<string, QueueStatus>();
  #now: { readonly at: number; readonly sample: Promise<Sample> } | null = null;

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
    samples.push(await this.#present());
    if (samples.length > SPANS[span].samples) samples.shift();
  }

  #present(): Promise<Sample> {
    if (this.#now === null || Date.now() - this.#now.at >= FRESH_MS)
      this.#now = { at: Date.now(), sample: this.#look() };
    return this.#now.sample;
  }

  async #look(): Promise<Sample> {
    const servers = await this.#queue.servers();
    const counted = new Map(this.#counted);
    for (const { name, status } of servers) {
      if (status === null) continue;
      const key = `${name}/${status.startedAt}`;
      // The counts from before this server was first seen have no known time, so they are left out.
      const before = counted.get(key) ?? status;
      for (const [index, counter] of COUNTERS.entries()) this.#totals[index]! += status[counter] - before[counter];
      counted.set(key, status);
    }
    this.#counted = counted;
    const states = STATES.map((name) => {
      const values = servers.map(({ status }) => status?.[name] ?? 0);
      return LARGEST.includes(name) ? Math.max(...values) : values.reduce((sum, value) => sum + value, 0);
    });
    return [Date.now(), ...states, ...this.#totals];
  }

  /** A list of numbers for each series, the oldest first. The present numbers come last. */
  async read(span: Span): Promise<Recording> {
    const present = await this.#present();
    const samples = this.#samples[span].filter(([at]) => at! < present[0]!).concat([present]);
    const columns = (['at', ...SERIES] as const).map((name, index) => [name, samples.map((sample) => sample[index]!)]);
    return Object.fromEntries(columns) as Recording;
  }

  stop(): void {
    for (const timer of this.#timers) clearInterval(timer);
  }
}
