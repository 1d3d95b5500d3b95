/**
 * A transfer window limits the bytes of large rows in flight to or from a remote store (Q10). Without it, commits and
 * small reads would queue behind those bytes on the same connections. Tenants take turns.
 */
import { FairSemaphore } from './fair-semaphore.ts';
import { KNOBS } from './knobs.ts';
import type { Runtime } from './runtime.ts';

export class TransferWindow {
  readonly #bytes = new FairSemaphore(KNOBS.transferBytes);
  readonly #timer: Runtime['timer'];

  constructor(timer: Runtime['timer']) {
    this.#timer = timer;
  }

  /**
   * Runs `transfer` when the window has room. A transfer stops counting after `KNOBS.transferMs`. Otherwise one silent
   * partition would block the large rows of all topics until its time-out.
   */
  async run<T>(topic: string, bytes: number, transfer: () => Promise<T>): Promise<T> {
    const turn = this.#bytes.reserve(topic, bytes);
    if (turn !== null) await turn;
    let reserved = bytes;
    const release = (): void => {
      this.#bytes.release(reserved);
      reserved = 0;
    };
    const cancelTimer = this.#timer(KNOBS.transferMs, release);
    try {
      return await transfer();
    } finally {
      cancelTimer();
      release();
    }
  }
}
