/**
 * The database clock is the time that all servers share for leases and due times. Their own clocks may therefore
 * differ.
 *
 * A server reads the nodes' clocks every few seconds and takes the median. If three nodes answer, one wrong clock has
 * no effect. Between measurements, the time advances with this machine's monotonic clock. It never goes back.
 *
 * The server keeps an *offset*: the database's time minus its own monotonic time. A node reads its clock at some moment
 * between request and response. So each reading gives a range for the offset (Cristian's algorithm). The server changes
 * the offset only if it lies outside that range. A slow answer gives a wide range, and so changes nothing.
 *
 *     unsure ──the first measurement, or 3 that agree within 2 s──▶ sure
 *     sure ──a measurement that is 2 s off, or none for 60 s──▶ unsure
 *
 * The monotonic clock stops while the machine is suspended, so `now` is behind afterwards. A task stamped with that
 * time would expire or fall due early. So after a suspension `vouch` returns false, and the store refuses changes. The
 * server detects a suspension by a jump of the wall clock. A paused virtual machine may stop the wall clock too. Then
 * only the next measurement shows that `now` is behind.
 */
import { KNOBS } from '../../core/knobs.ts';
import { JUMP_MS, type Runtime } from '../../core/runtime.ts';
import { StoreUnavailableError } from '../store.ts';
import type { ClockReading, StoreLog } from './wide-column.ts';

const AGREEING = 3;
const STALE_MS = 60_000;

export class DatabaseClock {
  readonly #read: () => Promise<readonly ClockReading[]>;
  readonly #runtime: Pick<Runtime, 'monotonic' | 'wall' | 'timer'>;
  readonly #log: Pick<StoreLog, 'warn'>;
  #cancelTimer: (() => void) | null = null;
  /** The database's time minus the monotonic time. Null: not measured yet. */
  #offset: number | null = null;
  #measuredAt = Number.NEGATIVE_INFINITY;
  /** Recent offsets that agree with each other, but not with `#offset`. */
  #outliers: number[] = [];
  /** The time that `now` returned last, and the monotonic time of that call. */
  #last = { time: 0, at: 0 };
  #warnedSpreadMs = 0;
  /** The wall clock minus the monotonic clock, when it was last checked. A suspension raises it. */
  #wallLeadMs = Number.POSITIVE_INFINITY;
  /**
   * The state of the recovery after the machine was suspended, or this clock fell behind. Null: no recovery.
   * - `needed`: the next `vouch` starts `sync`.
   * - `running`: `sync` is measuring.
   * - `ending`: `vouch` ends the recovery once this clock is not behind.
   */
  #recovery: 'needed' | 'running' | 'ending' | null = null;

  constructor(
    read: () => Promise<readonly ClockReading[]>,
    runtime: Pick<Runtime, 'monotonic' | 'wall' | 'timer'>,
    log: Pick<StoreLog, 'warn'>,
  ) {
    this.#read = read;
    this.#runtime = runtime;
    this.#log = log;
  }

  /** Whether the clock was measured recently, with no unresolved jump or suspension. Readiness requires this. */
  get isSure(): boolean {
    this.#noteSuspension();
    const isSteady = this.#outliers.length === 0 && this.#recovery === null;
    return isSteady && this.#runtime.monotonic() - this.#measuredAt < STALE_MS;
  }

