/** The simulated network between servers. It carries their RPCs over links that can be slow, silent or refusing. */

import type { QueueLogger } from '../../../../src/api/logger.ts';
import { respond } from '../../../../src/cluster/embedded-rpc-server.ts';
import {
  type PeerRequest,
  type PeerResponse,
  type PeerTransport,
  PeerUnreachableError,
} from '../../../../src/cluster/peer-client.ts';
import type { PeerAnswers } from '../../../../src/core/wire.ts';
import type { UnansweredRpc } from '../../history.ts';
import type { Random } from '../../random.ts';
import type { EventLoop } from '../event-loop.ts';
import type { Trace } from '../faults.ts';
import type { Exit, ServerProcess } from '../server-process.ts';

/**
 * - `slow` delays messages at random.
 * - `overloaded` delays each round trip beyond the time-out of a short RPC.
 * - `silent` drops packets, as a firewall does.
 * - `refused` resets connections, and refuses new ones.
 */
export type LinkFault = 'slow' | 'overloaded' | 'silent' | 'refused';

const LATENCY_MS = 0.3;
const SLOW_MS = 700;
const OVERLOADED_MS = 1_300;
const BACK_OFF_MS = 10_000;

interface Listener {
  readonly process: ServerProcess;
  readonly answers: PeerAnswers;
  readonly log: QueueLogger;
}

/** One RPC that has not ended for its caller. */
interface Exchange {
  readonly from: ServerProcess;
  /** Null: the caller is still connecting to a dead machine. */
  readonly to: ServerProcess | null;
  readonly peer: string;
  /** Whether the peer has sent its answer. */
  isAnswered?: boolean;
  /** Breaks the connection. */
  reset(): void;
}

type Connected = Exchange & { readonly to: ServerProcess };

export class Network {
  /** The probability that a connection is reset after the peer has executed its call. */
  lostAnswers = 0;
  readonly unanswered: UnansweredRpc[] = [];
  readonly #loop: EventLoop;
  readonly #random: Random;
  readonly #trace: Trace;
  readonly #listeners = new Map<string, Listener>();
  /** The addresses of dead machines. Nothing answers there, not even with a refusal. */
  readonly #blackHoles = new Set<string>();
  readonly #faults = new Map<string, LinkFault>();
  readonly #exchanges = new Set<Exchange>();
  /** The dropped messages that TCP retransmits when their link is restored. */
  readonly #dropped: (() => void)[] = [];

  constructor(loop: EventLoop, random: Random, trace: Trace) {
    this.#trace = trace;
    this.#loop = loop;
    this.#random = random;
  }

  listen(address: string, process: ServerProcess, answers: PeerAnswers, log: QueueLogger): void {
    this.#blackHoles.delete(address);
    this.#listeners.set(address, { process, answers, log });
  }

  isInUse(address: string): boolean {
    return this.#listeners.has(address);
  }

