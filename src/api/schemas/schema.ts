/**
 * A schema is a plain JSON Schema object that also carries a TypeScript type. The server validates and serializes with
 * it, and the OpenAPI document and the public types come from it. The builders need no package, so the client can load
 * schemas too.
 */
import { METADATA_BYTES, METADATA_FIELDS } from '../../core/bounds.ts';
import { BYTES_FIELDS } from '../../core/wire.ts';

export type JsonValue = null | boolean | number | string | readonly JsonValue[] | { readonly [key: string]: JsonValue };
/** Any JSON value, or bytes. */
export type TaskPayload = JsonValue | Uint8Array;

/** The key of a schema's `Traits`. It is a symbol, so validators and the OpenAPI document ignore it. */
export const TRAITS: unique symbol = Symbol('traits');

/** Facts about a schema that JSON Schema cannot express. */
export interface Traits {
  readonly isOptional?: true;
  readonly isHttpOnly?: true;
  /** Set if the value may be bytes. It is the description of the extra base64 field that carries them over HTTP. */
  readonly bytes?: string;
  /** The object's fields as TypeScript callers see them: without base64 fields and HTTP-only fields. */
  readonly fields?: Fields;
  /** The TypeScript type as text, if it is narrower than the JSON Schema. */
  readonly typeText?: string;
}

export interface Schema<T = unknown> {
  readonly [keyword: string]: unknown;
  readonly description?: string;
  readonly [TRAITS]?: Traits;
  /** Carries the TypeScript type of the schema's values. It is never set at run time. */
  readonly '~type'?: T;
}

export interface OptionalSchema<T> extends Schema<T> {
  readonly [TRAITS]: { readonly isOptional: true };
}

/** The type of the values of a schema, as callers in TypeScript see them. */
export type Infer<S> = S extends Schema<infer T> ? T : never;

export type Fields = Readonly<Record<string, Schema>>;
type Flat<T> = { [K in keyof T]: T[K] } & {};
type ObjectOf<F extends Fields> = Flat<
  { readonly [K in keyof F as F[K] extends OptionalSchema<unknown> ? never : K]: Infer<F[K]> } & {
    readonly [K in keyof F as F[K] extends OptionalSchema<never>
      ? never
      : F[K] extends OptionalSchema<unknown>
        ? K
        : never]?: Infer<F[K]>;
  }
>;

export const traitsOf = (schema: Schema): Traits => schema[TRAITS] ?? {};

const builder =
  <T>(base: object) =>
  (description?: string, keywords?: object): Schema<T> => ({
    ...base,
    ...(description && { description }),
    ...keywords,
  });

const withTraits = (schema: Schema, traits: Traits): Schema => ({
  ...schema,
  [TRAITS]: { ...schema[TRAITS], ...traits },
});

export const Text = builder<string>({ type: 'string' });
export const Flag = builder<boolean>({ type: 'boolean' });
export const Real = builder<number>({ type: 'number' });
export const Integer = builder<number>({ type: 'integer' });
/** An integer from 0 upwards. */
export const Count = builder<number>({ type: 'integer', minimum: 0 });
/** Milliseconds since 1970. */
export const Time = builder<number>({
  type: 'integer',
  minimum: 0,
  maximum: Number.MAX_SAFE_INTEGER,
  examples: [1_767_225_600_000],
});
/** An object whose values are strings. */
export const Strings = builder<Readonly<Record<string, string>>>({
  type: 'object',
  maxProperties: METADATA_FIELDS,
  // Rejects huge property names first. Ajv would take seconds to escape one in the error for its value.
  propertyNames: { type: 'string', maxLength: METADATA_BYTES },
  additionalProperties: { type: 'string' },
});

/** An integer within inclusive bounds. Validation errors show the example. */
export const Within = (
  { min, max }: { readonly min: number; readonly max: number },
  description?: string,
  example?: number,
) => Integer(description, { minimum: min, maximum: max, ...(example !== undefined && { examples: [example] }) });

export const OneOf = <const V extends string>(values: readonly V[], description?: string, keywords?: object) =>
  builder<V>({ type: 'string', enum: [...values] })(description, keywords);

export const List = <T>(items: Schema<T>, description?: string, keywords?: object) =>
  builder<readonly T[]>({ type: 'array', items })(description, keywords);

export const Nullable = <T>(schema: Schema<T>): Schema<T | null> => ({
  ...schema,
  type: [schema.type, 'null'],
  ...(Array.isArray(schema.enum) && { enum: [...schema.enum, null] }),
});

/** A field that may be absent. */
export const Optional = <T>(schema: Schema<T>) => withTraits(schema, { isOptional: true }) as OptionalSchema<T>;

/** An optional field that only the HTTP API has. The route's handler deals with it, and the queue never sees it. */
export const HttpOnly = (schema: Schema) =>
  withTraits(schema, { isOptional: true, isHttpOnly: true }) as OptionalSchema<never>;

/** A JSON value or bytes. Over HTTP, bytes travel in a second field: `payloadBase64` replaces `payload`. */
export const JsonOrBytes = (description: string, bytes: string, keywords?: object) =>
  withTraits({ description, ...keywords }, { bytes }) as Schema<TaskPayload>;

/** Base64 of RFC 4648, section 4, with padding. */
export const BASE64 = '^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$';

/** Makes a `oneOf` keyword that requires either `field` or its base64 form, but not both. */
export const requiring = (field: string) => ({ oneOf: [{ required: [field] }, { required: [`${field}Base64`] }] });

/** An object that refuses unknown fields. */
export function Strict<F extends Fields>(fields: F, description?: string, keywords?: object): Schema<ObjectOf<F>> {
  const properties: Record<string, Schema> = {};
  const required: string[] = [];
  const typed: Record<string, Schema> = {};
  for (const [name, field] of Object.entries(fields)) {
    const { bytes, isOptional, isHttpOnly } = traitsOf(field);
    properties[name] = field;
    if (!isHttpOnly) typed[name] = field;
    if (bytes !== undefined) {
      if (!BYTES_FIELDS.some((known) => known === name))
        throw new Error(`the field ${name} cannot carry bytes over HTTP; name it one of ${BYTES_FIELDS.join(', ')}`);
      properties[`${name}Base64`] = Text(bytes, { contentEncoding: 'base64', pattern: BASE64, examples: ['AP8='] });
    } else if (!isOptional) required.push(name);
  }
  const base = { type: 'object', ...(required.length > 0 && { required }), properties, additionalProperties: false };
  return builder<ObjectOf<F>>({ ...base, [TRAITS]: { fields: typed } })(description, keywords);
}

/** The schemas that `Component` has registered. */
export const COMPONENTS: Schema[] = [];

/** Registers a schema as a named component of the OpenAPI document, and returns a reference to it. */
export function Component<T>(name: string, schema: Schema<T>): Schema<T> {
  COMPONENTS.push({ ...schema, $id: name });
  return { $ref: `${name}#`, [TRAITS]: traitsOf(schema) };
}
