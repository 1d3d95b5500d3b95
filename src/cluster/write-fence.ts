/**
 * The write fence refuses a forwarded write that arrives after its caller has given up on it. TCP can deliver a request
 * minutes late. For example, a purge times out, its retry succeeds, and new tasks arrive. The late first try would
 * delete those tasks.
 *
 * Each call to a peer carries the caller's *epoch*, a counter that serves as a fencing token. When a write gets no
 * answer, the caller raises its epoch. The new value becomes the *floor* of the write's API key: peers refuse that
 * key's writes with a lower epoch. They learn the floor from the retry, or from the next ping. Each key has its own
 * floor, so that a key that aborts its calls cannot starve the writes of other keys (Q10).
 *
 * Floors miss one case. A write to peer A gets no answer, the shard moves to B, the retry goes to B, and the caller
 * exits. A then never learns the floor. If the shard moves back to A, A would accept the late write.
 *
 * So a write also carries a *term*: the time at which the receiving peer last got a shard, as far as the caller knows
 * (`since` in the table `shard`). The peer refuses the write if the peer has regained a shard after that time.
 *
 * A first try may still be running at the peer when its retry arrives. The retry waits for the first try to end.
 * Otherwise the first try could finish last, and overwrite a later write.
 */
import { isDeepStrictEqual } from 'node:util';
import { LRUCache } from 'lru-cache';
import { QueueError } from '../core/errors.ts';
import { KNOBS } from '../core/knobs.ts';

/** How many floors a server remembers. It needs one for each pair of a peer and an API key. */
const RECEIVED_FLOORS = 10_000;
const ALL_KEYS = '*';

/**
 * The fencing data that each RPC carries:
 * - `key` is the id of the call's API key, or empty if it has none.
 * - `epoch` is the caller's epoch when it sent the call.
 * - `floors` gives, for each API key, the lowest epoch whose writes the peer may still accept.
 */
export type Stamp = readonly [caller: string, key: string, epoch: number, floors: readonly Floor[]];
type Floor = readonly [key: string, epoch: number];

interface RunningWrite {
  readonly epoch: number;
  readonly subject: unknown;
  readonly answer: Promise<unknown>;
}

export class WriteFence {
  /**
   * Identifies this process as the caller in its RPCs. A server's name would not do, because it changes at each rejoin.
   * With this id, peers still refuse late writes after either side has rejoined.
   */
  readonly #id: string;
  #epoch = 0;
  /**
   * A floor that applies to all API keys. When `#floors` evicts a key, this value rises to at least that key's floor.
   * So peers still refuse the key's late writes.
   */
  #commonFloor = 0;
  readonly #floors = new LRUCache<string, number>({
    max: KNOBS.fencedKeys,
    dispose: (floor, _key, reason) => {
      if (reason === 'evict') this.#commonFloor = Math.max(this.#commonFloor, floor);
    },
  });
  readonly #received = new LRUCache<string, number>({ max: RECEIVED_FLOORS });
  /** The running writes by caller and key. */
  readonly #running = new Map<string, Set<RunningWrite>>();

  /** @param id unique among all processes */
  constructor(id: string) {
    this.#id = id;
  }

  /**
   * Builds an RPC's `Stamp`. A ping carries the floors of all API keys, and any other call only that of its own key.
   * Both also carry `#commonFloor`.
   */
  stamp(key: string, isPing: boolean): Stamp {
    const floors: Floor[] = isPing ? [...this.#floors] : [[key, this.#floors.peek(key) ?? 0]];
    return [this.#id, key, this.#epoch, [...floors, [ALL_KEYS, this.#commonFloor]]];
  }

  /**
   * Makes peers refuse an unanswered write if it arrives late. They may also refuse other writes of the same API key
   * that are in flight. The router retries those.
   */
  giveUp([, key, epoch]: Stamp): void {
    if (epoch >= (this.#floors.peek(key) ?? 0)) this.#floors.set(key, ++this.#epoch);
  }

  /**
   * Records the floors in a peer's stamp: for each API key, the lowest epoch that this server may still accept.
   * @returns false if the stamp's own epoch is below its key's floor, so a write with this stamp must be refused
   */
  receive([caller, key, epoch, floors]: Stamp): boolean {
    for (const [key, floor] of floors)
      if (floor > this.#floorOf(caller, key)) this.#received.set(`${caller}/${key}`, floor);
    return this.#admits(caller, key, epoch);
  }

  /**
   * Runs a write that `receive` has admitted. A retry first waits for earlier tries that are still running.
   * @param subject identifies the write. All its tries must pass deeply equal values
   * @throws QueueError `not-owner` if the calling server gives up on this try while the try waits for earlier ones
   */
  async run<T>([caller, key, epoch]: Stamp, subject: unknown, write: () => Promise<T>): Promise<T> {
    const name = `${caller}/${key}`;
    const isEarlierTry = (other: RunningWrite): boolean =>
      other.epoch < epoch && !this.#admits(caller, key, other.epoch) && isDeepStrictEqual(other.subject, subject);
    const earlier = [...(this.#running.get(name) ?? [])].filter(isEarlierTry);
    if (earlier.length > 0) await Promise.allSettled(earlier.map(({ answer }) => answer));
    if (!this.#admits(caller, key, epoch)) throw new QueueError('not-owner');
    const own = { epoch, subject, answer: write() };
    const running = this.#running.get(name) ?? new Set<RunningWrite>();
    this.#running.set(name, running.add(own));
    return own.answer.finally(() => {
      running.delete(own);
      if (running.size === 0) this.#running.delete(name);
    });
  }

  #admits(caller: string, key: string, epoch: number): boolean {
    return epoch >= Math.max(this.#floorOf(caller, key), this.#floorOf(caller, ALL_KEYS));
  }

  #floorOf(caller: string, key: string): number {
    return this.#received.get(`${caller}/${key}`) ?? 0;
  }
}
