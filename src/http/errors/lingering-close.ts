/**
 * A lingering close keeps reading from a connection after its last answer. Closing with unread bytes would send a TCP
 * reset, and the client could lose the answer.
 */
import { type IncomingMessage, type ServerResponse, STATUS_CODES } from 'node:http';
import type { Socket } from 'node:net';
import type { QueueError } from '../../core/errors.ts';
import { problemHeaders, problemOf } from './problem.ts';

/** How long the client has to receive the last answer, and to stop sending. */
export const LINGER_MS = 5_000;

/** Serializes an error answer that closes its connection, for sockets without a Fastify reply. */
export function lastAnswer(error: QueueError): string {
  const problem = problemOf(error);
  const body = JSON.stringify(problem);
  const headers = {
    ...problemHeaders(error.code),
    'content-length': String(Buffer.byteLength(body)),
    connection: 'close',
  };
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
  return `HTTP/1.1 ${problem.status} ${STATUS_CODES[problem.status]}\r\n${lines.join('')}\r\n${body}`;
}

/** Sends an answer, and closes the connection. */
export function endWith(socket: Socket, answer: string): void {
  socket.end(answer);
  // Destroys the socket after a time-out, because the client may never close its side.
  destroyLater(socket);
}

/** After an early answer, closes the connection unless the rest of the request arrives within `LINGER_MS`. */
export function dropRest(request: IncomingMessage, response: ServerResponse): void {
  response.once('finish', () => {
    if (!request.complete) request.once('end', destroyLater(request.socket));
  });
}

/** Destroys the socket after LINGER_MS. @returns a function that cancels the timer */
function destroyLater(socket: Socket): () => void {
  const timer = setTimeout(() => socket.destroy(), LINGER_MS);
  const cancel = (): void => clearTimeout(timer);
  socket.once('close', cancel);
  return () => {
    cancel();
    socket.off('close', cancel);
  };
}
