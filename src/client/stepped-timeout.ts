/**
 * Time-outs that a blocked event loop does not use up. A call needs several turns of the loop to connect, shake hands
 * and read its answer, and handlers can block each turn. So a wait is split into steps, and a block costs only one.
 */
import { LONGEST_TIMER_MS } from './abort.ts';

/**
 * The steps of one time-out. The number must exceed the seven or so turns of a TLS call through a proxy. It must stay
 * below `WAIT_STEPS` (`lease-extender.ts`), so that an extension can be retried after a time-out.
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
