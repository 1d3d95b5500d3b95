/**
 * The table of operations. The routes, the OpenAPI document, the types of the methods, the routing between servers, the
 * limits of API keys, the HTTP client and the test queue all derive from it. CONTRIBUTING.md shows how to add a row.
 */
import type { Infer } from '../schemas/schema.ts';
import { optionsCheck } from './check-options.ts';
import { needsOptions, type Operation, takesOptions } from './operation.ts';
import { SCHEDULE_OPERATIONS } from './schedules.ts';
import { SERVER_OPERATIONS } from './servers.ts';
import { TASK_OPERATIONS } from './tasks.ts';
import { TOPIC_OPERATIONS } from './topics.ts';

type Table = typeof TASK_OPERATIONS & typeof TOPIC_OPERATIONS & typeof SCHEDULE_OPERATIONS & typeof SERVER_OPERATIONS;
export type OperationName = keyof Table;

export const OPERATIONS: Readonly<Record<OperationName, Operation>> = {
  ...TASK_OPERATIONS,
  ...TOPIC_OPERATIONS,
  ...SCHEDULE_OPERATIONS,
  ...SERVER_OPERATIONS,
};

/** The names of the operations whose table rows match `Columns`, such as `{ scope: 'custom' }`. */
export type NamesWith<Columns> = { [N in OperationName]: Table[N] extends Columns ? N : never }[OperationName];

const namesWhere = <N extends OperationName>(test: (operation: Operation) => boolean): readonly N[] =>
  (Object.keys(OPERATIONS) as N[]).filter((name) => test(OPERATIONS[name]));

/** The operations whose queue methods are generated from the table. */
export type QueueOperation = Exclude<OperationName, NamesWith<{ route: 'custom' | 'server' }>>;
export const QUEUE_OPERATIONS = namesWhere<QueueOperation>(({ route }) => route !== 'custom' && route !== 'server');

/** The operations that have an HTTP route. */
export type HttpOperation = NamesWith<{ http: string }>;
export const HTTP_OPERATIONS = namesWhere<HttpOperation>(({ http }) => http !== null);

type Params<Row> = Row extends { params: infer P extends readonly unknown[] }
  ? { -readonly [I in keyof P]: string }
  : [];
type Options<Row> = (Row extends { query: infer Q } ? Infer<Q> : unknown) &
  (Row extends { body: infer B } ? Infer<B> : unknown) &
  (Row extends { waits: string } | { bulk: true } ? { readonly signal?: AbortSignal } : unknown);
type OptionsArg<Row> = keyof Options<Row> extends never ? [] : [options: Options<Row>];
type CallerOptionsArg<Row> = Row extends { body: unknown }
  ? Row extends { optionalBody: true }
    ? Partial<OptionsArg<Row>>
    : OptionsArg<Row>
  : Partial<OptionsArg<Row>>;

/** The optional last argument of an operation with the scope `filter`: the topic prefixes that the call may use. */
export type OnlyArg<N extends OperationName> = Table[N] extends { scope: 'filter' } ? [only?: readonly string[]] : [];
/** The arguments that a caller passes to the method of operation `N`. */
export type Args<N extends OperationName> = [...Params<Table[N]>, ...CallerOptionsArg<Table[N]>];
/** The arguments that an implementation gets. Omitted options have become `{}`. */
export type FullArgs<N extends OperationName> = [...Params<Table[N]>, ...OptionsArg<Table[N]>, ...OnlyArg<N>];
// biome-ignore lint/suspicious/noConfusingVoidType: this is the type of a promise without a value
export type Output<N extends OperationName> = Table[N] extends { output: infer O } ? Infer<O> : void;

/** The hidden option by which the router limits a bulk call to some shards. Absent: all shards of the server. */
export const SHARDS = Symbol('shards');
export const shardsOf = (options: object) => (options as { readonly [SHARDS]?: readonly number[] })[SHARDS];

/** An object with one function for each operation in `Names`. A missing function is a compile error. */
export type Implementations<Names extends OperationName> = {
  readonly [N in Names]: (...args: FullArgs<N>) => Promise<Output<N>>;
};

/**
 * A function that runs any operation by its name. Each layer (engine, cluster, scoped queue, HTTP client, test queue)
 * has one.
 */
export type Dispatch<N extends OperationName> = (name: N, args: readonly unknown[]) => Promise<unknown>;

/** Calls the method of an operation by its name. */
export const invoke = <N extends string>(target: Readonly<Record<N, unknown>>, name: N, args: readonly unknown[]) =>
  (target[name] as (...args: readonly unknown[]) => Promise<unknown>)(...args);

/** Makes a base class with one method for each named operation. Each method forwards its call to `dispatch`. */
export function classWith<Methods, N extends OperationName>(
  names: readonly N[],
): new (
  dispatch: Dispatch<N>,
) => Methods {
  const methods = names.map((name) => {
    const operation = OPERATIONS[name];
    const check = takesOptions(operation) ? optionsCheck(name, operation) : null;
    return { name, check, isOptional: !needsOptions(operation), optionsAt: operation.params?.length ?? 0 };
  });
  return class {
    constructor(dispatch: Dispatch<N>) {
      for (const { name, check, isOptional, optionsAt } of methods) {
        const method = async (...args: unknown[]): Promise<unknown> => {
          if (check !== null && isOptional && args[optionsAt] === undefined) args[optionsAt] = {};
          else check?.(args[optionsAt]);
          return dispatch(name, args);
        };
        Object.assign(this, { [name]: method });
      }
    }
  } as never;
}
