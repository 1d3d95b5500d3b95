/**
 * The start gate decides when a task may pass to user code. A handler can block the event loop, so the client first
 * does the work that must not wait behind it.
 */
import { eventLoopYielder } from '../api/event-loop-yielder.ts';
import type { Delivery } from './delivery.ts';

export class StartGate {
  /** Whether the queue has ever sent this subscriber a task with a time-out. Tasks must then use `ownTurn`. */
  hasTimeOuts = false;
  /**
   * Returns a promise for the next turn of the event loop, if one is overdue. Await it until it returns null. Otherwise
   * CPU-bound handlers would run back to back in microtasks, and starve acks and extensions.
   */
  readonly nextTurn = eventLoopYielder();

  /**
   * Like `nextTurn`, but ends in a callback of the event loop that no other handler shares. Otherwise a handler could
   * block before the client sees that the previous one has finished. Tasks that wait too long go back to the queue.
   */
  async ownTurn(tasks: readonly Delivery[]): Promise<void> {
    const ends = tasks.map((task) => task.waitForStart());
    do await new Promise((resolve) => setImmediate(resolve));
    while (this.nextTurn() !== null);
    for (const end of ends) end();
  }
}
