/** Answers the calls of peers, the other servers on the same keyspace. `router.ts` is the calling side. */
import { createHash, timingSafeEqual } from 'node:crypto';
import type { Keyring } from '../api/keys.ts';
import type { LeaseRequest, Queue } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { isPresent, type PresentWorker } from '../core/present-workers.ts';
import type { PeerAnswers } from '../core/wire.ts';
import { Handouts } from './handouts.ts';
import type { Membership } from './membership.ts';
import type { Peer } from './peer-client.ts';
import { fromWire, toWire } from './peer-encoding.ts';
import { isPeerMethod, isWrite, PEER_METHODS, swapSignal, targetOf } from './peer-methods.ts';
import type { Only, Router } from './router.ts';
import type { Stamp } from './write-fence.ts';

type LocalQueue = Pick<Queue, 'status'> & { readonly keys: Keyring };

export class PeerHandler implements PeerAnswers {
  readonly present: PresentWorker[] = [];
  readonly #self: Membership;
  readonly #router: Router;
  readonly #queue: LocalQueue;
  readonly #handouts: Handouts;
  /** The ids of the bulk calls that are running (`bulk-calls.ts`). */
  readonly #bulkCalls = new Set<string>();

  /** @param release releases leases at their owners, in the background */
  constructor(self: Membership, router: Router, queue: LocalQueue, release: (leaseIds: readonly string[]) => void) {
    this.#self = self;
    this.#router = router;
    this.#queue = queue;
    this.#handouts = new Handouts(release);
  }

  knows = (secret: string): boolean => {
    const own = this.#self.session?.members.secret;
    return own !== undefined && timingSafeEqual(sha256(secret), sha256(own));
  };

  async answer(method: string, body: Uint8Array, signal: AbortSignal): ReturnType<PeerAnswers['answer']> {
    const { members, store } = this.#self.joined;
    const [stamp, args, term] = fromWire(body) as readonly [Stamp, readonly unknown[], number];
    const isGivenUp = !this.#self.peers.fence.receive(stamp);
    if (isWrite(targetOf(method, args)) && (isGivenUp || store.shardTable.hasRegainedAfter(term)))
      throw new QueueError('not-owner');
    const value = await this.#answer(method, args, stamp, signal);
    const unsent = (): void => {
      if (method === 'lease') this.#handouts.abandon(args[0] as string);
    };
    if (method === 'refresh') void members.refresh();
    try {
      return { body: toWire(value), unsent };
    } catch (error) {
      unsent();
      throw error;
    }
  }

  async #answer(method: string, args: readonly unknown[], stamp: Stamp, signal: AbortSignal): Promise<unknown> {
    if (method === 'ping') return this.#self.joined.members.links.isUnreachable(args[0] as string);
    if (method === 'refresh') return null;
    if (method === 'lease') {
      const [callId, request] = args as readonly [string, LeaseRequest];
      return this.#handouts.add(callId, await this.#self.joined.queue.lease({ ...request, signal }));
    }
    if (method === 'abandon') {
      this.#handouts.abandon(args[0] as string);
      return true;
    }
    if (method === 'isRunning') return this.#bulkCalls.has(args[0] as string);
    if (method === 'status') return this.#queue.status();
    if (method === 'reloadKeys') return this.#queue.keys.reload();
    if (method === 'isPresent') return isPresent(this.present, args[0] as PresentWorker);
    if (method === 'greet') return this.#self.joined.members.greeter.answer(args[0] as Peer, signal);
    const isShare = method === 'share';
    const [called, only, ...rest] = (isShare ? args : [method, null, ...args]) as readonly [string, Only, ...unknown[]];
    if (!isPeerMethod(called)) throw new QueueError('not-found');
    const run = (args: readonly unknown[]) => {
      // Passes the connection's signal, so that a long poll or a bulk call ends when the calling peer disconnects.
      const call = () => this.#router[isShare ? 'share' : 'here'](called, swapSignal(called, args, signal)[0], only);
      return isWrite(called) ? this.#self.peers.fence.run(stamp, [called, args[0]], call) : call();
    };
    if (!PEER_METHODS[called].bulk) return run(rest);
    const callId = rest[0] as string;
    this.#bulkCalls.add(callId);
    return run(rest.slice(1)).finally(() => this.#bulkCalls.delete(callId));
  }
}

const sha256 = (text: string): Buffer => createHash('sha256').update(text).digest();
