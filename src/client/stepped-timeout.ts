/**
 * A stepped time-out is a chain of short timers, so a blocked event loop uses up only one step of it. A call needs
 * several turns of the loop, to connect, do the TLS handshake and read its answer. Handlers can block each turn.
 */
import { LONGEST_TIMER_MS } from './abort.ts';

/**
 * The number of steps in a time-out. It must exceed the event loop turns of a TLS call through a proxy (about seven).
 * It must stay below `WAIT_STEPS` (`lease-extender.ts`), so that an extension can be retried after a time-out.
 */
const STEPS = 12;

/** Returns when the next step ends. A timer that is late by less than a step does not prolong the wait. */
export const nextStepEnd = (lastEnd: number, now: number, stepMs: number): number =>
  (now - lastEnd < stepMs ? lastEnd : now) + stepMs;

/** Calls back after `ms`, or later if the event loop was blocked. The returned function cancels the time-out. */
export function steppedTimeout(ms: number, call: () => void): () => void {
  const stepMs = Math.min(ms / STEPS, LONGEST_TIMER_MS);
  let stepsLeft = STEPS;
  let stepEndsAt = performance.now() + stepMs;
  let lastRead: NodeJS.Immediate | undefined;
  let timer = setTimeout(function step() {
    // `setImmediate` lets Node read its sockets first. The answer may have come during the last step's block.
    if (--stepsLeft === 0) {
      lastRead = setImmediate(call);
      return;
    }
    const now = performance.now();
    stepEndsAt = nextStepEnd(stepEndsAt, now, stepMs);
    timer = setTimeout(step, Math.ceil(Math.min(stepEndsAt - now, stepMs)));
  }, Math.ceil(stepMs));
  return () => {
    clearTimeout(timer);
    clearImmediate(lastRead);
  };
}
