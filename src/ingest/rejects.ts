/** A reject is a bad record that the pipeline stores in the table `ebbmark_rejects`, and then skips. */
import { inspect } from 'node:util';
import { textOfError } from '../core/errors.ts';
import { jsonText } from '../core/json.ts';
import type { BadStep, Step } from './ports.ts';

const ERROR_CHARACTERS = 2_000;

/** The message of an error, as the database stores it. */
export const storedError = (error: unknown): string => textOfError(error).slice(0, ERROR_CHARACTERS);

/** Makes a reject of a record that `write` has refused. */
export const rejectOf = (step: Step<unknown>, error: unknown): BadStep => ({
  error: storedError(error),
  data: step.data ?? bytesOf(step.record),
  next: step.next,
});

const bytesOf = (record: unknown): Uint8Array => (record instanceof Uint8Array ? record : Buffer.from(textOf(record)));

/** Serializes a record as JSON. Falls back to `util.inspect` if JSON would lose a part, such as a Map or a bigint. */
function textOf(record: unknown): string {
  try {
    return jsonText(record, '');
  } catch {
    return inspect(record, { depth: null, maxArrayLength: null, maxStringLength: null, breakLength: Infinity });
  }
}

/** The code of a database error, or an empty string. Query builders put the driver's error into `cause`. */
export function codeOf(error: unknown): string {
  const { code, cause } = Object(error) as { readonly code?: unknown; readonly cause?: { readonly code?: unknown } };
  return String(code ?? cause?.code ?? '');
}
