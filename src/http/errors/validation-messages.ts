/** Turns Ajv's errors into messages that name the invalid value, the broken rule, and a valid example. */
import type { ErrorObject } from 'ajv';
import { type InputIssue, show } from '../../core/errors.ts';
import { count } from '../../core/text.ts';

/** The parts of a schema that messages use. */
interface Described {
  readonly type?: string | readonly string[];
  readonly enum?: readonly unknown[];
  readonly minimum?: number;
  readonly maximum?: number;
  readonly minLength?: number;
  readonly maxLength?: number;
  readonly minItems?: number;
  readonly maxItems?: number;
  readonly uniqueItems?: boolean;
  readonly minProperties?: number;
  readonly maxProperties?: number;
  readonly pattern?: string;
  readonly contentEncoding?: string;
  /** Describes the pattern in words. */
  readonly title?: string;
  readonly examples?: readonly unknown[];
  readonly properties?: Readonly<Record<string, Described>>;
}

export function issuesOf(errors: readonly ErrorObject[]): InputIssue[] {
  // Errors inside the branches of a `oneOf` only repeat the error of the `oneOf`.
  const choices = [...new Set(errors.flatMap((error) => (error.keyword === 'oneOf' ? `${error.schemaPath}/` : [])))];
  const issues = errors.filter((error) => !choices.some((choice) => error.schemaPath.startsWith(choice))).map(issueOf);
  const seen = new Set<string>();
  return issues.filter(({ path, message }) => seen.size < seen.add(`${path}\0${message}`).size);
}

function issueOf(error: ErrorObject): InputIssue {
  const schema = (error.parentSchema ?? {}) as Described;
  const params = error.params as Record<string, unknown>;
  const path = error.instancePath;
  switch (error.keyword) {
    case 'required': {
      const name = String(params.missingProperty);
      const wanted = schema.properties?.[name];
      return {
        path: `${path}/${pointer(name)}`,
        message: `the field is missing; it must be ${ruleOf(wanted)}${exampleOf(wanted)}`,
      };
    }
    case 'additionalProperties': {
      const name = String(params.additionalProperty);
      const names = Object.keys(schema.properties ?? {});
      const known = names.length === 0 ? 'no fields are allowed here' : `the fields are ${names.join(', ')}`;
      return { path: `${path}/${pointer(name)}`, message: `${show(cut(name))} is not a field; ${known}` };
    }
    default: {
      const isChoice = error.keyword === 'oneOf' && isObject(error.data);
      const fault = isChoice ? 'must have either a payload or a payloadBase64' : `is not ${ruleOf(schema)}`;
      // Says "nothing (or null)", because the validator gets null both for a missing body and for the body `null`.
      const value = path === '' && error.data === null ? 'nothing (or null)' : showValue(error.data);
      return { path, message: `${value} ${fault}${exampleOf(schema)}` };
    }
  }
}

const isObject = (value: unknown): boolean => typeof value === 'object' && value !== null && !Array.isArray(value);

const pointer = (name: string): string => cut(name).replaceAll('~', '~0').replaceAll('/', '~1');
const cut = (text: string): string => (text.length > 80 ? `${text.slice(0, 77)}…` : text);

/** Describes a value briefly, without serializing a large value. */
function showValue(value: unknown): string {
  if (typeof value === 'string') return show(value.slice(0, 100));
  if (Array.isArray(value))
    return value.length <= 5 && value.every(isScalar) ? show(value) : `a list of ${value.length}`;
  if (typeof value !== 'object' || value === null) return show(value);
  const names = Object.keys(value);
  const few = names.slice(0, 5).map(cut).join(', ');
  return names.length === 0 ? '{}' : `an object with ${few}${names.length > 5 ? ', …' : ''}`;
}

const isScalar = (value: unknown): boolean =>
  typeof value !== 'object' && !(typeof value === 'string' && value.length > 20);

function ruleOf(schema: Described | undefined): string {
  if (!schema) return 'present';
  const rules = typesOf(schema).map((type) => ruleOfType(type, schema));
  return rules.length === 0 ? 'any JSON value' : rules.join(' or ');
}

const typesOf = (schema: Described): readonly string[] =>
  typeof schema.type === 'string' ? [schema.type] : (schema.type ?? []);

function ruleOfType(type: string, schema: Described): string {
  if (type === 'null') return 'null';
  if (schema.enum) return `one of ${schema.enum.map((value) => show(value)).join(', ')}`;
  switch (type) {
    case 'integer':
      return `an integer${between(schema.minimum, schema.maximum)}`;
    case 'string':
      if (schema.contentEncoding) return 'base64 with padding (RFC 4648, section 4)';
      if (schema.pattern) return schema.title ?? `a string like ${schema.pattern}`;
      return `a string${sized(schema.minLength, schema.maxLength, 'characters')}`;
    case 'array':
      return `a list${sized(schema.minItems, schema.maxItems, 'items')}${schema.uniqueItems ? ' without repetitions' : ''}`;
    case 'object':
      if (schema.maxProperties) return `an object${sized(schema.minProperties, schema.maxProperties, 'fields')}`;
      return schema.minProperties ? 'an object with at least one field' : 'an object';
    case 'boolean':
      return 'true or false';
    default:
      return `a ${type}`;
  }
}

/** Describes a range, such as ` from 0 to 9`. Omits a bound that is only the limit of safe integers. */
function between(minimum: number | undefined, maximum: number | undefined): string {
  const low = minimum === undefined || minimum === Number.MIN_SAFE_INTEGER ? undefined : minimum;
  const high = maximum === undefined || maximum === Number.MAX_SAFE_INTEGER ? undefined : maximum;
  if (low !== undefined && high !== undefined) return ` from ${count(low)} to ${count(high)}`;
  if (low !== undefined) return ` of at least ${count(low)}`;
  return high === undefined ? '' : ` of at most ${count(high)}`;
}

function sized(min: number | undefined, max: number | undefined, what: string): string {
  if (min !== undefined && max !== undefined) return ` of ${count(min)} to ${count(max)} ${what}`;
  if (max !== undefined) return ` of at most ${count(max)} ${what}`;
  return min === undefined ? '' : ` of at least ${count(min)} ${what}`;
}

function exampleOf(schema: Described | undefined): string {
  const example = schema?.examples?.[0] ?? schema?.enum?.[0];
  return example === undefined ? '' : `; for example: ${JSON.stringify(example)}`;
}
