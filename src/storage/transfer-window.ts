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
 * Whether the calling code holds a part of a transfer window. A driver must not queue its reads behind the other reads
 * of its tenant, because all tenants wait for the window (priority inheritance).
 */
export const holdsTransferWindow = (): boolean => transfers.getStore()?.isRunning ?? false;

export class TransferWindow {
  readonly #bytes: InFlightLimit;

  constructor(timer: Runtime['timer']) {
    this.#bytes = new InFlightLimit(KNOBS.transferBytes, KNOBS.transferMs, { timer });
  }

  /** Runs `transfer` when the window has room. */
  run<T>(topic: string, bytes: number, transfer: () => Promise<T>): Promise<T> {
    // A timer that the transfer starts inherits this object, and may outlive the transfer.
    const context = { isRunning: true };
    const run = () => transfers.run(context, transfer).finally(() => (context.isRunning = false));
    return this.#bytes.run(topic, bytes, run);
  }
}
