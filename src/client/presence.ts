import { sleep } from './abort.ts';
import type { Backend } from './backend.ts';
import { isRefusal } from './errors.ts';

/**
 * The delay before a reconnection is a random 10–30 % of `returnAfterMs`, or of this value if it is smaller. So the
 * delay is at most 3 seconds.
 */
const MAX_RECONNECT_WINDOW_MS = 10_000;

/**
 * Presence is a connection that a worker keeps open. If it stays closed for `returnAfterMs`, the server presumes the
 * worker dead, and ends its leases early.
 */
export class Presence {
  readonly #backend: Backend;
  readonly #worker: string;
  readonly #returnAfterMs: number;
  readonly #onRefused: (error: unknown) => void;
  /** Aborting this controller closes the presence connection. Null: the subscriber wants no connection. */
  #controller: AbortController | null = null;

  constructor(backend: Backend, worker: string, returnAfterMs: number, onRefused: (error: unknown) => void) {
    this.#backend = backend;
    this.#worker = worker;
    this.#returnAfterMs = returnAfterMs;
    this.#onRefused = onRefused;
  }

  setConnected(isConnected: boolean): void {
    if (isConnected === (this.#controller !== null)) return;
    this.#controller?.abort();
    this.#controller = isConnected ? new AbortController() : null;
    if (this.#controller !== null) void this.#stayConnected(this.#controller.signal);
  }

  async #stayConnected(signal: AbortSignal): Promise<void> {
    while (!signal.aborted && this.#backend.presence !== undefined) {
      try {
        await this.#backend.presence(this.#worker, this.#returnAfterMs, signal);
      } catch (error) {
        if (!signal.aborted && isRefusal(error)) return this.#onRefused(error);
      }
      // Reconnects well within `returnAfterMs`. The jitter keeps workers from all reconnecting at once.
      const pauseMs = Math.min(this.#returnAfterMs, MAX_RECONNECT_WINDOW_MS) * (0.1 + 0.2 * Math.random());
      await sleep(pauseMs, signal).catch(() => {});
    }
  }
}
