/**
 * The clock of the database. All servers use it for leases and due times, so their own clocks may differ.
 *
 * A server asks the nodes for their time every few seconds and takes the median. So a single wrong node has no effect.
 * Between measurements, the time advances with this machine's monotonic clock. It never goes back.
 *
 *     unsure ──3 measurements within 2 s of each other──▶ sure
 *     sure ──a measurement that is 2 s off, or none for 60 s──▶ unsure
 *
 * The first measurement is accepted at once.
 */
export interface Measurement {
  /** The node's clock, in milliseconds since 1970. */
  readonly theirs: number;
  /** This server's monotonic clock, in the middle between question and answer. */
  readonly ours: number;
}

const JUMP_MS = 2_000;
const AGREEING = 3;
const STALE_MS = 60_000;
const PERIOD_MS = 3_000;

export class DatabaseClock {
  readonly #measure: () => Promise<readonly Measurement[]>;
  readonly #monotonic: () => number;
  readonly #spreadOut: (spreadMs: number) => void;
  #timer: NodeJS.Timeout | null = null;
  #offset = 0;
  #measuredAt = Number.NEGATIVE_INFINITY;
  /** Offsets that agree with each other, but not with the offset in use. */
  #doubts: number[] = [];
  #last = 0;

  /**
   * @param measure asks the nodes. Rejects if none answers
   * @param spreadOut called if the clocks of the nodes differ too much
   */
  constructor(
    measure: () => Promise<readonly Measurement[]>,
    spreadOut: (spreadMs: number) => void = () => {},
    monotonic: () => number = () => performance.now(),
  ) {
    this.#measure = measure;
    this.#spreadOut = spreadOut;
    this.#monotonic = monotonic;
  }

  /** Whether the time is certain enough to end leases by it. */
  get isSure(): boolean {
    return this.#doubts.length === 0 && this.#monotonic() - this.#measuredAt < STALE_MS;
  }

  /** Milliseconds since 1970. Never goes back. */
  now(): number {
    this.#last = Math.max(this.#last, Math.floor(this.#monotonic() + this.#offset));
    return this.#last;
  }

  /** Measures now, and then every few seconds until `stop`. @throws the error of the first measurement */
  async start(): Promise<void> {
    await this.measure();
    this.#schedule();
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
  }

  async measure(): Promise<void> {
    const measured = await this.#measure();
    const offsets = measured.map(({ theirs, ours }) => theirs - ours).sort((a, b) => a - b);
    if (offsets.length === 0) return;
    const spread = offsets.at(-1)! - offsets[0]!;
    if (spread > JUMP_MS) this.#spreadOut(Math.round(spread));
    this.#take(offsets[Math.floor((offsets.length - 1) / 2)]!);
  }

  #take(offset: number): void {
    const isFirst = this.#measuredAt === Number.NEGATIVE_INFINITY;
    this.#measuredAt = this.#monotonic();
    if (isFirst || Math.abs(offset - this.#offset) <= JUMP_MS) {
      this.#offset = offset;
      this.#doubts = [];
      return;
    }
    const isOld = this.#doubts.some((doubt) => Math.abs(offset - doubt) > JUMP_MS);
    this.#doubts = isOld ? [offset] : [...this.#doubts, offset];
    if (this.#doubts.length < AGREEING) return;
    this.#offset = offset;
    this.#doubts = [];
  }

  #schedule(): void {
    this.#timer = setTimeout(() => {
      // An error needs no action here: without measurements, the clock becomes unsure after a while.
      void this.measure()
        .catch(() => {})
        .then(() => {
          if (this.#timer !== null) this.#schedule();
        });
    }, PERIOD_MS);
    this.#timer.unref();
  }
}
