/**
 * The encoding of RPCs between servers. It is JSON, like a stored payload, so forwarding a call changes no string or
 * number.
 *
 * An *extra* is a value that JSON cannot hold: bytes, or invalid input such as NaN or a Map. Extras travel in a
 * separate list beside the JSON, and the receiver puts them back. So the topic's owner sees invalid input too, and
 * refuses it with the same error as in a local call.
 */
import { QueueError } from '../core/errors.ts';
import { faultOfTag, JsonText } from '../core/json.ts';

/** A value that JSON cannot hold: its path in the message, its type name, and its content as text. */
type Extra = readonly [path: readonly (string | number)[], kind: string, text: string];

/**
 * The decoder for each type that JSON cannot hold. Some types, such as functions, are not valid input. Most of those
 * decode to an empty placeholder, because the topic's owner refuses them anyway.
 */
const KINDS: Readonly<Record<string, (text: string) => unknown>> = {
  Uint8Array: (text) => new Uint8Array(Buffer.from(text, 'base64')),
  JsonText: (text) => new JsonText(text),
  Undefined: () => undefined,
  Number,
  BigInt,
  Symbol,
  // Restores the time, and also the value that the original's `toJSON` returned, because a subclass of Date may
  // override that method.
  Date: (text) => {
    const [ms, json] = JSON.parse(text) as readonly [number | null, unknown];
    return Object.defineProperty(new Date(ms ?? Number.NaN), 'toJSON', { value: () => json });
  },
  Function: () => () => {},
  DataView: () => new DataView(new ArrayBuffer(0)),
  Cycle: () => {
    const cycle: unknown[] = [];
    cycle.push(cycle);
    return cycle;
  },
};

/** @throws QueueError `invalid-input` if the value is nested too deeply for the call stack */
export function toWire(value: unknown): Uint8Array {
  const extras: Extra[] = [];
  const path: (string | number)[] = [];
  const ancestors = new Set<unknown>();
  /**
   * Replaces each value that JSON cannot hold with null, and adds it to `extras`. The input is never modified: a
   * changed array or object is copied.
   */
  const strip = (value: unknown): unknown => {
    if (value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value))
      return value;
    const kind = ancestors.has(value) ? 'Cycle' : kindOf(value);
    if (kind !== 'Object' && kind !== 'Array' && (Object.hasOwn(KINDS, kind) || faultOfTag(`[object ${kind}]`))) {
      extras.push([[...path], kind, textOf(value, kind)]);
      return null;
    }
    const parent = value as Record<string | number, unknown>;
    if (typeof parent.toJSON === 'function') return value;
    const isArray = Array.isArray(value);
    let copy: typeof parent | null = null;
    ancestors.add(value);
    for (const key of isArray ? value.keys() : Object.keys(parent)) {
      const child = parent[key];
      if (child === undefined && !isArray) continue;
      path.push(key);
      const stripped = strip(child);
      path.pop();
      if (stripped === child) continue;
      copy ??= (isArray ? [...value] : { ...parent }) as typeof parent;
      copy[key] = stripped;
    }
    ancestors.delete(value);
    return copy ?? value;
  };
  try {
    return Buffer.from(JSON.stringify([strip([value]), extras]));
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new QueueError(
      'invalid-input',
      `The call cannot be written as JSON: ${error.message}. Nest its values less.`,
    );
  }
}

export function fromWire(bytes: Uint8Array): unknown {
  const [root, extras] = JSON.parse(bufferOf(bytes).toString()) as [unknown[], readonly Extra[]];
  for (const [path, kind, text] of extras) {
    let parent = root as unknown as Record<string | number, unknown>;
    for (const key of path.slice(0, -1)) parent = parent[key] as typeof parent;
    parent[path.at(-1)!] = Object.hasOwn(KINDS, kind) ? KINDS[kind]!(text) : emptyWithTag(kind);
  }
  return root[0];
}

/**
 * Builds an empty stand-in for a value that JSON cannot encode, such as a Map or a Blob. The stand-in has the same
 * `Symbol.toStringTag`. So validation on the topic's owner refuses it, as it would refuse the original value.
 */
const emptyWithTag = (tag: string): object => Object.create({ [Symbol.toStringTag]: tag });

function kindOf(value: unknown): string {
  if (typeof value === 'function') return 'Function';
  const kind = Object.prototype.toString.call(value).slice('[object '.length, -1);
  return ArrayBuffer.isView(value) && kind !== 'Uint8Array' ? 'DataView' : kind;
}

function textOf(value: unknown, kind: string): string {
  if (kind === 'Uint8Array') return bufferOf(value as Uint8Array).toString('base64');
  if (value instanceof JsonText) return value.text;
  if (kind === 'Date') return JSON.stringify([Number(value), value]);
  return kind === 'Number' || kind === 'BigInt' ? String(value) : '';
}

const bufferOf = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
