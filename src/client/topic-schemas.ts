import type { StandardSchemaV1 } from '@standard-schema/spec';
import { type InputIssue, invalid, QueueError } from '../core/errors.ts';
import { checkSelector } from '../core/names.ts';

/** Schemas of payloads, by topic. A name that ends with `*` stands for all topics that begin with the rest. */
export type TopicSchemas = Readonly<Record<string, StandardSchemaV1>>;

/**
 * Defines the payloads of topics, for TypeScript and at run time:
 *
 *     const topics = defineTopics({ 'mail/*': z.object({ to: z.email() }) });
 *     const client = new Client('http://127.0.0.1:8080', { topics });
 *
 * `publish` validates a payload, and sends it unchanged. The worker gets the schema's parsed output, including
 * defaults.
 *
 * @param schemas by topic. Zod, Valibot, ArkType and all other libraries with Standard Schema
 *   (https://standardschema.dev) work.
 * @throws QueueError `topic-invalid`; `invalid-input` if a value is not a schema
 */
export function defineTopics<const T extends TopicSchemas>(schemas: T): T {
  for (const [name, schema] of Object.entries<unknown>(schemas)) {
    checkSelector(name, `/${name}`);
    const validate = (schema as Partial<StandardSchemaV1> | null)?.['~standard']?.validate;
    if (typeof validate !== 'function') {
      throw invalid(`/${name}`, schema, 'a Standard Schema', 'z.object({ to: z.string() }) of Zod');
    }
  }
  return schemas;
}

/** Finds the schema of a topic, and validates payloads with it. */
export class SchemaRegistry {
  readonly #exact = new Map<string, StandardSchemaV1>();
  /** The schemas of prefixes, the longest prefix first. */
  readonly #prefixes: (readonly [string, StandardSchemaV1])[] = [];
  /** For each topic with running validations, a promise that resolves when all have finished. */
  readonly #validations = new Map<string, Promise<void>>();
  /** True if the client has no schemas, and so accepts any topic and payload. */
  readonly isOpen: boolean;

  constructor(schemas: TopicSchemas | null) {
    this.isOpen = schemas === null;
    for (const [name, schema] of Object.entries(schemas === null ? {} : defineTopics(schemas))) {
      if (name.endsWith('*')) this.#prefixes.push([name.slice(0, -1), schema]);
      else this.#exact.set(name, schema);
    }
    this.#prefixes.sort(([a], [b]) => b.length - a.length);
  }

  /**
   * Checks that a topic is defined. It can end with `*`.
   * @throws QueueError `topic-invalid`, `invalid-input`
   */
  check(topic: string): void {
    checkSelector(topic);
    if (!this.isOpen && this.#schemaOf(topic) === null) throw this.#undefinedTopic(topic);
  }

  /**
   * Returns the topics to lease from. If a prefix such as `mail/*` has no schema, returns the defined topics below it,
   * such as `mail/welcome`. So the worker leases no task that it has no schema for.
   */
  select(selector: string): readonly string[] {
    const { text, prefix } = checkSelector(selector);
    if (this.isOpen || !prefix || this.#schemaOf(selector) !== null) return [selector];
    const below = this.#names.filter((name) => name.startsWith(text));
    return below.length > 0 ? below : [selector];
  }

  /**
   * Parses a payload with the schema of its topic.
   * @throws QueueError `invalid-input` with all `issues`, if the payload does not fit
   */
  async parse(topic: string, payload: unknown): Promise<unknown> {
    if (this.isOpen) return payload;
    const schema = this.#schemaOf(topic);
    if (schema === null) throw this.#undefinedTopic(topic);
    const result = await schema['~standard'].validate(payload);
    if (result.issues === undefined) return result.value;
    const issues = result.issues.map(
      ({ message, path = [] }): InputIssue => ({
        path: ['/payload', ...path.map((part) => String(typeof part === 'object' ? part.key : part))].join('/'),
        message,
      }),
    );
    const said = issues.map(({ path, message }) => `${path}: ${message}`).join('; ');
    throw new QueueError('invalid-input', `The payload does not fit ${topic}: ${said}`, issues);
  }

  /** Validates a payload, and waits for the topic's earlier validations, so that a schema cannot reorder publishes. */
  async validateInOrder(topic: string, payload: unknown): Promise<void> {
    const own = this.parse(topic, payload);
    const all = Promise.allSettled([this.#validations.get(topic), own]).then(() => {});
    this.#validations.set(topic, all);
    await all;
    if (this.#validations.get(topic) === all) this.#validations.delete(topic);
    await own;
  }

  #schemaOf(topic: string): StandardSchemaV1 | null {
    const own = this.#exact.get(topic);
    return own ?? this.#prefixes.find(([prefix]) => topic.startsWith(prefix))?.[1] ?? null;
  }

  get #names(): readonly string[] {
    return [...this.#exact.keys(), ...this.#prefixes.map(([prefix]) => `${prefix}*`)];
  }

  #undefinedTopic(topic: string): QueueError {
    return invalid(
      '/topic',
      topic,
      'a topic that this client defines',
      this.#names.join(', ') || 'add it to the option `topics`',
    );
  }
}
