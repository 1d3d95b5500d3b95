/**
 * Manages TLS connections until the end of their handshake. The first two states each have a time limit:
 *
 *     accepted ──(the first byte is TLS)──▶ handshake ──▶ secure: HTTP takes over, with its own limits
 *         └─────(any other byte)────▶ 400 in plain text, and closed
 *
 * Node's HTTP server cannot close such connections, but `server.close()` would wait for them. So this file tracks them.
 */
import type { Server } from 'node:https';
import type { Socket } from 'node:net';
import type { SecureContextOptions, TLSSocket } from 'node:tls';
import { QueueError } from '../../core/errors.ts';

import { endWith, lastAnswer } from '../errors/lingering-close.ts';
import { remoteEndpoint } from '../overload/connections.ts';

interface DebugLogger {
  debug(fields: object, message: string): void;
}

/** Certificates of a server, as PEM text. */
export interface ServerTls {
  /** The certificate of the server, followed by intermediate certificates. */
  readonly cert: string;
  readonly key: string;
  /** CA certificates for client certificates. If set, every connection must present one. */
  readonly clientCa?: string;
}

/** Time limit for the first byte, and then again for the handshake. */
const HANDSHAKE_MS = 10_000;
/** The first byte of every TLS connection: the record type of a handshake (RFC 8446, section 5.1). */
const HANDSHAKE_RECORD = 0x16;

export const contextOf = ({ cert, key, clientCa }: ServerTls): SecureContextOptions => ({
  cert,
  key,
  ca: clientCa,
  minVersion: 'TLSv1.2',
});

/** Options of an HTTPS server, in addition to those of HTTP. */
export const httpsOptions = (tls: ServerTls, handshakeMs = HANDSHAKE_MS) => ({
  ...contextOf(tls),
  handshakeTimeout: handshakeMs,
  requestCert: tls.clientCa !== undefined,
  // Fails the handshake of a client without a valid certificate, so that the server never reads its request.
  rejectUnauthorized: tls.clientCa !== undefined,
});

/** Tracks the connections that have not finished their TLS handshake. */
export class Handshakes {
  readonly #log: DebugLogger | null;
  readonly #handshakeMs: number;
  /**
   * The TCP sockets whose handshake has not finished, by remote address and port. That key lets the `secureConnection`
   * listener find an entry: the listener gets only the TLS socket, which does not expose its TCP socket.
   */
  readonly #pending = new Map<string, Socket>();

  constructor(server: Server, log: DebugLogger | null, handshakeMs = HANDSHAKE_MS) {
    this.#log = log;
    this.#handshakeMs = handshakeMs;
    const begin = server.listeners('connection');
    server.removeAllListeners('connection');
    server.on('connection', (socket: Socket) =>
      this.#accept(socket, () => {
        for (const listener of begin) listener.call(server, socket);
      }),
    );
    server.on('secureConnection', (socket: TLSSocket) => this.#pending.delete(remoteEndpoint(socket)));
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket: TLSSocket) => {
      // Prefers `authorizationError`, because `error` does not say why a client certificate was refused.
      const code = socket.authorizationError ?? error.code;
      this.#log?.debug({ code: String(code), ip: socket.remoteAddress }, 'TLS handshake failed');
    });
  }

  /** Closes all connections that have not finished their handshake. */
  close(): void {
    for (const socket of this.#pending.values()) socket.destroy();
  }

  #accept(socket: Socket, begin: () => void): void {
    const end = remoteEndpoint(socket);
    this.#pending.set(end, socket);
    // The socket has no other error listener yet, and an unhandled error would end the process.
    socket.on('error', () => {});
    const timer = setTimeout(() => socket.destroy(), this.#handshakeMs);
    socket.once('close', () => {
      clearTimeout(timer);
      if (this.#pending.get(end) === socket) this.#pending.delete(end);
    });
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null;
      // The connection ended before its first byte.
      if (first === null) socket.destroy();
      else if (first[0] === HANDSHAKE_RECORD) {
        clearTimeout(timer);
        socket.unshift(first);
        begin();
      } else {
        this.#log?.debug({ ip: socket.remoteAddress }, 'refused plain HTTP on a TLS port');
        // Reads and drops the request: closing with unread bytes would reset the connection.
        endWith(socket.resume(), PLAIN_TEXT);
      }
    });
  }
}

const PLAIN_TEXT = lastAnswer(
  new QueueError(
    'invalid-input',
    'This port needs HTTPS (TLS 1.2 or newer); for example: https:// in place of http:// in the address',
  ),
);
