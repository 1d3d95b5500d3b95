import type { FastifyInstance } from 'fastify';
import type { ErrorCode } from '../core/errors.ts';
import type { RunningWork } from '../core/running-work.ts';
import type { Presence } from './delivery/presence.ts';
import type { Metrics } from './observability/metrics.ts';
import type { ReadinessCheck } from './observability/readiness.ts';
import type { Admission, Budget } from './overload/admission.ts';
import type { Budgets } from './overload/budgets.ts';
import type { Connections } from './overload/connections.ts';
import type { KeyScheduler } from './overload/key-scheduler.ts';
import type { LongPolls } from './overload/long-poll-registry.ts';
import type { SlowReaders } from './overload/slow-readers.ts';

export type App = FastifyInstance;

/** The logger of the server. A pino logger satisfies this interface. */
export interface HttpLogger {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
  readonly level?: string;
}

/** The parts of the server that routes and hooks share. */
export interface RouteContext {
  readonly waits: LongPolls;
  readonly budgets: Budgets;
  readonly answers: SlowReaders;
  /** The running lease calls, their answers that are not yet sent, and the releases of undelivered tasks. */
  readonly deliveries: RunningWork;
  readonly log: HttpLogger | null;
  /** Whether the server is shutting down, and refuses new work. */
  readonly isStopping: () => boolean;
  readonly metrics: Metrics;
  readonly connections: Connections;
  readonly presence: Presence;
  readonly readiness: ReadinessCheck;
  /** Shares the server's time among calls and their API keys. */
  readonly keyScheduler: KeyScheduler;
}

/** What the OpenAPI document says about a route, in addition to its schemas. */
export interface RouteDocs {
  /** The error codes specific to this route. The document adds the codes that all routes share. */
  readonly codes?: readonly ErrorCode[];
  /** Whether the body is optional. */
  readonly optionalBody?: boolean;
}

declare module 'fastify' {
  interface FastifyContextConfig {
    docs?: RouteDocs;
    budget?: Budget;
  }
  interface FastifyRequest {
    admission: Admission;
  }
}
