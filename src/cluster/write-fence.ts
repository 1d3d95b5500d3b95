/**
 * The write fence refuses a forwarded write that arrives after its caller has given up on it. TCP can deliver a request
 * minutes late. By then a retry may have succeeded, so a late purge would delete tasks that were enqueued after the purge.
 *
 * Each call to a peer carries an epoch, which serves as a fencing token. When a write gets no answer, the caller begins a
 * new epoch, and makes it the *floor* of the write's API key. A peer refuses that key's writes of earlier epochs. It learns
 * the floor from the retry, or from the next ping. With one floor for all keys, a key that aborts its calls could starve
 * the writes of the others (Q10).
 */
import { LRUCache } from 'lru-cache';
import { KNOBS } from '../core/knobs.ts';

/** The maximum number of floors cached for all peers together. The LRU cache evicts those of dead peers in time. */
const RECEIVED_FLOORS = 10_000;
const ALL_KEYS = '*';

/** `key` is the id of the call's API key, and empty for a call without one. */
export type Stamp = readonly [caller: string, key: string, epoch: number, floors: readonly Floor[]];
type Floor = readonly [key: string, epoch: number];

export class WriteFence {
  /**
   * Identifies this process as a caller. It sends the same id to every peer, so its floors still apply when a peer
   * rejoins under a new name.
   */
  readonly #id: string;
  #epoch = 0;
  /** The highest evicted floor. It applies to all keys. */
  #commonFloor = 0;
  readonly #floors = new LRUCache<string, number>({
    max: KNOBS.fencedKeys,
    dispose: (floor, _key, reason) => {
      if (reason === 'evict') this.#commonFloor = Math.max(this.#commonFloor, floor);
    },
  });
  readonly #received = new LRUCache<string, number>({ max: RECEIVED_FLOORS });

  /** @param id unique among all processes */
  constructor(id: string) {
    this.#id = id;
  }

  /** Stamps a call. A ping carries the floors of all keys. Other calls carry their own key's and the common floor. */
  stamp(key: string, isPing: boolean): Stamp {
    const floors: Floor[] = isPing ? [...this.#floors] : [[key, this.#floors.peek(key) ?? 0]];
    return [this.#id, key, this.#epoch, [...floors, [ALL_KEYS, this.#commonFloor]]];
  }

  /** Fences an unanswered write. Peers may also refuse its key's other writes in flight; the router retries those. */
  giveUp([, key, epoch]: Stamp): void {
    if (epoch >= (this.#floors.peek(key) ?? 0)) this.#floors.set(key, ++this.#epoch);
  }

  /** Records the floors of an incoming call. @returns false if the call lies below the floor of its key */
  receive([caller, key, epoch, floors]: Stamp): boolean {
    const floorOf = (key: string): number => this.#received.get(`${caller}/${key}`) ?? 0;
    for (const [key, floor] of floors) if (floor > floorOf(key)) this.#received.set(`${caller}/${key}`, floor);
    return epoch >= Math.max(floorOf(key), floorOf(ALL_KEYS));
  }
}
