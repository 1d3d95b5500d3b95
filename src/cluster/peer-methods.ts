/**
 * A peer method is a method of the engine that one server can call on another. The list of these methods derives from
 * the table of operations. The caller's types and the receiver's check both use this list, so a server cannot send a
 * method that its peer refuses.
 */
import type { KeyStore } from '../api/keys.ts';
import { OPERATIONS, QUEUE_OPERATIONS, type QueueOperation } from '../api/operations/index.ts';
import { type Operation, takesSignal } from '../api/operations/operation.ts';
import type { EngineQueue } from '../engine/engine-queue.ts';

/** The properties of an operation (see `OPERATIONS`) that routing needs. */
interface Traits {
  readonly writes?: boolean;
  readonly waits?: string;
  readonly repeatable?: boolean | ((...args: never[]) => boolean);
  readonly bulk?: true;
  /** The index of the argument whose options can hold a `signal`. Absent: the method takes none. */
  readonly signalAt?: number;
}

export const KEY_STORE_METHODS: Readonly<Record<keyof KeyStore, Traits>> = {
  readKeysVersion: {},
  readKeys: {},
  changeKeys: { writes: true },
};

const OTHER_METHODS = {
  enqueue: OPERATIONS.enqueue,
  enqueueMany: OPERATIONS.enqueueMany,
  settle: OPERATIONS.settle,
  ready: { waits: 'waitMs', signalAt: 0 },
  prefix: {},
  applyPrefix: { writes: true },
  freeMessageIds: { writes: true },
  rescue: { writes: true, bulk: true as const },
  ...KEY_STORE_METHODS,
};

export type Method = QueueOperation | keyof typeof OTHER_METHODS;
export type ArgsOf<M extends Method> = Parameters<(EngineQueue & KeyStore)[M]>;
export type AnswerOf<M extends Method> = Awaited<ReturnType<(EngineQueue & KeyStore)[M]>>;

const withSignalAt = (operation: Operation): Traits =>
  takesSignal(operation) ? { ...operation, signalAt: operation.params?.length ?? 0 } : operation;

const FROM_TABLE = Object.fromEntries(QUEUE_OPERATIONS.map((name) => [name, withSignalAt(OPERATIONS[name])]));
export const PEER_METHODS: Readonly<Record<Method, Traits>> = {
  ...(FROM_TABLE as Record<QueueOperation, Traits>),
  ...OTHER_METHODS,
};

export const isPeerMethod = (name: string): name is Method => Object.hasOwn(PEER_METHODS, name);

export const isWrite = (name: string): boolean => isPeerMethod(name) && PEER_METHODS[name].writes === true;

/** Whether an RPC is an operation that only reads. Its answer can be dropped without harm. */
export const isQuery = (name: string): boolean => isPeerMethod(name) && PEER_METHODS[name].writes === false;

/**
 * Returns the engine method that an RPC runs. That is the RPC's own name, except for the wrapper RPC `share`
 * (`Router.share`), which names the method in its first argument.
 */
export const targetOf = (method: string, args: readonly unknown[]): string =>
  method === 'share' ? String(args[0]) : method;

/**
 * Replaces the `signal` in a call's options, or removes it if no new signal is given. A signal cannot be sent to a
 * peer. So the calling server removes it, and closes the connection to abort. The peer inserts a signal that aborts
 * when the connection closes.
 * @returns the new arguments, and the replaced signal
 */
export function swapSignal(
  method: Method,
  args: readonly unknown[],
  signal?: AbortSignal,
): readonly [args: readonly unknown[], replaced: AbortSignal | undefined] {
  const { signalAt } = PEER_METHODS[method];
  if (signalAt === undefined) return [args, undefined];
  const { signal: replaced, ...options } = args[signalAt] as { readonly signal?: AbortSignal };
  return [args.with(signalAt, signal ? { ...options, signal } : options), replaced];
}

/** Whether a call is safe to retry although the peer may already have executed it. */
export function isRepeatable(method: Method, args: readonly unknown[]): boolean {
  const { repeatable = true } = PEER_METHODS[method];
  return typeof repeatable === 'boolean' ? repeatable : repeatable(...(args as never[]));
}

/** The arguments for the retry of a call. A long poll's wait is shortened by the time already spent. */
export function afterWaiting<M extends Method>(method: M, args: ArgsOf<M>, waitedMs: number): ArgsOf<M> {
  const { waits = '', signalAt = 0 } = PEER_METHODS[method];
  const options = args[signalAt] as Readonly<Record<string, unknown>> | undefined;
  const waitMs = options?.[waits];
  if (typeof waitMs !== 'number' || waitMs <= 0) return args;
  return (args as readonly unknown[]).with(signalAt, {
    ...options,
    [waits]: Math.max(0, Math.ceil(waitMs - waitedMs)),
  }) as never;
}
