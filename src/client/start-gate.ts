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
   * Waits until these tasks can start in their own `setImmediate` callback, with no `nextTurn` overdue. Otherwise their
   * handler could block the event loop before the client sees that the previous handler has finished. Releases each
   * task that has waited longer than its `maxWaitMs`.
   */
  async ownTurn(tasks: readonly Delivery[]): Promise<void> {
    const ends = tasks.map((task) => task.waitForStart());
    do await new Promise((resolve) => setImmediate(resolve));
    while (this.nextTurn() !== null);
    for (const end of ends) end();
  }
}
