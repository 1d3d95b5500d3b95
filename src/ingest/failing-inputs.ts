/**
 * A failing input waits for its next retry. A worker holds only a few of them, because their messages and retries would
 * crowd out all other inputs. It gives the others back to the queue, which delivers them again later.
 */
import type { ActiveInput } from './active-input.ts';
import type { Settings } from './pipeline-context.ts';

/** The maximum number of held messages with failing inputs. */
const MAX_MESSAGES = 100;
/**
 * The bounds and the growth of a failing input's redelivery delay. The delay grows fast, because SQS moves a message to
 * its dead letters after a fixed number of deliveries.
 */
const AWAY_MS = { min: 30_000, max: 600_000, factor: 4 };

export class FailingInputs {
  readonly #settings: Settings;
  readonly #held = new Set<ActiveInput>();

  constructor(settings: Settings) {
    this.#settings = settings;
  }

  /** Holds an input for its retries. @returns false if there is no room, and the input must go back to the queue */
  hold(work: ActiveInput): boolean {
    if (this.#held.has(work) || [...work.requesters].some(({ message }) => message === null)) return true;
    const { prefetch, heldBytes } = this.#settings;
    const requesters = [...this.#held].flatMap((other) => [...other.requesters]);
    const bytes = requesters.reduce((sum, requester) => sum + requester.bytes, 0);
    if (requesters.length >= Math.min(MAX_MESSAGES, prefetch) || bytes >= heldBytes / 2) return false;
    this.#held.add(work);
    return true;
  }

  /** Stops counting an input as failing. Call this when the input has ended, or has made progress. */
  remove(work: ActiveInput): void {
    this.#held.delete(work);
  }

  /** How long an input that goes back to the queue should stay there. */
  awayMs(work: ActiveInput): number {
    const { environment, retryMs } = this.#settings;
    const failingMs = environment.monotonic() - work.failingSince!;
    // Uses the delivery count to lengthen the delay, but never to give up on the input. Worker crashes also raise that
    // count, so it does not prove that the input is bad.
    const attempt = Math.max(...[...work.requesters].map(({ message }) => message!.attempt));
    const awayMs = Math.max(AWAY_MS.min * AWAY_MS.factor ** (attempt - 1), AWAY_MS.factor * failingMs);
    return Math.max(0, Math.min(awayMs, AWAY_MS.max, retryMs - failingMs));
  }
}
