/**
 * Limits the number of connections. A connection counts for the API key of its latest request.
 *
 * A connection over the limit is a *guest*: the server reads its first request, so that health checks work on a full
 * server. Settlements are served too, so that running tasks keep their leases. A guest with a valid key evicts the
 * oldest connection without a key. Failing that, a guest replaces an idle connection of its own account. Other guests
 * get `busy`, and are closed.
 *
 * A peer's connection no longer counts against the limit once the peer has shown its secret. The peer has already
 * charged the forwarded calls to their keys. If its connections counted, one key could fill this server through a peer,
 * and make pings fail.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Server as TlsServer } from 'node:tls';
import { KEY_TIME } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { endWith, lastAnswer } from '../errors/lingering-close.ts';
import type { Budgets } from './budgets.ts';
import type { Account } from './key-accounts.ts';

/** The maximum number of guests (connections over the limit). A further guest evicts the oldest. */
const GUESTS = 256;
/** How long a guest (a connection over the limit) has to send its request. */
const GUEST_MS = 1_000;
/**
 * How long a connection must be idle before the server may close it to make room for another. A connection that was
 * used more recently will probably be used again soon.
 */
const IDLE_MS = 1_000;

/** A limit of connections: that of the server, or the share of an API key. */
type Limit = 'server' | 'share';

interface Connection {
  /** The TCP socket, even if the connection uses TLS. */
  readonly socket: Socket;
  account: Account | null;
  /** Whether the connection is within the limit. */
  isCounted: boolean;
  /** Whether the server has refused the connection. The error answer may still be unsent. */
  isRefused: boolean;
  /** The number of admitted requests whose answers are not sent yet. */
  unanswered: number;
  guestTimer?: NodeJS.Timeout;
}

export class Connections {
  readonly #budgets: Budgets;
  readonly #busy: QueueError;
  readonly #isTls: boolean;
  readonly #byAddress = new Map<string, Connection>();
  /** Connections within the limit that have not sent an API key, the oldest first. */
  readonly #anonymous = new Set<Connection>();
  /** Connections over the limit, the oldest first. */
  readonly #guests = new Set<Connection>();
  /** Each account's connections that are between two requests, with the time of the last answer, the oldest first. */
  readonly #idle = new WeakMap<Account, Map<Connection, number>>();

  constructor(server: Server, budgets: Budgets) {
    this.#budgets = budgets;
    this.#isTls = server instanceof TlsServer;
    this.#busy = new QueueError(
      'busy',
      `The server has reached its limit of ${budgets.limits.connections} connections (EBBMARK_MAX_CONNECTIONS); try again in a moment`,
    );
    server.prependListener('connection', (socket: Socket) => this.#accept(socket));
  }

  /**
   * Admits the connection of a request, and charges it to the caller's account.
   * @param caller `probe`: a health check. `peer`: another server, which has shown its secret
   * @param isSettlement whether the request settles or extends leases. It is then admitted at least as a guest
   * @returns false if the connection is refused. This class then answers, so the caller must hijack the reply
   */
  admit(response: ServerResponse, caller: Account | 'probe' | 'peer', isSettlement = false): boolean {
    const request = response.req;
    const connection = this.#byAddress.get(remoteEndpoint(request.socket));
    // The connection is closed already, or the request did not come from the network.
    if (connection === undefined) return true;
    if (connection.isRefused) {
      request.resume();
      return false;
    }
    clearTimeout(connection.guestTimer);
    this.#track(connection, response);
    if (caller === 'peer') this.#release(connection);
    const limit = typeof caller === 'string' ? null : this.#charge(connection, caller);
    if (limit === null) return true;
    this.#release(connection);
    this.#addGuest(connection);
    if (!isSettlement) this.#refuse(connection, limit, request);
    return isSettlement;
  }

  isGuest(socket: Socket): boolean {
    return this.#byAddress.get(remoteEndpoint(socket))?.isCounted === false;
  }

