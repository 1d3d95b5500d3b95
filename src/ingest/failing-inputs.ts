/**
 * A failing input waits for its next retry. A worker holds only a few of them, because their messages and retries would
 * crowd out all other inputs. It gives the others back to the queue, which delivers them again later.
 */
import { type ActiveInput, positionOf } from './active-input.ts';
import type { Settings } from './context.ts';

/** The maximum number of held messages with failing inputs. */
const MAX_MESSAGES = 100;
/** The maximum number of inputs in the queue whose first failure the worker remembers. */
const MAX_REMEMBERED = 100_000;
/** The time in the queue grows fast, because SQS counts each delivery towards its dead letters. */
const AWAY_MS = { min: 30_000, max: 600_000, factor: 4 };

export class FailingInputs {
  readonly #settings: Settings;
  readonly #held = new Set<ActiveInput>();
  /** `failingSince` of the inputs that were given back. Without it, they would never get a verdict. */
  readonly #remembered = new Map<string, number>();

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

  /** Call this when an input has ended, or has made progress. */
  remove(work: ActiveInput): void {
    this.#held.delete(work);
  }

  /** Remembers an input that goes back to the queue. @returns how long it should stay there, in milliseconds */
  giveBack(work: ActiveInput): number {
    const { environment, retryMs } = this.#settings;
    this.#remembered.set(placeOf(work), work.failingSince!);
    if (this.#remembered.size > MAX_REMEMBERED) this.#remembered.delete(this.#remembered.keys().next().value!);
    const failingMs = environment.monotonic() - work.failingSince!;
    // Other workers may have given the input back before. Crashes count as deliveries too, so this hastens no verdict.
    const attempt = Math.max(...[...work.requesters].map(({ message }) => message!.attempt));
    const awayMs = Math.max(AWAY_MS.min * AWAY_MS.factor ** (attempt - 1), AWAY_MS.factor * failingMs);
    return Math.max(0, Math.min(awayMs, AWAY_MS.max, retryMs - failingMs));
  }

  /** Restores `failingSince` of an input that has come back at the same position. */
  restore(work: ActiveInput): void {
    if (this.#remembered.size === 0) return;
    work.failingSince ??= this.#remembered.get(placeOf(work)) ?? null;
    this.#remembered.delete(placeOf(work));
  }
}

const placeOf = (work: ActiveInput): string => `${work.key} ${positionOf(work)}`;
