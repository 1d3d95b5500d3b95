/**
 * The write window limits the unconfirmed bytes that long work sends to a remote store (Q10). Commits are stored in
 * order, so a call's commit could otherwise wait for seconds behind the steps of 200 topics.
 *
 * The size of a step is known only after its decision. So a step first reserves an estimate, and corrects it
 * afterwards.
 */
import { QueueError } from '../../core/errors.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';

/**
 * Two sizes, as fractions of `KNOBS.recordBytes`:
 * - `window`: the bytes that all unconfirmed steps may write together.
 * - `step`: the bytes that a step reserves before its real size is known.
 */
const SHARE_OF_RECORD = { window: 1 / 2, step: 1 / 16 };

/** The hooks through which `Engine.execute` lets the window pace the runs of one decision. */
export interface Pacer {
  /** Reports the bytes that one run of the decision has written: 0 after a cache miss. */
  onRun(bytes: number): void;
  /**
   * Waits until the decision may run again after a cache miss.
   * @param loadedBytes the bytes that the step has reserved in the read budget for its loaded rows. The next run may
   * rewrite those rows, so the step reserves at least as many bytes in the window
   */
  beforeRerun(loadedBytes: number): Promise<void>;
}

interface Context {
  readonly steps: { resume(): Promise<void> };
  readonly commits: { readonly isLate: boolean };
}

export class WriteWindow {
  readonly #engine: Context;
  readonly #bytes = new FairSemaphore(KNOBS.recordBytes * SHARE_OF_RECORD.window);

  constructor(engine: Context) {
    this.#engine = engine;
  }

  /**
   * Runs a step when the window has room. Tenants take turns.
   * @throws QueueError `store-unavailable` if the store counts as down after a wait; the errors of `execute`
   */
  async run<A>(topic: string, execute: (pacer: Pacer) => Promise<A>): Promise<A> {
    let reserved = 0;
    const resize = (bytes: number): void => {
      this.#bytes.release(reserved - bytes);
      reserved = bytes;
    };
    const reserve = async (name: string, bytes = 0): Promise<void> => {
      reserved = Math.max(bytes, Math.ceil(KNOBS.recordBytes * SHARE_OF_RECORD.step));
      const turn = this.#bytes.reserve(name, reserved);
      if (turn === null) return;
      await turn;
      // Fails at once during an outage. Otherwise each batch of waiting steps would wait for its own time-out.
      if (this.#engine.commits.isLate) throw new QueueError('store-unavailable');
    };
    // A step that holds a part of the read budget skips its tenant's queue, so that it frees that budget sooner.
    const beforeRerun = (loadedBytes: number) =>
      this.#engine.steps.resume().then(() => reserve(loadedBytes > 0 ? '' : topic, loadedBytes));
    try {
      await reserve(topic);
      return await execute({ onRun: resize, beforeRerun });
    } finally {
      resize(0);
    }
  }
}
