/** Copies the values that a caller passes. The client sends them later, and the caller may change them meanwhile. */
import type { TaskPayload } from '../api/queue.ts';
import { isRecord } from '../core/fields.ts';
import { jsonText } from '../core/json.ts';

/**
 * Copies a JSON value or bytes.
 * @param path the JSON pointer of the value, for errors
 * @returns the copy, and its encoded length in bytes
 * @throws QueueError `invalid-input` for any other value
 */
export function copyContent(value: unknown, path: string): { readonly value: TaskPayload; readonly length: number } {
  if (value instanceof Uint8Array) return { value: new Uint8Array(value), length: Math.ceil(value.length / 3) * 4 };
  const text = jsonText(value, path);
  return { value: typeof value === 'object' ? JSON.parse(text) : value, length: Buffer.byteLength(text) };
}

/**
 * Copies each field of an object of options.
 * @throws QueueError `invalid-input`, also for NaN, which JSON would turn into null
 */
export function copyOptions(options: unknown): unknown {
  if (!isRecord(options)) return options;
  const fields = Object.entries(options).filter(([, value]) => value !== undefined);
  const copyOf = (name: string, value: unknown) =>
    name === 'signal' && value instanceof AbortSignal ? value : copyContent(value, `/${name}`).value;
  return Object.fromEntries(fields.map(([name, value]) => [name, copyOf(name, value)]));
}
