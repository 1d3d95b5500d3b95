/**
 * The timer look-ahead lets other tenants overtake a backlog of due timers (Q10). The timer reader reads in time order,
 * so a million due topics of one tenant would delay all later timers by minutes.
 *
 *     timer index:   │ loaded │ the backlog of one tenant │ other due timers │ not due yet
 *                             ▲ timer reader                                 ▲ look-ahead
 *
 * Reading an entry costs far less than loading its topic. So the look-ahead reads up to the present, keeps a fair
 * sample of the due timers, and loads those topics early. It stores nothing, and the timer reader still passes every
 * timer. So a timer that is left out of the sample fires late, but is not lost.
 */
import pMap from 'p-map';
import { inFairOrder } from '../../core/fair-line.ts';
import { KNOBS } from '../../core/knobs.ts';
import { afterPrefix, commonPrefixOf } from '../../core/names.ts';
import { compareTimers, type TimerEntry } from '../../storage/indexes.ts';
import { PartitionUnavailableError } from '../../storage/store.ts';
import type { StepScheduler } from '../scheduling/step-scheduler.ts';
import type { ParkingContext } from './parking-context.ts';
import type { TimerReader } from './timer-reader.ts';
import { loadDueTopics } from './with-topics.ts';

interface Context extends ParkingContext {
  readonly timerReader: TimerReader;
  readonly steps: StepScheduler;
}

interface DueTimer extends TimerEntry {
  readonly shard: number;
}

const topicOf = ({ topic }: TimerEntry): string => topic;

export class TimerLookahead {
  readonly #engine: Context;
  readonly #isBusy: (topic: string) => boolean;
  /** For each shard, the first timer that was not read yet. */
  readonly #positions = new Map<number, TimerEntry>();
  /** The due timers whose topics wait to be loaded. */
  #sample: readonly DueTimer[] = [];
  /** The timers whose topics were loaded early, and may still have work. */
  #loaded: readonly DueTimer[] = [];
  /** The topics among `#loaded` whose loads go on in the background. */
  readonly #loading = new Set<string>();

  /** @param isBusy whether a service has work for a topic */
  constructor(engine: Context, isBusy: (topic: string) => boolean) {
    this.#engine = engine;
    this.#isBusy = isBusy;
  }

  /** Reads further pages of all shards, and loads some topics. @returns whether another step should follow at once */
  async step(): Promise<boolean> {
    const shards = [...this.#engine.shards.served];
    const areBehind = await pMap(shards, (shard) => this.#readShard(shard), { concurrency: KNOBS.lookaheadShards });
    const hasLoaded = await this.#loadSome();
    return hasLoaded || areBehind.includes(true);
  }

  /** @returns whether more timers are due */
  async #readShard(shard: number): Promise<boolean> {
    try {
      for (let page = 0; page < KNOBS.lookaheadPages; page++) if (!(await this.#readPage(shard))) return false;
      return true;
    } catch (error) {
      // Skips an unavailable shard without logging. The timer reader reads the same partition, and logs the failure.
      if (error instanceof PartitionUnavailableError) return false;
      throw error;
    }
  }

  /** Adds one page of due timers to the sample. @returns whether more timers are due */
  async #readPage(shard: number): Promise<boolean> {
    const { store, state, steps, env } = this.#engine;
    await steps.turn();
    const [from, now] = [this.#positionIn(shard), env.now()];
    if (from === null) return false;
    const { entries, next } = await store.readTimers(shard, from, KNOBS.lookaheadRows);
    const due = entries.filter(({ timerAt }) => timerAt <= now);
    const parked = due.filter(({ topic }) => !state.topics.has(topic)).map((entry) => ({ ...entry, shard }));
    if (parked.length > 0) {
      await steps.turn();
      this.#sample = inFairOrder([...this.#sample, ...parked], topicOf, KNOBS.lookaheadRows);
    }
    const unread = entries[due.length] ?? next;
    if (unread === null || unread.timerAt > now) {
      this.#positions.set(shard, { timerAt: now + 1, topic: '' });
      return false;
    }
    const kept = new Set(this.#sample);
    const isDropped = parked.length > 0 && !parked.some((timer) => kept.has(timer));
    this.#positions.set(shard, (isDropped ? afterCommonPrefix(due[0]!, unread) : null) ?? unread);
    return true;
  }

  /** Where the next page of a shard begins. Null: the shard has gone to another server. */
  #positionIn(shard: number): TimerEntry | null {
    const { timerReader, env } = this.#engine;
    const [reader, own] = [timerReader.positionIn(shard), this.#positions.get(shard)];
    // After the clock was set back, `own` can lie in the future. The look-ahead then restarts at the reader's position.
    if (reader === null || own === undefined || own.timerAt > env.now() + 1) return reader;
    return compareTimers(own, reader) > 0 ? own : reader;
  }

  /**
   * Loads the next topics of `#sample`, shared fairly between tenants. To bound their memory, at most
   * `KNOBS.lookaheadTopics` of them may be loading or waiting for a service at once.
   * @returns whether it has loaded any
   */
  async #loadSome(): Promise<boolean> {
    const engine = this.#engine;
    const { state, timerReader } = engine;
    const busy = new Set(this.#loaded.filter(({ topic }) => this.#loading.has(topic) || this.#isBusy(topic)));
    const waiting = this.#sample.filter(
      ({ shard, topic, timerAt }) => !state.topics.has(topic) && !timerReader.hasPassed(shard, timerAt),
    );
    const admitted = new Set(inFairOrder([...busy, ...waiting], topicOf, KNOBS.lookaheadTopics));
    const next = waiting.filter((timer) => admitted.has(timer));
    this.#sample = waiting.filter((timer) => !admitted.has(timer));
    this.#loaded = [...busy, ...next];
    if (next.length === 0) return false;
    for (const [topic, load] of await loadDueTopics(engine, [...new Set(next.map(topicOf))])) {
      this.#loading.add(topic);
      void load.then(() => this.#loading.delete(topic));
    }
    return true;
  }
}

/**
 * Returns the index position after all timers that share the time and the prefix of `first` and `last`. For `crawl/a`
 * and `crawl/b`, both due at noon, that skips all timers of `crawl/*` at noon.
 * @returns null if the two timers differ in their time, or share no prefix
 */
function afterCommonPrefix(first: TimerEntry, last: TimerEntry): TimerEntry | null {
  const prefix = commonPrefixOf(first.topic, last.topic);
  return first.timerAt === last.timerAt && prefix !== '*' ? { ...last, topic: afterPrefix(prefix) } : null;
}
