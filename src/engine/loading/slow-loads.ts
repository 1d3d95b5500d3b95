/**
 * A slow load is the load of a topic whose open tasks take many reads. Services load topics in batches that mix
 * tenants, so one such topic would delay all others. A slow load therefore runs apart from its batch, and a service
 * waits for it only briefly (Q10). A call that needs the topic waits until the load ends.
 */
import type { Environment } from '../../api/environment.ts';
import { KNOBS } from '../../core/knobs.ts';
import { StoreDamagedError } from '../../storage/store.ts';
import { TopicsLoadingError, TopicsUnavailableError } from './unavailable-topics.ts';

interface SlowLoad {
  readonly done: Promise<boolean>;
  /** Resolves when the load has run for `KNOBS.slowLoadMs`. */
  readonly overdue: Promise<void>;
  hasEnded: boolean;
}

export interface SlowLoadContext extends Pick<Environment, 'timer'> {
  /** Runs if a load fails after `KNOBS.slowLoadMs`. Services that skipped the topic must retry it. */
  onSlowLoadFailed(error: TopicsUnavailableError): void;
  /** Runs if a load is discarded after `KNOBS.slowLoadMs`, because shards have moved. The retry needs no back-off. */
  onSlowLoadDiscarded(topic: string): void;
}

export class SlowLoads {
  readonly #context: SlowLoadContext;
  readonly #loads = new Map<string, SlowLoad>();

  constructor(context: SlowLoadContext) {
    this.#context = context;
  }

  has(topic: string): boolean {
    return this.#loads.has(topic);
  }

  /** Whether a topic's slow load is still running. `has` also counts a load that has ended by finding damage. */
  isRunning(topic: string): boolean {
    return this.#loads.get(topic)?.hasEnded === false;
  }

  /** Registers the running load of a topic. @param load resolves to false if it has discarded its rows */
  start(topic: string, load: Promise<boolean>): void {
    const overdue = Promise.withResolvers<void>();
    const slowLoad = { done: load, overdue: overdue.promise, hasEnded: false };
    let isOverdue = false;
    const cancelTimer = this.#context.timer(KNOBS.slowLoadMs, () => {
      isOverdue = true;
      overdue.resolve();
    });
    const end = (failure: Error | null): void => {
      cancelTimer();
      slowLoad.hasEnded = true;
      // Keeps a slow load that has found damage, so that later callers get its error at once. Services wait only
      // briefly, so they would otherwise never see the damage.
      if (failure instanceof StoreDamagedError && isOverdue) return;
      this.#loads.delete(topic);
      if (failure !== null && isOverdue) this.#context.onSlowLoadFailed(new TopicsUnavailableError([topic], failure));
    };
    load.then((isLoaded) => {
      end(null);
      if (!isLoaded && isOverdue) this.#context.onSlowLoadDiscarded(topic);
    }, end);
    this.#loads.set(topic, slowLoad);
  }

  /**
   * Waits for any slow loads of these topics.
   * @param maySkip whether to stop waiting for a load that has run for `KNOBS.slowLoadMs`
   * @throws TopicsLoadingError with the skipped topics; the errors of the loads
   */
  async waitFor(topics: readonly string[], maySkip: boolean): Promise<void> {
    const loads = topics.flatMap((topic) => this.#loads.get(topic) ?? []);
    await Promise.all(loads.map(({ done, overdue }) => (maySkip ? Promise.race([done, overdue]) : done)));
    const skipped = maySkip ? topics.filter((topic) => loads.includes(this.#loads.get(topic)!)) : [];
    const outcomes = skipped.map((topic) => [topic, this.#loads.get(topic)!.done.catch(() => false)] as const);
    if (outcomes.length > 0) throw new TopicsLoadingError(new Map(outcomes));
  }
}
