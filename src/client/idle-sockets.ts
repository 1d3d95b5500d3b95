/**
 * Limits the idle connections of all clients in this process. Without that, a program that makes a client for each web
 * request, and never closes it, would take all connections of the server.
 */
import type { Agent } from 'node:http';
import type { Duplex } from 'node:stream';

export const MAX_IDLE_SOCKETS = 64;

/** The idle sockets of all agents, the least recently used first. */
const idle = new Set<Duplex>();

function onClose(this: Duplex): void {
  idle.delete(this);
}

/** Makes the idle sockets of an agent count against the limit. A further socket evicts the least recently used. */
export function limitIdleSockets(agent: Agent): void {
  const { keepSocketAlive, reuseSocket } = agent;
  agent.keepSocketAlive = (socket) => {
    idle.add(socket);
    socket.once('close', onClose);
    if (idle.size > MAX_IDLE_SOCKETS) {
      const [oldest] = idle;
      idle.delete(oldest!);
      oldest!.destroy();
    }
    return keepSocketAlive.call(agent, socket);
  };
  agent.reuseSocket = (socket, request) => {
    idle.delete(socket);
    socket.off('close', onClose);
    reuseSocket.call(agent, socket, request);
  };
}
