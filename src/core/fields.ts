import { invalid } from './errors.ts';

/** The fields of a task that a caller enqueues. */
export const TASK_FIELDS: ReadonlySet<string> = new Set([
  'payload',
  'priority',
  'messageId',
  'delayMs',
  'runAt',
  'ttlMs',
  'metadata',
  'maxAttempts',
  'maxRunMs',
  'onDuplicate',
  'maxDelayMs',
]);

/**
 * Refuses unknown fields. Without this check, a misspelt field would be ignored silently.
 *
 * @param what names the object in the error, for example `a task`
 * @param example a valid field with a value
 * @throws QueueError `invalid-input`
 */
export function checkFields(
  value: object,
  path: string,
  what: string,
  known: ReadonlySet<string>,
  example: string,
): void {
  // Refuses a Map, a Set or an unawaited Promise. They have no fields, and would pass as `{}`.
  if (value instanceof Map || value instanceof Set || value instanceof Promise)
    throw invalid(path, `a ${value.constructor.name}`, `a plain object with ${what}`, example);
  for (const field in value) {
    if (known.has(field) || (value as Record<string, unknown>)[field] === undefined) continue;
    throw invalid(`${path}/${field}`, field, `a field of ${what} (${[...known].join(', ')})`, example);
  }
}

/** Whether an object has only known fields. Unlike `checkFields`, it needs no path, so a hot loop builds no strings. */
export function hasOnly(value: object, known: ReadonlySet<string>): boolean {
  for (const field in value) if (!known.has(field)) return false;
  return true;
}

/** Copies an object without its undefined fields. An optional field of a request may be absent, but not undefined. */
export const definedFields = <T extends object>(fields: T): { [K in keyof T]?: Exclude<T[K], undefined> } =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as never;

/**
 * Whether a value is an object literal or an instance of a user's class. Arrays, errors and other built-in types are
 * not.
 */
export const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && Object.prototype.toString.call(value) === '[object Object]';

/** The fields of a task, a schedule or a report that hold a user's JSON or bytes. */
export const CONTENT_FIELDS: ReadonlySet<string> = new Set(['payload', 'result', 'position']);
/**
 * How many levels `asLiteral` copies. That is deep enough for each task's metadata, and stops the recursion in a cycle.
 */
const DEPTH = 4;

/**
 * Copies a call's input, and converts each instance of a class to an object literal. A spread or JSON would silently
 * drop the instance's getters and inherited fields, such as a computed `messageId`.
 */
export function asLiteral<T>(value: T, depth = DEPTH): T {
  if (typeof value !== 'object' || depth === 0) return value;
  if (Array.isArray(value)) return value.map((item) => asLiteral(item, depth - 1)) as T;
  if (!isRecord(value)) return value;
  const literal = allFieldsOf(value);
  for (const field in literal)
    if (needsCopy(field, literal[field])) literal[field] = asLiteral(literal[field], depth - 1);
  return literal as T;
}

/**
 * Whether `asLiteral` must copy a field's value. It leaves `CONTENT_FIELDS`, `signal` and objects with `toJSON` as they
 * are. It copies `metadata` even if that has `toJSON`.
 */
function needsCopy(field: string, value: unknown): boolean {
  if (typeof value !== 'object' || value === null || CONTENT_FIELDS.has(field) || field === 'signal') return false;
  return field === 'metadata' || !('toJSON' in value);
}

/** Returns an object's own fields, its inherited fields, and the values of its getters. */
function allFieldsOf(value: Record<string, unknown>): Record<string, unknown> {
  const fields = { ...value };
  if (Object.getPrototypeOf(value) === Object.prototype) return fields;
  for (let parent = Object.getPrototypeOf(value); parent !== null; parent = Object.getPrototypeOf(parent)) {
    for (const [name, { get, enumerable }] of Object.entries(Object.getOwnPropertyDescriptors(parent)))
      if ((get !== undefined || enumerable) && name !== '__proto__') fields[name] = value[name];
  }
  return fields;
}
