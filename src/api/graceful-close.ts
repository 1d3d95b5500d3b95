/** Closes an HTTP server without cutting off an answer. A lost answer to a lease call costs each task an attempt. */
import type { Server } from 'node:http';
import type { Socket } from 'node:net';

/** How often a closing server looks for idle connections. Node does so only once, and misses those that were busy. */
const SWEEP_MS = 20;

/**
 * Closes a server, and resolves when its last connection has ended.
 * @param graceMs how long running requests may take. After that, their connections are destroyed
 */
export type GracefulClose = (graceMs: number) => Promise<void>;

/**
 * Prepares a server for a graceful close. Call it before the server listens.
 * @param close calls `server.close()`, and waits for its end
 * @param onSweep closes further idle connections, which Node does not know about
 */
export function gracefulClose(server: Server, close: () => Promise<unknown>, onSweep = (): void => {}): GracefulClose {
  const sockets = new Set<Socket>();
  server.on('request', ({ socket }) => {
    if (!sockets.has(socket) && !socket.destroyed) sockets.add(socket.once('close', () => sockets.delete(socket)));
  });
  // Node counts a connection as idle as soon as `response.end()` is called, and would destroy it with the buffered
  // part of the answer. The method is replaced because `server.close()` calls it too.
  const closeIdle = server.closeIdleConnections.bind(server);
  server.closeIdleConnections = () => {
    if ([...sockets].every(({ writableLength }) => writableLength === 0)) closeIdle();
  };
  return async (graceMs) => {
    const sweep = setInterval(() => {
      server.closeIdleConnections();
      onSweep();
    }, SWEEP_MS);
    const deadline = setTimeout(() => server.closeAllConnections(), graceMs);
    await close().finally(() => {
      clearInterval(sweep);
      clearTimeout(deadline);
    });
  };
}
