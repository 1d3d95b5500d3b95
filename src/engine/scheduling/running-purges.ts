/** Bounds the memory of concurrent purges (Q10). Each topic that is being purged holds a page of keys. */
import { allFinished } from '../../core/all-finished.ts';
import { KNOBS } from '../../core/knobs.ts';

export class RunningPurges {
  /** For each topic, a promise that settles when its last queued purge has ended. */
  readonly #last = new Map<string, Promise<void>>();
  #topics = 0;

  has(topic: string): boolean {
    return this.#last.has(topic);
  }

  /** Runs `cancel`, which cancels a topic's purged tasks, after the topic's earlier purges. */
  async inTurn(topic: string, cancel: () => Promise<void>): Promise<void> {
    const cancelling = this.#last.get(topic)?.then(cancel, cancel) ?? cancel();
    this.#last.set(topic, cancelling);
    await cancelling.finally(() => this.#last.get(topic) === cancelling && this.#last.delete(topic));
  }

  /**
   * Purges topics in batches. Concurrent calls share a budget of `KNOBS.indexPageTopics` topics, but each call gets at
   * least one topic. So no call waits for the purge of another tenant.
   * @param select loads a batch, and returns the topics that need a purge
   */
  async inBatches(
    names: readonly string[],
    select: (batch: readonly string[]) => Promise<readonly string[]>,
    purge: (topic: string) => Promise<void>,
  ): Promise<void> {
    for (let from = 0; from < names.length;) {
      const batch = names.slice(from, from + Math.max(1, KNOBS.indexPageTopics - this.#topics));
      from += batch.length;
      this.#topics += batch.length;
      const topics = await select(batch).finally(() => (this.#topics -= batch.length));
      this.#topics += topics.length;
      // Waits for all purges even if one fails. Otherwise a queued purge could begin after the caller has got the
      // error, and cancel tasks that were enqueued since.
      await allFinished(topics.map((topic) => purge(topic).finally(() => this.#topics--)));
    }
  }
}
