/**
 * The database clock is the time that all servers share for leases and due times. Their own clocks may therefore
 * differ.
 *
 * A server reads the nodes' clocks every few seconds and takes the median, so one wrong node has no effect. Between
 * measurements, the time advances with this machine's monotonic clock. It never goes back.
 *
 *     unsure ──the first measurement, or 3 that agree within 2 s──▶ sure
 *     sure ──a measurement that is 2 s off, or none for 60 s──▶ unsure
 */
export interface Measurement {
  /** The node's clock, in milliseconds since 1970. */
  readonly theirs: number;
  /** This server's monotonic clock at the midpoint between request and response. */
  readonly ours: number;
}

const JUMP_MS = 2_000;
const AGREEING = 3;
const STALE_MS = 60_000;
const PERIOD_MS = 3_000;

export class DatabaseClock {
  readonly #measure: () => Promise<readonly Measurement[]>;
  readonly #monotonic: () => number;
  readonly #onSpread: (spreadMs: number) => void;
  #timer: NodeJS.Timeout | null = null;
  #offset = 0;
  #measuredAt = Number.NEGATIVE_INFINITY;
  /** Recent offsets that agree with each other, but not with `#offset`. */
  #outliers: number[] = [];
  #last = 0;

  /**
   * @param measure reads the nodes' clocks. It rejects if no node answers
   * @param onSpread runs when the nodes' clocks differ by more than `JUMP_MS`
   */
  constructor(
    measure: () => Promise<readonly Measurement[]>,
    onSpread: (spreadMs: number) => void = () => {},
    monotonic: () => number = () => performance.now(),
  ) {
    this.#measure = measure;
    this.#onSpread = onSpread;
    this.#monotonic = monotonic;
  }

  /** Whether the clock was measured recently, and no unconfirmed jump is pending. Otherwise the server is not ready. */
  get isSure(): boolean {
    return this.#outliers.length === 0 && this.#monotonic() - this.#measuredAt < STALE_MS;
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
    if (spread > JUMP_MS) this.#onSpread(Math.round(spread));
    this.#accept(offsets[Math.floor((offsets.length - 1) / 2)]!);
  }

  #accept(offset: number): void {
    const isFirst = this.#measuredAt === Number.NEGATIVE_INFINITY;
    this.#measuredAt = this.#monotonic();
    if (isFirst || Math.abs(offset - this.#offset) <= JUMP_MS) {
      this.#offset = offset;
      this.#outliers = [];
      return;
    }
    const disagrees = this.#outliers.some((outlier) => Math.abs(offset - outlier) > JUMP_MS);
    this.#outliers = disagrees ? [offset] : [...this.#outliers, offset];
    if (this.#outliers.length < AGREEING) return;
    this.#offset = offset;
    this.#outliers = [];
  }

  #schedule(): void {
    this.#timer = setTimeout(() => {
      // A failure needs no handling here. After `STALE_MS`, the clock is unsure and the server reports that it is not
      // ready.
      void this.measure()
        .catch(() => {})
        .then(() => {
          if (this.#timer !== null) this.#schedule();
        });
    }, PERIOD_MS);
    this.#timer.unref();
  }
}
