/**
 * Works around a bug in cassandra-driver 4.10 that ends the process. The driver decodes frames in a chain of streams,
 * and listens for errors on none of them. So a malformed frame, or a bug in a decoder, is an uncaught exception.
 */
import type { Socket } from 'node:net';
import type { Transform, Writable } from 'node:stream';
// @ts-expect-error the driver has no types for its private modules
import Connection from 'cassandra-driver/lib/connection.js';

interface DriverConnection {
  readonly netClient: Socket;
  readonly protocol: Transform;
  /** `pipes` is the driver's only reference to the last stream of the chain. */
  readonly parser: Transform & { readonly _readableState: { readonly pipes: readonly Writable[] } };
  /** Creates the chain of streams. */
  bindSocketListeners(): void;
}

const prototype: DriverConnection = Connection.prototype;
const { bindSocketListeners } = prototype;

/**
 * Patches the driver so that an error in a decoding stream closes the stream's connection. The driver then fails the
 * connection's requests, and reconnects. The patch changes the driver's class, so it applies to all clients in the
 * process. Repeated calls are harmless.
 */
export function closeOnFrameErrors(): void {
  prototype.bindSocketListeners = function (this: DriverConnection): void {
    bindSocketListeners.call(this);
    const { netClient, protocol, parser } = this;
    for (const stream of [protocol, parser, ...parser._readableState.pipes])
      stream.on('error', (error) => netClient.destroy(error));
  };
}
