import { Ajv, type ErrorObject, type ValidateFunction } from 'ajv';
import type { FastifySchemaCompiler } from 'fastify';
import { BASE64, type Schema } from '../../api/schemas/schema.ts';
import { type InputIssue, QueueError } from '../../core/errors.ts';
import { issuesOf } from '../errors/validation-messages.ts';
import { isBadQuery } from './query.ts';

/** The maximum number of validation errors in one answer. */
const MAX_ISSUES = 20;
/** If the input has this many values or more, the answer lists only the first validation error. */
const LISTED_VALUES = 2_000;
/** Long field names count towards `LISTED_VALUES` too. This many characters count as one value. */
const NAME_CHARACTERS = 32;

const BAD_QUERY =
  'query: it is not valid percent-encoded UTF-8; for example: "after=caf%C3%A9" for "café", "%25" for "%"';

/** The names of the parts of a request in messages. */
const PART_NAMES: Readonly<Record<string, string>> = {
  body: 'body',
  params: 'path',
  querystring: 'query',
  headers: 'headers',
};

/**
 * Compiles the API's schemas into validators. They refuse unknown fields, and do not change the input. Only integers
 * and booleans in a query are converted, because a query is text.
 *
 * Each schema has two validators. The first stops at the first error, because all errors of a large body could take
 * more memory than the body. The second lists all errors, and runs only on small input.
 */
export function validatorCompiler(named: readonly Schema[]): FastifySchemaCompiler<Schema> {
  const first = newAjv(named, false);
  const all = newAjv(named, true);
  return ({ schema, httpPart }) => {
    const check = first.compile(schema);
    let list: ValidateFunction | undefined;
    return (data: unknown) => {
      if (httpPart === 'querystring' && isBadQuery(data)) return { error: new QueueError('invalid-input', BAD_QUERY) };
      if (httpPart === 'querystring') convertQuery(data as Record<string, unknown>, schema);
      if (check(data)) return true;
      let errors = check.errors as ErrorObject[];
      if (countValues(data, LISTED_VALUES) < LISTED_VALUES) {
        list ??= all.compile(schema);
        if (!list(data)) errors = list.errors as ErrorObject[];
      }
      const error = refusal(PART_NAMES[httpPart ?? 'body'] ?? 'body', issuesOf(errors));
      // Drops the errors' references to the input. Each validator keeps its last errors, and would otherwise keep
      // megabytes of input in memory (Q10).
      for (const kept of [...check.errors!, ...errors]) kept.data = undefined;
      return { error };
    };
  };
}

const BASE64_LETTERS = /^[A-Za-z0-9+/]*={0,2}$/;

/**
 * Ajv's regular expression engine. It special-cases base64, whose standard pattern needs too much memory for megabytes
 * of text.
 */
const regExp = Object.assign(
  (pattern: string, flags: string) =>
    pattern === BASE64
      ? { test: (text: string) => text.length % 4 === 0 && BASE64_LETTERS.test(text) }
      : new RegExp(pattern, flags),
  { code: 'new RegExp' },
);

function newAjv(named: readonly Schema[], allErrors: boolean): Ajv {
  const ajv = new Ajv({
    code: { regExp },
    allErrors,
    verbose: true,
    strictTypes: false,
    validateFormats: false,
    validateSchema: false,
  });
  for (const schema of named) ajv.addSchema(schema);
  return ajv;
}

function refusal(part: string, issues: readonly InputIssue[]): QueueError {
  const { path, message } = issues[0]!;
  const more = issues.length > 1 ? ` (and ${issues.length - 1} more)` : '';
  return new QueueError(
    'invalid-input',
    `${part}${path === '' ? '' : ` ${path}`}: ${message}${more}`,
    issues.slice(0, MAX_ISSUES),
  );
}

/** Only plain decimal integers. Number() also accepts `0x10`, ` 5`, `-0`, `1e3` and an empty string. */
const INTEGER = /^(0|-?[1-9]\d{0,15})$/;

/** Converts the integers and booleans of a query in place. It leaves invalid texts to the validator. */
function convertQuery(query: Record<string, unknown>, schema: Schema): void {
  for (const [name, text] of Object.entries(query)) {
    const type = (schema as { properties?: Record<string, Schema> }).properties?.[name]?.type;
    if (type === 'integer' && typeof text === 'string' && INTEGER.test(text)) query[name] = Number(text);
    if (type === 'boolean' && (text === 'true' || text === 'false')) query[name] = text === 'true';
  }
}

/**
 * Counts a JSON value and all values nested in it, stopping at `limit`. Long property names add to the count, because
 * each validation error repeats them in its path.
 */
function countValues(value: unknown, limit: number): number {
  if (typeof value !== 'object' || value === null) return 1;
  // Returns early for a long array, because the `for…in` below would first make a string of every index.
  if (Array.isArray(value) && value.length >= limit) return limit;
  let count = 1;
  for (const key in value) {
    count +=
      Math.floor(key.length / NAME_CHARACTERS) + countValues((value as Record<string, unknown>)[key], limit - count);
    if (count >= limit) break;
  }
  return count;
}
