/**
 * Copies a call's input before the call first waits. An embedded caller may then reuse its objects and buffers, while
 * the engine loads rows or the cluster waits for an owner.
 */
import { isDate } from 'node:util/types';
import { JsonText, jsonText } from '../core/json.ts';

/** The fields of a task, a schedule or a report that hold a user's JSON or bytes. */
const CONTENT_FIELDS: ReadonlySet<string> = new Set(['payload', 'result', 'position']);
/** How deep to copy fields outside `CONTENT_FIELDS`. The limit covers metadata and settings, and stops at cycles. */
const DEPTH = 2;

/** Copies one input, or each input of a list. Invalid values stay as they are, so that validation can name them. */
export const copyInput = <I>(input: I): I => (Array.isArray(input) ? (input.map(copyOne) as I) : copyOne(input));

function copyOne<I>(input: I): I {
  // Skips a class instance without `CONTENT_FIELDS`. Copying would break an `AbortSignal`, or lose private fields.
  const isInstance = !isPlain(input);
  if (isInstance && ![...CONTENT_FIELDS].some((field) => Object.hasOwn(input ?? {}, field))) return input;
  const copy = { ...input } as Record<string, unknown>;
  for (const field in copy)
    copy[field] = CONTENT_FIELDS.has(field) ? copyContent(copy[field]) : copyData(copy[field], DEPTH);
  return isInstance ? Object.setPrototypeOf(copy, Object.getPrototypeOf(input)) : (copy as I);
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
  if (!isPlain(value)) return isDate(value) ? new Date(value) : value;
  const copy = { ...value } as Record<string, unknown>;
  for (const field in copy) copy[field] = copyData(copy[field], depth - 1);
  return copy;
}

/** Whether a value is an object literal, also one from another realm, such as Jest's. */
function isPlain(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