  /**
   * The database's time, in milliseconds since 1970. The result never goes back. If a measurement shows that this clock
   * is ahead, this clock runs at half speed until the database's clock has caught up. This clock does not simply stop,
   * because then no task would fall due meanwhile.
   */
  now(): number {
    const at = this.#runtime.monotonic();
    const time = Math.max(this.#last.time + (at - this.#last.at) / 2, at + (this.#offset ?? 0));
    this.#last = { time, at };
    return Math.floor(time);
  }

  /** Measures now, and then every few seconds until `stop`. @throws the error of the first measurements */
  async start(): Promise<void> {
    await this.sync();
    this.#schedule();
  }

  /** Measures `AGREEING` + 1 times in a row. That is enough to confirm a clock jump, or to correct one slow answer. */
  async sync(): Promise<void> {
    this.#noteSuspension();
    for (let count = 0; count <= AGREEING; count++) await this.measure();
  }

  /**
   * Whether `now` has been reliable since the last call of `vouch`. Returns false in two cases:
   * - The machine may have been suspended. `vouch` then starts `sync` in the background.
   * - A measurement shows that this clock is behind the database's clock.
   */
  vouch(): boolean {
    this.#noteSuspension();
    const isBehind = this.#outliers.some((offset) => offset > this.#offset!);
    if (isBehind) this.#recovery ??= 'ending';
    const recovery = this.#recovery;
    // The call that ends the recovery still returns false, because its caller may have read `now` while the clock was
    // behind.
    if (recovery === 'ending' && !isBehind) this.#recovery = null;
    if (recovery === 'needed') void this.#recover();
    return recovery === null;
  }

  #noteSuspension(): void {
    const leadMs = this.#runtime.wall() - this.#runtime.monotonic();
    if (leadMs > this.#wallLeadMs + JUMP_MS) this.#recovery = 'needed';
    this.#wallLeadMs = leadMs;
  }

  async #recover(): Promise<void> {
    this.#recovery = 'running';
    const next = await this.sync().then(
      () => (this.#outliers.length === 0 ? 'ending' : 'needed'),
      () => 'needed' as const,
    );
    if (this.#recovery === 'running') this.#recovery = next;
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
  }

  async measure(): Promise<void> {
    const readings = await this.#read();
    if (readings.length === 0) throw new StoreUnavailableError('no node of the database is up');
    // Each node's answer gives a range for the offset. Picks the value in that range that is nearest to the current
    // offset. The first measurement picks the lowest value, because `now` can jump forward, but never back.
    const known = this.#offset ?? Number.NEGATIVE_INFINITY;
    const offsets = readings
      .map(({ theirs, sentAt, answeredAt }) => Math.max(theirs - answeredAt, Math.min(known, theirs - sentAt)))
      .sort((a, b) => a - b);
    this.#warnOfSpread(readings);
    this.#accept(offsets[Math.floor((offsets.length - 1) / 2)]!);
  }

  #accept(offset: number): void {
    this.#measuredAt = this.#runtime.monotonic();
    if (this.#offset !== null && Math.abs(offset - this.#offset) > JUMP_MS) {
      const disagrees = this.#outliers.some((outlier) => Math.abs(offset - outlier) > JUMP_MS);
      this.#outliers = disagrees ? [offset] : [...this.#outliers, offset];
      if (this.#outliers.length < AGREEING) return;
    }
    this.#offset = offset;
    this.#outliers = [];
  }

  /** Warns if the nodes' clocks certainly differ by seconds, and again whenever that spread has doubled. */
  #warnOfSpread(readings: readonly ClockReading[]): void {
    const latest = Math.max(...readings.map(({ theirs, answeredAt }) => theirs - answeredAt));
    const spreadMs = Math.round(latest - Math.min(...readings.map(({ theirs, sentAt }) => theirs - sentAt)));
    if (spreadMs <= JUMP_MS || spreadMs < 2 * this.#warnedSpreadMs) return;
    this.#warnedSpreadMs = spreadMs;
    this.#log.warn(
      { spreadMs },
      'found node clocks that differ by seconds. Leases may end early or late. Set up NTP on all nodes',
    );
  }

  #schedule(): void {
    this.#cancelTimer = this.#runtime.timer(KNOBS.clockSyncMs, () => {
      // Ignores a failure. After `STALE_MS` without a measurement, `isSure` is false and the server is not ready.
      void this.measure()
        .catch(() => {})
        .then(() => {
          if (this.#cancelTimer !== null) this.#schedule();
        });
    });
  }
}
