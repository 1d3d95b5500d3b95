/**
 * Writes out the types of `src/api/types.ts` as declarations with doc comments. The build puts them in place of the inferred
 * types, so that editors show users the description of each method and field.
 */
import { readFileSync } from 'node:fs';
import { OPERATIONS, QUEUE_OPERATIONS, type QueueOperation } from '../src/api/operations/index.ts';
import { needsOptions, optionFields, takesOptions, takesSignal } from '../src/api/operations/operation.ts';
import * as schemas from '../src/api/schemas/index.ts';
import { type Fields, Optional, type Schema, TRAITS, traitsOf } from '../src/api/schemas/schema.ts';

const source = readFileSync(new URL('../src/api/types.ts', import.meta.url), 'utf8');
const SCHEMAS = new Map<string, unknown>(Object.entries(schemas));
const PUBLIC = [...source.matchAll(/^export type (\w+) = Infer</gm)].map(([, name]) => ({
  name: name!,
  schema: SCHEMAS.get(name!) as Schema,
}));

const SCALARS: Readonly<Record<string, string>> = { integer: 'number' };
const signalThat = (description: string) => Optional({ [TRAITS]: { typeText: 'AbortSignal' }, description });
const WAIT_SIGNAL = signalThat('Ends the wait. The call then answers with the current state.');
const BULK_SIGNAL = signalThat('Stops the call at its next step. The changes of earlier steps stay.');

/** The public name of an object schema. Copies of a schema, such as `Nullable` makes, share its `fields`. */
function nameOf(schema: Schema): string | undefined {
  const { fields } = traitsOf(schema);
  return fields && PUBLIC.find((type) => traitsOf(type.schema).fields === fields)?.name;
}

function typeOf(schema: Schema): string {
  const { bytes, fields, typeText } = traitsOf(schema);
  if (typeText !== undefined) return typeText;
  if (bytes !== undefined) return 'TaskPayload';
  if (Array.isArray(schema.enum)) return schema.enum.map((value) => JSON.stringify(value)).join(' | ');
  // A reference to a component has no `type`.
  const types = [schema.type ?? 'object'].flat() as string[];
  return types
    .map((type) => {
      if (type === 'array') return `readonly (${typeOf(schema.items as Schema)})[]`;
      if (type !== 'object') return SCALARS[type] ?? type;
      if (fields === undefined) return `Readonly<Record<string, ${typeOf(schema.additionalProperties as Schema)}>>`;
      return nameOf(schema) ?? objectOf(fields);
    })
    .join(' | ');
}

export function comment(...paragraphs: (string | false | undefined)[]): string {
  const lines = paragraphs.filter((text) => typeof text === 'string').map((text) => text.replaceAll('*/', '*\\/'));
  if (lines.length === 0) return '';
  return lines.length === 1 ? `/** ${lines[0]} */\n` : `/**\n${lines.map((line) => ` * ${line}\n`).join('')} */\n`;
}

const block = (members: readonly string[]): string => `{\n${members.join('\n').replace(/^/gm, '  ')}\n}`;

const objectOf = (fields: Fields): string =>
  block(
    Object.entries(fields).map(
      ([name, field]) =>
        `${comment(field.description)}readonly ${name}${traitsOf(field).isOptional ? '?' : ''}: ${typeOf(field)};`,
    ),
  );

function methodOf(name: QueueOperation): string {
  const operation = OPERATIONS[name];
  const { summary, description, params = [], query, body, output, errors = [], waits, scope } = operation;
  const args = params.map((param) => `${param.name}: string`);
  if (takesOptions(operation)) {
    const signal = takesSignal(operation) && { signal: waits === undefined ? BULK_SIGNAL : WAIT_SIGNAL };
    const named = !signal && !(query && body) ? nameOf((query ?? body)!) : undefined;
    const type = named ?? objectOf({ ...optionFields(operation), ...signal });
    args.push(`options${needsOptions(operation) ? '' : '?'}: ${type}`);
  }
  if (scope === 'filter') args.push('only?: readonly string[]');
  const documentation = comment(
    `${summary}.`,
    description,
    ...params.map((param) => `@param ${param.name} ${param.schema.description}`),
    scope === 'filter' && '@param only Limits the call to topics that begin with one of these prefixes.',
    output?.description && `@returns ${output.description}`,
    errors.length > 0 && `@throws QueueError ${errors.map((code) => `\`${code}\``).join(', ')}`,
  );
  return `${documentation}${name}(${args.join(', ')}): Promise<${output ? typeOf(output) : 'void'}>;`;
}

/** @param schemaModule the path from which the declarations import `TaskPayload` */
export function documentedTypes(schemaModule = './schemas/schema.js'): string {
  const types = PUBLIC.map(({ name, schema }) => {
    const { fields } = traitsOf(schema);
    const definition = fields ? `interface ${name} ${objectOf(fields)}` : `type ${name} = ${typeOf(schema)};`;
    return `${comment(schema.description)}export ${definition}`;
  });
  const methods = `export interface QueueMethods ${block(QUEUE_OPERATIONS.map(methodOf))}`;
  return `${[`import type { TaskPayload } from '${schemaModule}';`, methods, ...types].join('\n\n')}\n`;
}
