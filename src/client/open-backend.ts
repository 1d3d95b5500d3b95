import { invalid } from '../core/errors.ts';
import type { TlsSource } from '../core/tls.ts';
import { type Backend, clientBackends } from './backend.ts';
import type { Client } from './client.ts';
import { HttpQueue } from './http-queue.ts';
import { checkKey, keyFromEnvironment } from './key.ts';

/**
 * A client, the address of a server, or a queue that was opened in this process. A client brings its own key and
 * certificates.
 */
// biome-ignore lint/suspicious/noExplicitAny: a client with any topics
export type QueueSource = Client<any> | string | URL | Backend;

export interface BackendOptions {
  /** The API key, if the server asks for one. The default is the key in EBBMARK_KEY or EBBMARK_KEY_FILE. */
  readonly key?: string;
  /** Certificates for an https address; see `ClientOptions.tls`. */
  readonly tls?: TlsSource;
}

export interface OpenBackend {
  readonly backend: Backend;
  /** Closes the connections that `openBackend` has opened, if any. Null for an embedded queue. */
  readonly close: (() => void) | null;
}

const REQUEST_MS = 10_000;

/**
 * Returns the backend for a client, an address or an embedded queue.
 * @param calls the operations that an embedded queue must have
 * @throws QueueError `invalid-input`
 */
export function openBackend(
  queue: QueueSource,
  calls: readonly (keyof Backend)[],
  { key, tls }: BackendOptions,
): OpenBackend {
  if (typeof queue === 'string' || queue instanceof URL) {
    const apiKey = key === undefined ? keyFromEnvironment() : checkKey(key, '/key');
    const remote = new HttpQueue(queue, { requestTimeoutMs: REQUEST_MS, key: apiKey, tls });
    return { backend: remote, close: () => remote.close() };
  }
  const backend = clientBackends.get(queue) ?? (queue as Backend);
  if (calls.some((call) => typeof backend?.[call] !== 'function')) {
    const example = 'new Client(…), "http://127.0.0.1:8080", or await openQueue(…)';
    throw invalid('/queue', queue, 'a client, an address or an open queue', example);
  }
  // Closes nothing, because the caller owns `backend`. An HttpQueue still gets an empty `close` function, because
  // `close: null` marks an embedded queue.
  return { backend, close: backend instanceof HttpQueue ? () => {} : null };
}
