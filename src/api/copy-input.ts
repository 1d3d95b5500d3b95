/**
 * Copies a call's input before the call first waits. An embedded caller may then reuse its objects and buffers, while
 * the engine loads rows or the cluster waits for an owner.
 */
import { isDate } from 'node:util/types';
import { asLiteral, isRecord } from '../core/fields.ts';
import { JsonText, jsonText } from '../core/json.ts';

/** The fields of a task, a schedule or a report that hold a user's JSON or bytes. */
const CONTENT_FIELDS: ReadonlySet<string> = new Set(['payload', 'result', 'position']);
/** How deep to copy fields outside `CONTENT_FIELDS`. The limit covers the causes of an error, and stops at cycles. */
const DEPTH = 3;

/** Copies one input, or each input of a list. Invalid values stay as they are, so that validation can name them. */
export const copyInput = <I>(input: I): I => (Array.isArray(input) ? ([...input].map(copyOne) as I) : copyOne(input));

function copyOne<I>(input: I): I {
  if (!isRecord(input)) return input;
  const copy: Record<string, unknown> = { ...asLiteral(input) };
  for (const field in copy) {
    if (CONTENT_FIELDS.has(field)) copy[field] = copyContent(copy[field]);
    else if (field !== 'signal') copy[field] = copyData(copy[field], DEPTH);
  }
  return copy as I;
}

/** Copies bytes, or converts an object to JSON text. That adds no work, because the store needs the text anyway. */
function copyContent(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (value instanceof Uint8Array) return new Uint8Array(value);
  try {
    return new JsonText(jsonText(value, ''));
  } catch {
    return value;
  }
}

function copyData(value: unknown, depth: number): unknown {
  if (typeof value !== 'object' || depth === 0) return value;
  if (Array.isArray(value)) return value.map((item) => copyData(item, depth - 1));
  if (!isRecord(value)) return isDate(value) ? new Date(value) : value;
  const copy = { ...asLiteral(value) };
  for (const field in copy) copy[field] = copyData(copy[field], depth - 1);
  return copy;
}
