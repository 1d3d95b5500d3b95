/**
 * The write fence refuses a forwarded write that arrives after its caller has given up on it. TCP can deliver a request
 * minutes late. By then a retry may have succeeded, so a late purge would delete tasks that were enqueued after the purge.
 *
 * Each call to a peer carries an epoch, which serves as a fencing token. The caller raises it whenever a write gets no
 * answer. A peer refuses writes of earlier epochs. It learns the new one from the retry, or from the next ping.
 */
import { LRUCache } from 'lru-cache';

/** The maximum number of servers whose epochs are remembered. Those of dead servers are evicted. */
const SERVERS = 1_000;

/** The id of the calling process, and its epoch. */
export type Stamp = readonly [caller: string, epoch: number];

export class WriteFence {
  /** The stamp of this server's calls. It is the same for all peers, because a peer that rejoins gets a new name. */
  stamp: Stamp;
  /** The highest epoch that each caller has sent. */
  readonly #received = new LRUCache<string, number>({ max: SERVERS });

  /** @param id unique among all processes */
  constructor(id: string) {
    this.stamp = [id, 0];
  }

  /** Gives up on a write. Other writes of its epoch may be refused too, and the router then retries them. */
  giveUp([id, epoch]: Stamp): void {
    if (epoch === this.stamp[1]) this.stamp = [id, epoch + 1];
  }

  /** Records the stamp of an incoming call. @returns false if its caller has moved on to a later epoch */
  receive([caller, epoch]: Stamp): boolean {
    const highest = this.#received.get(caller) ?? 0;
    if (epoch > highest) this.#received.set(caller, epoch);
    return epoch >= highest;
  }
}
