/**
 * `copyAnswer` keeps the values of these fields by reference. They may be large, and need no copy, because each answer
 * parses them anew.
 */
const CONTENT_FIELDS: ReadonlySet<string> = new Set(['payload', 'result', 'progress', 'metadata']);

/**
 * Copies the arrays and plain objects of an answer. An embedded caller can then edit it without changing the engine's
 * state.
 */
export function copyAnswer<T>(answer: T): T {
  if (Array.isArray(answer)) return answer.map(copyAnswer) as T;
  if (typeof answer !== 'object' || answer === null || Object.getPrototypeOf(answer) !== Object.prototype)
    return answer;
  const copy: T = { ...answer };
  for (const field in copy) if (!CONTENT_FIELDS.has(field)) copy[field] = copyAnswer(copy[field]);
  return copy;
}
