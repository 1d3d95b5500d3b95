/**
 * A transfer window limits the bytes of large rows in flight to or from a remote store (Q10). Without it, commits and
 * small reads would queue behind those bytes on the same connections.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { InFlightLimit } from '../core/in-flight-limit.ts';
import { KNOBS } from '../core/knobs.ts';
import type { Runtime } from '../core/runtime.ts';

const transfers = new AsyncLocalStorage<{ isRunning: boolean }>();

/**
 * Whether the calling code runs inside `TransferWindow.run`. If so, a driver must let this code's reads overtake the
 * tenant's other reads (priority inheritance). Otherwise the code would occupy the window while it waits, and delay all
 * tenants.
 */
export const holdsTransferWindow = (): boolean => transfers.getStore()?.isRunning ?? false;

export class TransferWindow {
  readonly #bytes: InFlightLimit;

  constructor(timer: Runtime['timer']) {
    this.#bytes = new InFlightLimit(KNOBS.transferBytes, KNOBS.transferMs, { timer });
  }

  /** Runs `transfer` when the window has room. */
  run<T>(topic: string, bytes: number, transfer: () => Promise<T>): Promise<T> {
    // `isRunning` is cleared when the transfer ends. A timer that the transfer starts inherits `context`, and may fire
    // later. That timer must not count as holding the window.
    const context = { isRunning: true };
    const run = () => transfers.run(context, transfer).finally(() => (context.isRunning = false));
    return this.#bytes.run(topic, bytes, run);
  }
}
