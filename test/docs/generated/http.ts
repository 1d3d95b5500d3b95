/** The reference of the HTTP API, from the OpenAPI document of a real server. */
import { createServer } from '../../../src/http/server.ts';
import { TestQueue } from '../../../src/testing/index.ts';
import { table } from './table.ts';

interface Schema {
  readonly $ref?: string;
  readonly type?: string | readonly string[];
  readonly description?: string;
  readonly enum?: readonly unknown[];
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
}

interface Body {
  readonly description?: string;
  readonly content?: Readonly<Record<string, { readonly schema: Schema }>>;
}

interface Parameter {
  readonly name: string;
  readonly in: string;
  readonly required?: boolean;
  readonly description?: string;
  readonly schema: Schema;
}

interface Route {
  readonly summary: string;
  readonly description?: string;
  readonly tags: readonly string[];
  readonly parameters?: readonly Parameter[];
  readonly requestBody?: Body;
  readonly responses: Readonly<Record<string, Body>>;
}

interface Document {
  readonly tags: readonly { readonly name: string; readonly description: string }[];
  readonly paths: Readonly<Record<string, Readonly<Record<string, Route>>>>;
  readonly components: { readonly schemas: Readonly<Record<string, Schema>> };
}

export async function httpReference(): Promise<string> {
  const { tags, paths, components } = await readDocument();
  const routes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, route]) => ({ line: `${method.toUpperCase()} ${path}`, route })),
  );
  const calls = tags.flatMap(({ name, description }) => [
    `## ${name[0]!.toUpperCase()}${name.slice(1)}`,
    `${description}.`,
    ...routes.filter(({ route }) => route.tags.includes(name)).flatMap(({ line, route }) => sectionOf(line, route)),
  ]);
  const objects = Object.entries(components.schemas).flatMap(([name, schema]) => [
    `### ${name}`,
    schema.description ?? '',
    fieldsTable('field', schema) ?? typeOf(schema),
  ]);
  return [...calls, '## Objects', ...objects].filter((part) => part !== '').join('\n\n');
}

async function readDocument(): Promise<Document> {
  const queue = await TestQueue.start();
  const server = await createServer(queue);
  await server.app.ready();
  const document = server.app.swagger() as unknown as Document;
  await server.stop();
  await queue.stop();
  return document;
}

function sectionOf(line: string, { summary, description = '', parameters = [], requestBody, responses }: Route) {
  const rows = parameters.map((one) => [
    `\`${one.name}\` (${one.in})`,
    typeOf(one.schema) + (one.required ? '' : ', optional'),
    one.description ?? '',
  ]);
  const request = schemaOf(requestBody);
  return [
    `### ${line}`,
    `${summary}. ${description}`.trim(),
    rows.length === 0 ? '' : table(['parameter', 'type', 'meaning'], rows),
    request === undefined ? '' : (fieldsTable('request', request) ?? `Request: ${typeOf(request)}.`),
    ...Object.entries(responses).flatMap(([status, body]) => (Number(status) < 400 ? answerOf(status, body) : [])),
    errorsOf(responses),
  ];
}

const schemaOf = (body?: Body): Schema | undefined => Object.values(body?.content ?? {})[0]?.schema;

function answerOf(status: string, body: Body): string {
  const schema = schemaOf(body);
  if (schema === undefined) return `Answer: ${status}.`;
  return fieldsTable(`answer (${status})`, schema) ?? `Answer (${status}): ${typeOf(schema)}.`;
}

/** The description of each error status has a line for each of its codes. */
function errorsOf(responses: Route['responses']): string {
  const codes = Object.values(responses).flatMap(({ description }) => description?.match(/^`[a-z-]+`(?=:)/gm) ?? []);
  return `[Errors](errors.md): ${codes.join(', ')}.`;
}

/** A table of an object's fields, also those of nested objects. Null: the schema has no fields. */
function fieldsTable(heading: string, schema: Schema): string | null {
  const rows = rowsOf(schema, '');
  return rows.length === 0 ? null : table([heading, 'type', 'meaning'], rows);
}

function rowsOf({ properties = {}, required = [] }: Schema, parent: string): readonly string[][] {
  return Object.entries(properties).flatMap(([name, field]) => [
    [`\`${parent}${name}\``, typeOf(field) + (required.includes(name) ? '' : ', optional'), field.description ?? ''],
    ...rowsOf(field.items ?? field, `${parent}${name}${field.items === undefined ? '' : '[]'}.`),
  ]);
}

function typeOf(schema: Schema): string {
  const name = schema.$ref?.split('/').at(-1);
  if (name !== undefined) return `[${name}](#${name.toLowerCase()})`;
  if (schema.enum !== undefined) return schema.enum.map((value) => `\`${value}\``).join(', ');
  if (schema.type === undefined) return (schema.anyOf ?? schema.oneOf)?.map(typeOf).join(' or ') ?? 'any JSON';
  const kinds = [schema.type].flat();
  return kinds.map((kind) => (kind === 'array' ? `list of ${typeOf(schema.items ?? {})}` : kind)).join(' or ');
}
