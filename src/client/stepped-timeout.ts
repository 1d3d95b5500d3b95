/**
 * A stepped time-out is a chain of short timers. A blocked event loop uses up only one of them, however long the block
 * lasts. A single timer could expire although the server is fast: a call needs several iterations of the event loop
 * (connect, TLS handshake, read), and handlers can block each one.
 */
import { LONGEST_TIMER_MS } from './abort.ts';

/**
 * The number of timers in a time-out. It must exceed the number of event loop iterations that a TLS call through a
 * proxy needs (about seven). It must stay below `WAIT_STEPS` (`lease-extender.ts`), so that an extension can be retried
 * after a time-out.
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
    // `setImmediate` lets Node read its sockets first. The answer may have arrived while the event loop was blocked.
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
