/**
 * The start gate decides when a task may pass to user code. A handler can block the event loop, so the gate first
 * lets pending acks and extensions go out.
 */
import { eventLoopYielder } from '../api/event-loop-yielder.ts';
import type { Delivery } from './delivery.ts';

export class StartGate {
  /** Whether the queue has ever sent this subscriber a task with a time-out. Tasks must then use `ownTurn`. */
  hasTimeOuts = false;
  /**
   * Yields to the event loop if it has been blocked for a few milliseconds, and otherwise returns null. Call and await
   * it until it returns null. Without that, CPU-bound handlers would run back to back, and starve acks and extensions.
   */
  readonly nextTurn = eventLoopYielder();

  /**
   * Waits for a `setImmediate` callback in which only these tasks start. It waits again if the event loop needs a yield
   * (`nextTurn`). Otherwise their handler could block the loop before the client sees that the previous handler has
   * finished.
   *
   * Releases each task that has waited longer than its `maxWaitMs`.
   */
  async ownTurn(tasks: readonly Delivery[]): Promise<void> {
    const ends = tasks.map((task) => task.waitForStart());
    do await new Promise((resolve) => setImmediate(resolve));
    while (this.nextTurn() !== null);
    for (const end of ends) end();
  }
}
