/**
 * An operation is one call of the API, such as `cancel`. This file defines the columns of the table of operations
 * (`index.ts`).
 *
 * Each operation has a method with the same name and a uniform signature: its `params` in order, then one object with
 * the fields of `query` and `body`. So `DELETE /v1/topics/mail/tasks/7?reason=spam` is `cancel('mail', '7', { reason:
 * 'spam' })`.
 */
import { ROLES, type Role } from '../../core/api-key.ts';
import type { ErrorCode } from '../../core/errors.ts';
import type { Param } from '../schemas/common.ts';
import { type Fields, type Schema, traitsOf } from '../schemas/schema.ts';

export const ANY_ROLE = ROLES;
export const OBSERVERS = ['observe', 'admin'] as const;

interface Signature {
  /** One line for the OpenAPI document and the method's documentation. */
  readonly summary: string;
  readonly description?: string;
  readonly params?: readonly Param[];
  /** The options in the URL. Each is a text, an integer or a flag. */
  readonly query?: Schema;
  readonly body?: Schema;
  /** Whether a caller may omit the body. */
  readonly optionalBody?: true;
  /**
   * The schema of the result. If absent, the method returns nothing, and the route answers 204. An HTTP result must be
   * an object with a required field. Clients use that field to detect an answer from a proxy.
   */
  readonly output?: Schema;
  /** The error codes specific to this operation, without those that all operations share. */
  readonly errors?: readonly ErrorCode[];
  /**
   * The name of the option that holds a long poll's wait time in milliseconds. The method then also takes a `signal`.
   */
  readonly waits?: string;
}

type Exposure =
  | {
      readonly http: `${'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE'} /v1/${string}`;
      /** The section of the OpenAPI document. */
      readonly tag: 'tasks' | 'leases' | 'topics' | 'schedules' | 'admin' | 'keys';
      /** The roles that allow the call. The caller's API key needs one of them. */
      readonly roles: readonly Role[];
      readonly headers?: Schema;
      /** The status of a success, if it is not 200. */
      readonly status?: 201;
      /** The budget of the server that the request counts against (`http/overload/admission.ts`). */
      readonly budget?: 'enqueue' | 'publish' | 'lease' | 'settle';
    }
  /** An operation without an HTTP route. Only callers in the same process can use it. */
  | { readonly http: null };

type Effect =
  | { readonly writes: false }
  | {
      readonly writes: true;
      /** Whether a server may retry the call after an unknown outcome. It can be a function of the call's arguments. */
      readonly repeatable: boolean | ((...args: never[]) => boolean);
      /**
       * Whether the call may process millions of tasks. If so, it has a long time-out, and the method takes a `signal`.
       * The call stops at its next step when the signal aborts, or when its HTTP client disconnects. A command that
       * walks many topics must visit only the shards in `shardsOf(options)`.
       */
      readonly bulk?: true;
    };

/**
 * `route` says which server answers:
 * - `topic`: the owner of the topic in the first parameter.
 * - `topic-or-prefix`: the owner, for a topic. For a prefix, `cluster/prefix-calls.ts` combines the answers of all
 *   servers.
 * - `meta`: the owner of shard 0, which stores the schedules.
 * - `leases`: the owners of the leases in the call (`cluster/watch-leases-at-owners.ts`).
 * - `all`: every server. An entry of `MERGES` in `engine/bindings.ts` merges their answers.
 * - `custom`: every queue implements the method by hand.
 * - `server`: the HTTP server that gets the request, by an entry in `http/routes/handlers.ts`. Queues have no such
 *   method.
 *
 * `scope` says how an API key with prefixes is confined:
 * - `topic`: outside the prefixes, a write is forbidden. A read runs on a topic that does not exist, and only the
 *   answer's field `topic` gets the caller's name back.
 * - `filter`: the command gets the prefixes as its last argument, and must ignore other topics.
 * - `custom`: code in `http/auth` or the route's handler confines the call.
 * - `refuse`: only keys for all topics can call it.
 */
type Placement =
  | { readonly route: 'topic'; readonly scope: 'topic'; readonly params: readonly [Param, ...Param[]] }
  | {
      readonly route: 'topic-or-prefix';
      readonly scope: 'topic';
      readonly params: readonly [Param, ...Param[]];
      /**
       * Whether a call on a prefix stores settings for it. Each API key has a quota of such settings, because every
       * server holds them in memory (Q10). It can be a function of the call's arguments.
       */
      readonly storesSettings: boolean | ((...args: never[]) => boolean);
    }
  | { readonly route: 'all'; readonly scope: 'filter' | 'custom' | 'refuse' }
  | { readonly route: 'meta' | 'leases' | 'custom' | 'server'; readonly scope: 'custom' | 'refuse' };

export type Operation = Signature & Exposure & Effect & Placement;

/** The fields of the method's options. A `signal` is not among them. */
export const optionFields = ({ query = {}, body = {} }: Operation): Fields => ({
  ...traitsOf(query).fields,
  ...traitsOf(body).fields,
});

export const takesOptions = (operation: Operation): boolean =>
  Object.keys(optionFields(operation)).length > 0 || takesSignal(operation);

/**
 * Gives a call an idempotency key, if its operation has that option and the caller has set none. Code that retries
 * calls must apply it before the first try.
 */
export function withIdempotencyKey(
  operation: Operation,
  args: readonly unknown[],
  newKey: () => string,
): readonly unknown[] {
  if (!operation.writes || !('idempotencyKey' in optionFields(operation))) return args;
  const at = operation.params?.length ?? 0;
  const options = args[at] as { readonly idempotencyKey?: string };
  return args.with(at, { ...options, idempotencyKey: options.idempotencyKey ?? newKey() });
}

export function storesSettings(operation: Operation, args: readonly unknown[]): boolean {
  if (operation.route !== 'topic-or-prefix') return false;
  const { storesSettings: stores } = operation;
  return typeof stores === 'function' ? stores(...(args as never[])) : stores;
}

export const isBulk = (operation: Operation): boolean => operation.writes && operation.bulk === true;

/** Whether a call with these arguments asks to wait. */
export const isLongPoll = ({ waits, params = [] }: Operation, args: readonly unknown[]): boolean =>
  waits !== undefined && Boolean((args[params.length] as Record<string, unknown>)[waits]);

export const takesSignal = (operation: Operation): boolean => operation.waits !== undefined || isBulk(operation);

export const needsOptions = ({ body, optionalBody }: Operation): boolean => body !== undefined && !optionalBody;
