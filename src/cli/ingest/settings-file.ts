/** Reads the settings file of `ebbmark ingest`. The pipeline and the formats validate their own options. */
import { readFile } from 'node:fs/promises';
import { parse } from 'yaml';
import { invalid, textOfError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { csv, type Format, json, lines, ndjson, type PipelineOptions } from '../../ingest/index.ts';
import { usage } from '../failure.ts';
import { JsonNumber } from './rows.ts';

const TUNING = [
  'badRecords',
  'commitTimeoutMs',
  'batch',
  'concurrency',
  'prefetch',
  'retryMs',
  'keepMs',
  'keepInputs',
] as const;

export interface IngestSettings {
  readonly name: string;
  readonly from: { readonly topics: readonly string[] } | { readonly sqs: string; readonly idAttribute?: string };
  readonly messages: 'inline' | 'raw-uri' | 's3-notification';
  readonly read: 'payloads' | 's3' | 'files' | 'http';
  /** Null: each message is a record. */
  readonly format: Format<unknown> | null;
  readonly isCsv: boolean;
  readonly filter: (input: { readonly name: string }) => boolean;
  readonly database: string;
  readonly table: string;
  /** The path of a field for each column. Null: each field goes into the column of its name. */
  readonly columns: Readonly<Record<string, string>> | null;
  readonly tuning: Pick<PipelineOptions<never, never, never>, (typeof TUNING)[number]>;
}

type Fields = Readonly<Record<string, unknown>>;

const parseNumber = (text: string): JsonNumber => new JsonNumber(text);
const FORMATS: Readonly<Record<string, (options: object) => Format<unknown>>> = {
  ndjson: (options) => ndjson({ ...options, parseNumber }),
  json: (options) => json({ ...options, parseNumber }),
  csv,
  lines,
};

/** @throws CommandError, QueueError `invalid-input` */
export async function readIngestSettings(path: string): Promise<IngestSettings> {
  let file: unknown;
  try {
    file = parse(await readFile(path, 'utf8'));
  } catch (error) {
    throw usage(`${path} cannot be read: ${textOfError(error)}`);
  }
  const known = ['name', 'from', 'messages', 'read', 'format', 'include', 'exclude', 'into', ...TUNING];
  const all = fieldsOf(file, '', known, 'name: orders');
  const into = fieldsOf(
    all.into,
    '/into',
    ['database', 'table', 'columns'],
    '{ database: "sqlite:shop.db", table: orders }',
  );
  const messages = oneOf(all.messages ?? 'inline', '/messages', ['inline', 'raw-uri', 's3-notification']);
  const read = oneOf(all.read ?? READERS[messages][0], '/read', READERS[messages]);
  const from = sourceOf(all.from);
  // An SQS message is plain text, so it is parsed as JSON by default.
  const format = all.format ?? (messages === 'inline' && 'sqs' in from ? 'json' : null);
  const { type, ...options } = (typeof format === 'object' && format !== null ? format : { type: format }) as Fields;
  const isWhole = format === null && messages === 'inline';
  const [include, exclude] = [patternOf(all.include, '/include'), patternOf(all.exclude, '/exclude')];
  // Refuses `include` and `exclude` for inline messages, which have no address to match. With `include`, every message
  // would be skipped and acknowledged.
  if (messages === 'inline' && (include ?? exclude) !== null) {
    throw invalid('/messages', messages, 'a kind with addresses, which include and exclude need', 's3-notification');
  }
  return {
    name: text(all.name, '/name', 'orders'),
    from,
    messages,
    read,
    format: isWhole ? null : FORMATS[oneOf(type, '/format', Object.keys(FORMATS))]!(options),
    isCsv: type === 'csv',
    filter: ({ name }) => (include?.test(name) ?? true) && !exclude?.test(name),
    database: text(into.database, '/into/database', '"postgres://localhost/shop"'),
    table: text(into.table, '/into/table', 'orders'),
    columns: into.columns === undefined ? null : columnsOf(into.columns),
    tuning: Object.fromEntries(TUNING.filter((name) => name in all).map((name) => [name, all[name]])),
  };
}

/** The readers for each kind of message. The first is the default. */
const READERS = { inline: ['payloads'], 's3-notification': ['s3'], 'raw-uri': ['s3', 'files', 'http'] } as const;

function sourceOf(value: unknown): IngestSettings['from'] {
  const example = '{ topics: ["orders/*"] }';
  const { topics, sqs, idAttribute } = fieldsOf(value, '/from', ['topics', 'sqs', 'idAttribute'], example);
  if ((topics === undefined) === (sqs === undefined)) throw invalid('/from', value, 'either topics or sqs', example);
  if (sqs !== undefined) {
    return {
      sqs: text(sqs, '/from/sqs', 'https://sqs.eu-west-1.amazonaws.com/123456789012/uploads'),
      ...(idAttribute !== undefined && { idAttribute: text(idAttribute, '/from/idAttribute', 'id') }),
    };
  }
  if (idAttribute !== undefined) throw invalid('/from', value, 'topics without idAttribute, which is for sqs', example);
  return { topics: [topics].flat().map((name) => text(name, '/from/topics', '"orders/*"')) };
}

function columnsOf(value: unknown): Readonly<Record<string, string>> {
  const entries = Object.entries(fieldsOf(value, '/into/columns', Object.keys(Object(value)), '{ url: request.url }'));
  if (entries.length === 0) throw invalid('/into/columns', value, 'at least one column', '{ url: request.url }');
  return Object.fromEntries(
    entries.map(([column, path]) => [column, text(path, `/into/columns/${column}`, 'request.url')]),
  );
}

function fieldsOf(value: unknown, path: string, known: readonly string[], example: string): Fields {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw invalid(path, value, 'a mapping', example);
  checkFields(value, path, 'the settings', new Set(known), example);
  return value as Fields;
}

function text(value: unknown, path: string, example: string): string {
  if (typeof value !== 'string' || value === '') throw invalid(path, value, 'a text', example);
  return value;
}

function oneOf<const V extends string>(value: unknown, path: string, values: readonly V[]): V {
  if (!values.includes(value as V)) throw invalid(path, value, `one of ${values.join(', ')}`, values[0]!);
  return value as V;
}

function patternOf(value: unknown, path: string): RegExp | null {
  const example = String.raw`'\.json\.gz$'`;
  try {
    return value === undefined ? null : new RegExp(text(value, path, example));
  } catch {
    throw invalid(path, value, 'a regular expression', example);
  }
}
