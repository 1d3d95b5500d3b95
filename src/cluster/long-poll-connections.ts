/**
 * A connection pool for the long polls to one peer. Each running call has a connection of its own.
 *
 * Undici's own pool reconnects at once when a call is aborted, although no call needs the new connection. Many aborted
 * long polls would thus fill the peer's limit of connections. This pool destroys the connection of an aborted call
 * instead.
 */
import { Client, type Dispatcher } from 'undici';

/** The maximum number of idle connections. */
const MAX_IDLE = 256;

export class LongPollConnections {
  readonly #origin: string;
  readonly #options: Client.Options;
  readonly #busy = new Set<Client>();
  readonly #idle: Client[] = [];

  constructor(origin: string, options: Client.Options) {
    this.#origin = origin;
    this.#options = options;
  }

  /** Lends a connection to `call`. An abort destroys the connection here, so do not also pass `signal` to undici. */
  async use<T>(signal: AbortSignal, call: (connection: Dispatcher) => Promise<T>): Promise<T> {
    signal.throwIfAborted();
    const client = this.#idle.pop() ?? new Client(this.#origin, this.#options);
    const destroy = (): void => void client.destroy().catch(() => {});
    signal.addEventListener('abort', destroy);
    this.#busy.add(client);
    try {
      return await call(client);
    } finally {
      signal.removeEventListener('abort', destroy);
      this.#busy.delete(client);
      if (client.destroyed || this.#idle.length >= MAX_IDLE) destroy();
      else this.#idle.push(client);
    }
  }

  async destroy(): Promise<void> {
    await Promise.all([...this.#busy, ...this.#idle.splice(0)].map((client) => client.destroy()));
  }
}