  /** Closes all connections of a key. */
  closeAll(account: Account): void {
    for (const connection of this.#byAddress.values()) if (connection.account === account) connection.socket.destroy();
  }

  /** Charges a connection to an account. @returns null on success; otherwise the limit that has been reached */
  #charge(connection: Connection, account: Account): Limit | null {
    if (account === connection.account) return null;
    // `isCounted` is false for a guest, and for a peer's connection that a proxy now reuses for a client.
    if (!connection.isCounted && !this.#promote(connection, account)) return 'server';
    if (account.key === null) return null;
    const hasRoom = (): boolean => account.room('connections', this.#budgets.limits.connections) >= 1;
    if (!hasRoom()) this.#closeIdle(account);
    if (!hasRoom()) return 'share';
    this.#anonymous.delete(connection);
    connection.account?.add('connections', -1);
    connection.account = account;
    account.add('connections', 1);
    return null;
  }

  #promote(guest: Connection, account: Account): boolean {
    if (this.#count(guest)) return true;
    const [oldest] = this.#anonymous;
    // Only a caller with an API key may evict an anonymous connection. Otherwise, on a server that requires no keys,
    // ordinary clients would evict each other.
    if (oldest !== undefined && account.key !== null) this.#evict(oldest);
    else this.#closeIdle(account);
    return this.#count(guest);
  }

  /** Notes that a connection is in use until the answer is sent. */
  #track(connection: Connection, response: ServerResponse): void {
    this.#idleOf(connection.account).delete(connection);
    connection.unanswered++;
    response.once('finish', () => {
      if (--connection.unanswered === 0 && connection.isCounted)
        this.#idleOf(connection.account).set(connection, performance.now());
    });
  }

  /** Closes the account's longest-idle connection, if that connection has been idle for at least `IDLE_MS`. */
  #closeIdle(account: Account): void {
    const [entry] = this.#idleOf(account);
    if (entry === undefined) return;
    const [oldest, idleSince] = entry;
    if (performance.now() - idleSince < IDLE_MS) return;
    this.#release(oldest);
    oldest.socket.destroy();
  }

  #idleOf(account: Account | null): Map<Connection, number> {
    const owner = account ?? this.#budgets.accounts.anonymous;
    if (!this.#idle.has(owner)) this.#idle.set(owner, new Map());
    return this.#idle.get(owner)!;
  }

  #full(): QueueError {
    this.#budgets.countRefusal('connections');
    return this.#busy;
  }

  #count(connection: Connection): boolean {
    if (!this.#budgets.connect()) return false;
    connection.isCounted = true;
    this.#guests.delete(connection);
    this.#anonymous.add(connection);
    return true;
  }

  #accept(socket: Socket): void {
    const address = remoteEndpoint(socket);
    const connection: Connection = { socket, account: null, isCounted: false, isRefused: false, unanswered: 0 };
    this.#byAddress.set(address, connection);
    socket.once('close', () => {
      this.#release(connection);
      if (this.#byAddress.get(address) === connection) this.#byAddress.delete(address);
    });
    if (this.#count(connection)) return;
    this.#addGuest(connection);
    connection.guestTimer = setTimeout(() => {
      // Closes a TLS connection without an answer, because the client could not read plain text on the TCP socket.
      if (this.#isTls) this.#evict(connection);
      else endWith(socket, lastAnswer(this.#full()));
    }, GUEST_MS);
  }

  /** Sends an error to a guest, and closes its connection. */
  #refuse(connection: Connection, limit: Limit, request: IncomingMessage): void {
    const refusal = limit === 'server' ? this.#full() : this.#budgets.overShare('connections');
    connection.isRefused = true;
    const answer = (): void => {
      request.resume();
      if (request.socket.writable) endWith(request.socket, lastAnswer(refusal));
    };
    // Answers at once if the server is full. If only the key's share is full, delays the answer, so that the key's
    // client cannot reconnect in a busy loop.
    if (limit === 'server') answer();
    else connection.guestTimer = setTimeout(answer, refusalDelayOf(request));
  }

  #addGuest(connection: Connection): void {
    const [oldest] = this.#guests;
    if (this.#guests.size >= GUESTS) this.#evict(oldest!);
    this.#guests.add(connection);
  }

  #evict(connection: Connection): void {
    this.#budgets.countRefusal('connections');
    this.#release(connection);
    connection.socket.destroy();
  }

  #release(connection: Connection): void {
    clearTimeout(connection.guestTimer);
    if (connection.isCounted) this.#budgets.disconnect();
    connection.account?.add('connections', -1);
    this.#idleOf(connection.account).delete(connection);
    connection.isCounted = false;
    connection.account = null;
    this.#anonymous.delete(connection);
    this.#guests.delete(connection);
  }
}

/**
 * Returns how long to delay a refusal. The delay grows with the body size, because the server must discard the body.
 */
function refusalDelayOf({ headers }: IncomingMessage): number {
  const { refusalDelayMs, bytesPerMs, restFactor, longestRestMs } = KEY_TIME;
  return refusalDelayMs + Math.min((Number(headers['content-length'] ?? 0) / bytesPerMs) * restFactor, longestRestMs);
}

/** Identifies a connection by its remote address and port. A TLS socket and its TCP socket give the same result. */
export const remoteEndpoint = (socket: Socket): string => `${socket.remoteAddress} ${socket.remotePort}`;
