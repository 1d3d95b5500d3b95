/** Looks at all active topics, slice by slice, so that other calls get their turn in between. */

import type { Environment } from '../../api/environment.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import type { Scheduler } from '../scheduling/scheduler.ts';
import type { State } from '../state/state.ts';
import type { Topic } from '../state/topic.ts';
import { TopK } from '../util/top-k.ts';

/** The topics of one slice: from 0.02 to 2 ms of work. A call may have to wait for a few slices. */
const SLICE = { min: 50, max: 5_000 };
/** A busy server has long turns. So each slice takes about a tenth of the time that other work took before it. */
const TOPICS_PER_BUSY_MS = 250;
/** Up to this many topics, each call of `readySince` looks at all. */
const FEW_TOPICS = 1_000;

interface Turns extends Pick<Environment, 'monotonic'> {
  soon(call: () => void): void;
}

export class TopicScan {
  readonly #state: State;
  readonly #following: Scheduler;
  readonly #env: Turns;
  /** Since when the ready task has waited that waits longest, as of the last look; null: none is ready. */
  #readySince: number | null = null;
  /** The pause that ends last. */
  #lastPause: Promise<unknown> = Promise.resolve();

  constructor(state: State, scheduler: Scheduler, env: Turns) {
    this.#state = state;
    this.#following = scheduler;
    this.#env = env;
  }

  /** The topics that rank highest. */
  async first(limit: number, rankOf: (topic: Topic) => number): Promise<readonly Topic[]> {
    const best = new TopK<Topic>(limit);
    let since = Number.POSITIVE_INFINITY;
    await this.each((topic) => {
      since = Math.min(since, readySince(topic));
      best.add(topic, rankOf(topic));
    });
    this.noteReadySince(since);
    return best.take();
  }

  /** The settings of a prefix have changed: its topics may have tasks to give now, or none any more. */
  offer(prefix: string): Promise<void> {
    const look = (topic: Topic): void => {
      this.#following.retention.arm(topic);
      this.#following.offer(topic);
    };
    return this.each(look, prefix.slice(0, -1));
  }

  /** @returns the names of the topics below a prefix such as `crawl/*` */
  async below(prefix: string, isWanted = (_topic: Topic) => true): Promise<readonly string[]> {
    const names: string[] = [];
    await this.each((topic) => isWanted(topic) && names.push(topic.name), prefix.slice(0, -1));
    return names;
  }

  /** Looks at the topics whose names begin with a text, in the order of their names. */
  async each(look: (topic: Topic) => void, begin = ''): Promise<void> {
    for (let [from, slice] = [begin, SLICE.min]; ; ) {
      let looked = 0;
      for (const topic of this.#state.topics.from(from)) {
        if (!topic.name.startsWith(begin)) return;
        if (looked++ === slice) {
          from = topic.name;
          break;
        }
        if (this.#state.isActive(topic)) look(topic);
      }
      if (looked <= slice) return;
      slice = Math.min(SLICE.max, Math.max(SLICE.min, Math.ceil((await this.pause()) * TOPICS_PER_BUSY_MS)));
    }
  }

  /**
   * Waits between two steps of a long read. Each turn of the event loop ends one pause, so many long reads together delay
   * other calls no more than one does.
   * @returns how long the last turn took, in milliseconds
   */
  pause(): Promise<number> {
    const { soon, monotonic } = this.#env;
    const pause = this.#lastPause.then(async () => {
      const pausedAt = monotonic();
      await new Promise<void>((goOn) => soon(goOn));
      return monotonic() - pausedAt;
    });
    this.#lastPause = pause;
    return pause;
  }

  /** The first topics behind a name that begin with a text. */
  named(begin: string, after: string, limit: number): readonly Topic[] {
    const found: Topic[] = [];
    for (const topic of this.#state.topics.from(after > begin ? after : begin)) {
      if (found.length === limit || !topic.name.startsWith(begin)) break;
      if (topic.name !== after && this.#state.isActive(topic)) found.push(topic);
    }
    return found;
  }

  /** Another look at all topics has found since when a task has waited, at the most. */
  noteReadySince(since: number): void {
    this.#readySince = finite(since);
  }

  /** Since when a task has waited, at the most; null: none is ready. Of many topics, as they were at the last look. */
  readySince(): number | null {
    if (this.#state.activeCount > FEW_TOPICS) return this.#readySince;
    return finite(Math.min(...this.named('', '', FEW_TOPICS).map(readySince)));
  }
}

/** Since when the topic has a ready task; Infinity: it has none. */
export function readySince({ logs }: Topic): number {
  let first = Number.POSITIVE_INFINITY;
  for (const { tier, readySince } of logs) {
    if (readySince !== null && readySince < first && tier !== DEAD_TIER) first = readySince;
  }
  return first;
}

const finite = (time: number): number | null => (time === Number.POSITIVE_INFINITY ? null : time);
