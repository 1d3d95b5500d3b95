/**
 * Copies a call's input before the call's first `await`. So an embedded caller may reuse its objects and buffers while
 * the call is pending.
 */
import { JSON_DEPTH } from '../core/bounds.ts';
import { asLiteral, CONTENT_FIELDS, isRecord } from '../core/fields.ts';
import { JsonText, jsonText } from '../core/json.ts';

const SHORT_STRING = 256;

/** Copies one input, or each input of a list. Invalid values stay as they are, so that validation can name them. */
export const copyInput = <I>(input: I): I => (Array.isArray(input) ? ([...input].map(copyOne) as I) : copyOne(input));

function copyOne<I>(input: I): I {
  if (!isRecord(input)) return input;
  const copy: Record<string, unknown> = asLiteral(input);
  for (const field in copy) if (CONTENT_FIELDS.has(field)) copy[field] = copyContent(copy[field]);
  return copy as I;
}

/**
 * Copies bytes, or converts an object or a long string to JSON text. The store needs that text anyway, and a decision
 * that runs several times must not make it each time (Q10).
 */
function copyContent(value: unknown): unknown {
  const isLongString = typeof value === 'string' && value.length > SHORT_STRING;
  if (!isLongString && (typeof value !== 'object' || value === null)) return value;
  if (value instanceof Uint8Array) return new Uint8Array(value);
  try {
    return new JsonText(jsonText(value, '', JSON_DEPTH));
  } catch {
    return value;
  }
}
