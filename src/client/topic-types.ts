/**
 * The types of payloads and results, by topic. They exist only in the compiler; `topic-schemas.ts` checks at run time.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import type { TaskInfo, TaskPage } from '../api/queue.ts';

/** The types of one topic. Both are JSON values or bytes. */
export interface TopicType {
  readonly payload: unknown;
  readonly result?: unknown;
}

/**
 * The topics of a client, each with its types or with the schema of its payload. A name that ends with `*` stands for
 * all topics that begin with the rest.
 *
 *     new Client<{ 'mail/welcome': { payload: Mail; result: Receipt }; 'crawl/*': { payload: Page } }>();
 */
export type Topics<T> = { readonly [K in keyof T]: TopicType | StandardSchemaV1 };

// biome-ignore lint/suspicious/noExplicitAny: as with JSON.parse, code that declares no types must compile without casts
export type Untyped = any;

/** The topics of a client without types: any payload and any result for any topic. Any typed client fits this. */
export type AnyTopics = Untyped;

/** `T` itself, or one untyped topic `*` if `T` is `any` (`AnyTopics`). `0 extends 1 & T` is true only for `any`. */
type Defined<T> = 0 extends 1 & T ? { readonly '*': { readonly payload: Untyped; readonly result: Untyped } } : T;
export type KeyOf<T> = keyof Defined<T>;

/** The topic names that a key matches: the key itself, or for `mail/*` any name that begins with `mail/`. */
export type NameOf<K> = K extends `${infer Prefix}*` ? `${Prefix}${string}` : K & string;

/** All topics that are defined. */
export type TopicName<T> = NameOf<KeyOf<T>>;

/** The prefixes of a name that end with a separator: `a/*` and `a/b:*` for `a/b:c`. */
type PrefixesOf<Name, Separator = '/' | ':' | '.' | '-' | '_', Before extends string = ''> = Separator extends string
  ? Name extends `${infer Part}${Separator}${infer Rest}`
    ? `${Before}${Part}${Separator}*` | PrefixesOf<Rest, Separator, `${Before}${Part}${Separator}`>
    : never
  : never;

/** What a subscriber can ask for: a defined topic, or a prefix of defined topics. */
export type TopicSelector<T> = TopicName<T> | PrefixesOf<KeyOf<T>> | '*';

/** The members of `Key` that are prefixes of the topic `N`. For example, `mail/*` covers `mail/welcome`. */
type Covering<Key, N> = Key extends `${infer Prefix}*` ? (N extends `${Prefix}${string}` ? Key : never) : never;
/** The longest prefixes among `Keys`: those that no other prefix in `Keys` extends. */
type Longest<Keys, Key = Keys> = Key extends `${infer Prefix}*`
  ? [Extract<Exclude<Keys, Key>, `${Prefix}${string}`>] extends [never]
    ? Key
    : never
  : never;

/** The definition that applies to a topic: its own, or that of its longest prefix. */
type Definition<T, N, D = Defined<T>> = N extends keyof D ? D[N] : D[Longest<Covering<keyof D, N>> & keyof D];

type Input<D> = D extends StandardSchemaV1
  ? StandardSchemaV1.InferInput<D>
  : D extends TopicType
    ? D['payload']
    : never;
type Output<D> = D extends StandardSchemaV1 ? StandardSchemaV1.InferOutput<D> : Input<D>;
/** The result type of the topic definition `D`. An optional result includes null, which the queue stores for none. */
type Result<D> = D extends { readonly result: infer R }
  ? R
  : 'result' extends keyof D
    ? Exclude<D['result'], undefined> | null
    : Untyped;

/** The payload that a publisher gives for a topic. For a union of topics, it must fit each of them. */
export type PayloadOf<T, N> = PayloadOfEach<T, KeyOf<T> extends '*' ? '*' : N>;
type PayloadOfEach<T, N> = (N extends unknown ? (payload: Input<Definition<T, N>>) => void : never) extends (
  payload: infer P,
) => void
  ? P
  : never;
/** The payload that a handler gets. With a schema, it is the parsed one. */
export type ParsedPayloadOf<T, N> = Output<Definition<T, N>>;
/** The result of a topic's tasks. */
export type ResultOf<T, N> = Result<Definition<T, N>>;

/**
 * The union of the topic names that a subscriber can receive. `T` maps topic names to their definitions, and `N` is the
 * subscribed name or prefix.
 * - If `N` is a prefix such as `mail/*`, the union includes each key of `T` that begins with `mail/`.
 * - If a key of `T` matches `N`, the union includes `N` itself.
 */
export type Selected<T, N> =
  | (N extends `${infer Prefix}*` ? Extract<KeyOf<T>, `${Prefix}${string}`> : never)
  | (N extends TopicName<T> ? N : never);

/** A task as the queue has it, with the types of its topic. */
export type TaskInfoOf<T, N> = Omit<TaskInfo, 'payload' | 'result'> & {
  readonly payload: Input<Definition<T, N>>;
  readonly result: ResultOf<T, N> | null;
};

/** A page of tasks. They have the types of the topic `N`, if it is defined. */
export type TaskPageOf<T, N> = Omit<TaskPage, 'tasks'> & {
  readonly tasks: readonly (N extends TopicName<T> ? TaskInfoOf<T, N> : TaskInfo)[];
};
