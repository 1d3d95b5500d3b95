/** Parses arguments. Each function returns a value, or throws an error that says how to correct the text. */
import { InvalidArgumentError } from 'commander';
import type { JsonValue } from '../api/queue.ts';
import { findInexactNumber, isInteger, keepsDigits } from '../core/json-numbers.ts';
import { topicNameFault } from '../core/names.ts';
import { parseDuration } from '../core/units.ts';

/** Throws an error with the broken rule and a valid example. Commander adds the option's name and value. */
const refuse = (rule: string, example: string): never => {
  throw new InvalidArgumentError(`It is not ${rule}; for example: ${example}`);
};

export const durationMs = (text: string): number =>
  parseDuration(text) ?? refuse('a number with a unit (ms, s, m, h, d)', '30s');

/** Parses an ISO 8601 time with its offset, or milliseconds since 1970. Returns null for any other text. */
export function parseInstant(text: string): number | null {
  if (/^\d{1,16}$/.test(text)) return Number.isSafeInteger(Number(text)) ? Number(text) : null;
  const ms = /^\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-]\d\d:\d\d)$/.test(text) ? Date.parse(text) : Number.NaN;
  // Refuses a day that does not exist, such as 30 February, which Date.parse would move into March.
  const day = text.slice(0, 10);
  return Number.isNaN(ms) || !new Date(day).toISOString().startsWith(day) ? null : ms;
}

export const instant = (text: string): number =>
  parseInstant(text) ?? refuse('a time with its offset (ISO 8601), or milliseconds since 1970', '2030-01-31T08:00:00Z');

export function integer(text: string): number {
  const value = Number(text);
  return /^-?\d{1,16}$/.test(text) && Number.isSafeInteger(value) ? value : refuse('an integer', '5');
}

export function positive(text: string): number {
  const value = integer(text);
  return value > 0 ? value : refuse('a positive integer', '100');
}

export function topicName(text: string): string {
  const fault = topicNameFault(text);
  return fault === null ? text : refuse(fault, 'mail/welcome');
}

/** A topic, or a prefix that ends with `*`. */
export function topicSelector(text: string): string {
  if (!text.endsWith('*')) return topicName(text);
  // `.` and `..` are not names, but `.well-known` is one.
  if (!['*', '.*', '..*'].includes(text)) topicName(text.slice(0, -1));
  return text;
}

/** Parses a topic prefix. It removes a trailing `*`, which users may copy from the output of other commands. */
export const topicPrefix = (text: string): string => topicName(text.replace(/\/\*$/, '/'));

/** Parses the prefix that filters a list. It removes a trailing `*`, which would be taken literally and never match. */
export const prefixFilter = (text: string): string => text.replace(/\*$/, '');

/** Parses JSON. Like the server, it refuses integers that would lose digits. @throws SyntaxError, RangeError */
export function parseJson(text: string): JsonValue {
  const value = JSON.parse(text) as JsonValue;
  if (findInexactNumber(text, (number) => !isInteger(number) || keepsDigits(number)) === null) return value;
  throw new RangeError('It has an integer beyond 2^53, which would lose digits; write that number as a string');
}

export function json(text: string): JsonValue {
  try {
    return parseJson(text);
  } catch (error) {
    if (error instanceof RangeError) throw new InvalidArgumentError(error.message);
    return refuse('JSON (text needs double quotes inside single ones)', `'{"to": "ada@example.org"}' or '"hello"'`);
  }
}

/** Collects `NAME=VALUE` of an option that can be repeated. */
export function pair(text: string, before: Readonly<Record<string, string>> = {}): Record<string, string> {
  const at = text.indexOf('=');
  if (at < 1) return refuse('NAME=VALUE', 'source=import');
  return { ...before, [text.slice(0, at)]: text.slice(at + 1) };
}

/** Collects the values of an option that can be repeated. */
export const several =
  <T>(read: (text: string) => T) =>
  (text: string, before: readonly T[] = []): T[] => [...before, read(text)];
