import type { TaskPayload } from '../../api/queue.ts';

/** Decodes a string or byte payload as text. @returns null for any other payload */
export function textOf(payload: TaskPayload): string | null {
  if (typeof payload === 'string') return payload;
  return payload instanceof Uint8Array ? new TextDecoder().decode(payload) : null;
}

/** The approximate size of a payload in memory, in bytes. */
export const sizeOf = (payload: TaskPayload): number =>
  (typeof payload === 'string' || payload instanceof Uint8Array ? payload : JSON.stringify(payload)).length;

/** The JSON value of a payload. Undefined: its text is not JSON. */
export function jsonOf(payload: TaskPayload): unknown {
  const text = textOf(payload);
  if (text === null) return payload;
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** The value at a path in a JSON value, or undefined. */
export const at = (value: unknown, ...path: readonly string[]): unknown =>
  path.reduce<unknown>(
    (outer, name) =>
      typeof outer === 'object' && outer !== null ? (outer as Record<string, unknown>)[name] : undefined,
    value,
  );
