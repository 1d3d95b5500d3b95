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
   * Returns a promise for the next turn of the event loop, if one is overdue. Call and await it until it returns null.
   * Otherwise CPU-bound handlers would run back to back in microtasks, and starve acks and extensions.
   */
  readonly nextTurn = eventLoopYielder();

  /**
   * Waits for a `setImmediate` callback of its own, and then for any overdue `nextTurn`. Without that callback, the
   * next handler could block the event loop before the client sees that the previous handler has finished.
   * If the wait exceeds a task's `maxWaitMs`, the client releases that task.
   */
  async ownTurn(tasks: readonly Delivery[]): Promise<void> {
    const ends = tasks.map((task) => task.waitForStart());
    do await new Promise((resolve) => setImmediate(resolve));
    while (this.nextTurn() !== null);
    for (const end of ends) end();
  }
}
