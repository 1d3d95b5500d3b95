import TinyQueue from 'tinyqueue';
import type { Environment } from '../../api/environment.ts';

interface Alarm<K> {
  readonly at: number;
  readonly key: K;
}

/** At most this many alarms ring in one turn of the event loop. */
const ALARMS_PER_TURN = 1_000;
/** The heap is rebuilt when it has this many more cancelled alarms than live ones. */
const CANCELLED_ALARMS = 1_000;

const byTime = <K>(a: Alarm<K>, b: Alarm<K>): number => a.at - b.at;

/** One timer for many alarms. Each key has at most one alarm, at the earliest time that was set for it. */
export class TimerQueue<K> {
  readonly #env: Pick<Environment, 'now' | 'timer'>;
  readonly #ring: (keys: readonly K[]) => void;
  readonly #alarms = new Map<K, Alarm<K>>();
  /** It also has alarms that were cleared or replaced. */
  #heap = new TinyQueue<Alarm<K>>([], byTime);
  #cancel: (() => void) | null = null;
  #armedAt = Number.POSITIVE_INFINITY;
  #stopped = false;

  /**
   * @param env the clock of the alarms
   * @param ring called with the keys that are due, whose alarms are cleared by then
   */
  constructor(env: Pick<Environment, 'now' | 'timer'>, ring: (keys: readonly K[]) => void) {
    this.#env = env;
    this.#ring = ring;
  }

  get size(): number {
    return this.#alarms.size;
  }

  /** Sets a key to a time, unless it is set to an earlier one. */
  set(key: K, at: number): void {
    if (this.#stopped || at >= (this.#alarms.get(key)?.at ?? Number.POSITIVE_INFINITY)) return;
    const alarm = { at, key };
    this.#alarms.set(key, alarm);
    this.#heap.push(alarm);
    this.#compact();
    if (at < this.#armedAt) this.#arm(at);
  }

  clear(key: K): void {
    if (this.#alarms.delete(key)) this.#compact();
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel?.();
    this.#cancel = null;
    this.#alarms.clear();
    this.#heap = new TinyQueue<Alarm<K>>([], byTime);
  }

  #compact(): void {
    if (this.#heap.length > 2 * this.#alarms.size + CANCELLED_ALARMS) {
      this.#heap = new TinyQueue([...this.#alarms.values()], byTime);
    }
  }

  #arm(at: number): void {
    this.#cancel?.();
    this.#armedAt = at;
    this.#cancel = this.#env.timer(Math.max(0, at - this.#env.now()), () => this.#fire(), { mayBeEarly: true });
  }

  #fire(): void {
    this.#cancel = null;
    this.#armedAt = Number.POSITIVE_INFINITY;
    const now = this.#env.now();
    const due: K[] = [];
    for (let next = this.#heap.peek(); next !== undefined; next = this.#heap.peek()) {
      const isLive = this.#alarms.get(next.key) === next;
      if (isLive && (next.at > now || due.length === ALARMS_PER_TURN)) {
        this.#arm(next.at);
        break;
      }
      this.#heap.pop();
      if (!isLive) continue;
      this.#alarms.delete(next.key);
      due.push(next.key);
    }
    if (due.length > 0) this.#ring(due);
  }
}
