/**
 * Thrown if a decision would load, rewrite or write too many bytes. `Engine.executeInSteps` then decides fewer items at
 * once.
 */
export class DecisionTooLargeError extends Error {
  override readonly name = 'DecisionTooLargeError';
}