  /**
   * Closes the listener of a process. After a graceful stop, the answers that it has sent still arrive. After a power
   * cut, its connections get no reset.
   */
  close(process: ServerProcess, how: Exit): void {
    const isSilent = how === 'power cut';
    for (const [address, listener] of this.#listeners) {
      if (listener.process !== process) continue;
      this.#listeners.delete(address);
      if (isSilent) this.#blackHoles.add(address);
    }
    if (isSilent) return;
    this.#reset(({ from, to, isAnswered }) =>
      to === process ? !(isAnswered && how === 'stop') : from === process && !process.alive,
    );
  }

  /** Sets the fault of the link from one server to another. Null restores the link. */
  setFault(from: ServerProcess, to: ServerProcess, fault: LinkFault | null): void {
    if (fault === null) this.#faults.delete(linkOf(from, to));
    else this.#faults.set(linkOf(from, to), fault);
    for (const retransmit of this.#dropped.splice(0)) retransmit();
    if (fault === 'refused') this.#reset((exchange) => exchange.from === from && exchange.to === to);
  }

  transportOf(process: ServerProcess): PeerTransport {
    return {
      send: (request) => this.#send(process, request),
      disconnect: (name) => this.#reset(({ from, peer }) => from === process && peer === name),
      close: async () => this.#reset(({ from }) => from === process),
    };
  }

  #reset(matches: (exchange: Exchange) => boolean): void {
    for (const exchange of [...this.#exchanges].filter(matches)) exchange.reset();
  }

  #send(from: ServerProcess, { peer, method, body, signal }: PeerRequest): Promise<PeerResponse> {
    return new Promise((resolve, reject) => {
      const fail = (wasSent: boolean): void =>
        void from.after(this.#latency(), () =>
          reject(new PeerUnreachableError(`${peer.address} gave no answer`, wasSent)),
        );
      const listener = this.#listeners.get(peer.address);
      if (listener === undefined) {
        if (!this.#blackHoles.has(peer.address)) return fail(false);
        const reset = (): void => void (this.#exchanges.delete(connecting) && fail(true));
        const connecting: Exchange = { from, to: null, peer: peer.name, reset };
        this.#exchanges.add(connecting);
        return signal.addEventListener('abort', reset);
      }
      const { process: to, answers, log } = listener;
      if (this.#faults.get(linkOf(from, to)) === 'refused') return fail(false);
      const closed = new AbortController();
      const exchange: Connected = {
        ...{ from, to, peer: peer.name },
        reset: () => {
          if (!this.#exchanges.delete(exchange)) return;
          this.#carry(exchange, to, () => closed.abort(CLOSED));
          this.unanswered.push({ server: from.id, method, at: this.#loop.now });
          fail(true);
        },
      };
      this.#exchanges.add(exchange);
      signal.addEventListener('abort', exchange.reset);
      this.#carry(exchange, to, async () => {
        const call = { method, secret: peer.secret, readBody: async () => body, signal: closed.signal };
        // `serve` counts the call as in progress. The long poll `ready` bypasses `serve`, because `Servers.idle` would
        // otherwise stay false.
        const answer = () => respond(answers, call, log.warn);
        const response = await (method === 'ready' ? answer() : to.serve(answer));
        if (method !== 'ping')
          this.#trace(() => `server ${to.id}: answers ${from.id} ${method} ${body} → ${response.body}`);
        if (closed.signal.aborted) return response.unsent();
        if (this.lostAnswers > 0 && this.#random.chance(this.lostAnswers)) {
          if (method === 'lease') to.faultPeriods.add('lost answer', 0);
          return exchange.reset();
        }
        exchange.isAnswered = to.alive;
        if (to.alive) this.#carry(exchange, from, () => this.#exchanges.delete(exchange) && resolve(response));
      });
    });
  }

  /** Delivers one message of an exchange to one of its two ends, unless the link drops it. */
  #carry(exchange: Connected, receiver: ServerProcess, deliver: () => unknown): void {
    const { from, to } = exchange;
    const fault = this.#faults.get(linkOf(from, to));
    if (fault === 'silent') {
      // Retransmits most dropped messages later. The rest never arrive, as if a firewall had forgotten the connection.
      if (this.#random.chance(0.8)) this.#dropped.push(() => this.#retransmit(exchange, receiver, deliver));
      return;
    }
    const jitterMs = fault === 'slow' ? this.#random.exponential(SLOW_MS) : this.#latency();
    const ms = jitterMs + (fault === 'overloaded' ? OVERLOADED_MS : 0);
    if (fault === 'slow' || fault === 'overloaded')
      for (const process of [from, to]) process.faultPeriods.add('link', ms);
    this.#loop.after(ms, () => receiver.receive(deliver));
  }

  /**
   * Resends a dropped message. If the caller has given up on the RPC, delays the message so that newer calls can
   * overtake it.
   */
  #retransmit(exchange: Connected, receiver: ServerProcess, deliver: () => unknown): void {
    const carry = (): void => this.#carry(exchange, receiver, deliver);
    if (this.#exchanges.has(exchange)) carry();
    else this.#loop.after(this.#random.between(0, BACK_OFF_MS), carry);
  }

  #latency(): number {
    return this.#random.exponential(LATENCY_MS);
  }
}

const CLOSED = new Error('the caller has closed the connection');

const linkOf = (from: ServerProcess, to: ServerProcess): string => `${from.id}>${to.id}`;
