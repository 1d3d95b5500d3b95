import type { IncomingMessage } from 'node:http';
import type { Server as SecureServer } from 'node:https';
import Fastify, { type FastifyError, type FastifyInstance, type FastifyReply, type FastifyRequest } from 'fastify';
import { type GracefulClose, gracefulClose } from '../api/graceful-close.ts';
import type { Keyring } from '../api/keys.ts';
import { silentLogger, throttledWarnings } from '../api/logger.ts';
import type { Queue } from '../api/queue.ts';
import { definedFields } from '../core/fields.ts';
import { REFUSALS } from '../core/refusals.ts';
import { RunningWork } from '../core/running-work.ts';
import type { PeerAnswers } from '../core/wire.ts';
import type { App, HttpLogger, RouteContext } from './app.ts';
import { controlAccess } from './auth/access.ts';
import { guardRequests, type HostRules } from './auth/request-guard.ts';
import { Revocations } from './auth/revocations.ts';
import { contextOf, Handshakes, httpsOptions, type ServerTls } from './auth/tls-handshakes.ts';
import { addSchemas } from './compiled-schemas.ts';
import { Presence } from './delivery/presence.ts';
import { answerError, answersClientErrors, handleErrors } from './errors/error-responses.ts';
import { metricsOf } from './observability/metrics.ts';
import { logOperators } from './observability/operator-log.ts';
import { ReadinessCheck } from './observability/readiness.ts';
import { logRequests, measureRequests } from './observability/request-log.ts';
import { readStatus, StatusCache } from './observability/status-page.ts';
import { traceRequests } from './observability/tracing.ts';
import { describeApi } from './openapi.ts';
import { refuseInTurn } from './overload/admission.ts';
import { Budgets } from './overload/budgets.ts';
import { Connections } from './overload/connections.ts';
import { Accounts } from './overload/key-accounts.ts';
import { KeyScheduler } from './overload/key-scheduler.ts';
import { LongPolls } from './overload/long-poll-registry.ts';
import { limitPipelining } from './overload/pipelining.ts';
import { currentPayer } from './overload/query-meter.ts';
import { admitRequests, skipClosedConnections } from './overload/request-hooks.ts';
import { type BudgetLimits, limitsFrom } from './overload/sizing.ts';
import { SlowReaders } from './overload/slow-readers.ts';
import { readsJson } from './parsing/body.ts';
import { BoundedRequest } from './parsing/bounded-request.ts';
import { parseQuery } from './parsing/query.ts';
import { MAX_PARAM_LENGTH, routableUrl } from './parsing/request-url.ts';
import { validatorCompiler } from './parsing/validation.ts';
import { backupRoute } from './routes/backup.ts';
import { clusterRoute } from './routes/cluster.ts';
import { dashboardRoutes } from './routes/dashboard.ts';
import { handlersOf } from './routes/handlers.ts';
import { operationRoutes } from './routes/operation-routes.ts';
import { serviceRoutes } from './routes/probes.ts';
import { statusRoute } from './routes/status.ts';

export interface ServerOptions extends HostRules {
  /** The largest request body, in bytes after decompression. Default: 8 MiB. */
  readonly maxBodyBytes?: number;
  /** The limits on concurrent work: memory, tasks and connections. The defaults are in `overload/sizing.ts`. */
  readonly budgets?: Partial<BudgetLimits>;
  /** Counts the leased tasks, at most `mostPerKey` for each API key. Each enqueue and lease calls it. */
  readonly leasedCount?: (mostPerKey: number) => number;
  readonly timeouts?: Timeouts;
  /** See `Environment.msSinceStall`. Default: the process never stalls. */
  readonly msSinceStall?: () => number;
  /** The server logs failures, but never payloads. At the level `debug`, it also logs each request. */
  readonly log?: HttpLogger;
  /** The API keys of the store. Without them, the server requires no keys, and allows every call. */
  readonly keys?: Keyring | undefined;
  /** Handles calls from the other servers of the cluster. */
  readonly peers?: PeerAnswers;
  /** Tells how many log lines were dropped. */
  readonly logLinesDropped?: () => number;
  /** Whether to serve the status page. Default: true. */
  readonly statusPage?: boolean;
  /** A path prefix such as `/ebbmark` that a proxy leaves in its requests. The server strips it. */
  readonly basePath?: string;
  /** Whether /metrics includes process metrics. Only one server in a process can enable this. */
  readonly processMetrics?: boolean;
  /** Serves HTTPS only (TLS 1.2 or newer). Default: plain HTTP. */
  readonly tls?: ServerTls;
  /** Time limit for the TLS handshake of a connection, in milliseconds. Default: 10,000. */
  readonly handshakeMs?: number;
}

/** The time limits of requests, in milliseconds. */
export interface Timeouts {
  /** Time limit for the headers of a request. Default: 20 s. */
  readonly headersMs?: number;
  /** Time limit for a whole request, without its answer. Default: 60 s. */
  readonly requestMs?: number;
  /** Time limit for the client to receive an answer: `answerMs`, plus `answerMs` for each MiB. Default: 30 s. */
  readonly answerMs?: number;
}

export interface HttpServer {
  /** The Fastify server. Add your own routes before calling `listen`. */
  readonly app: App;
  /** The usage of the server's budgets, and its refusals. */
  readonly budgets: Budgets;
  /** This function and `checkQueryTime` are for the queue: pass both in its `Environment`, which documents them. */
  readonly isTenantActive: () => boolean;
  readonly checkQueryTime: () => void;
  /** Starts listening, and returns the server's URL. If `port` is 0, the system chooses a free port. */
  listen(host: string, port: number): Promise<string>;
  /**
   * Changes the certificates for new connections. Open connections stay. This cannot change whether clients must
   * present a certificate.
   * @throws Node's error if a certificate or key is invalid; the old ones then stay in use
   */
  renewTls(tls: ServerTls): void;
  /**
   * Stops the server: refuses new calls, ends long polls, waits for running calls, and closes all connections. It does
   * not stop the queue. Calling it again returns the same promise.
   * @param graceMs how long to wait for running calls, in milliseconds. Default: 3,000
   */
  stop(graceMs?: number): Promise<void>;
  /** Resolves when the server has sent or released all tasks that it has leased. Call it after `stop`. */
  untilDelivered(): Promise<void>;
}

export const DEFAULT_MAX_BODY_BYTES = 8 * 1024 * 1024;

const HEADERS_TIMEOUT_MS = 20_000;
const REQUEST_TIMEOUT_MS = 60_000;
/** How often Node checks whether requests have exceeded their time limits. */
const TIMEOUT_CHECK_MS = 1_000;
const MAX_HEADER_BYTES = 16 * 1024;
/** Limits of the server that serves only the status page. */
const STATUS_TIMEOUT_MS = 2_000;
const STATUS_CONNECTIONS = 64;

/** Makes a server for a queue. Call `listen` to start it. */
export async function createServer(queue: Queue, options: ServerOptions = {}): Promise<HttpServer> {
  const log = options.log ?? null;
  const keys = options.keys ?? null;
  const waits = new LongPolls(options.msSinceStall);
  const warn = throttledWarnings(log ?? silentLogger, () => performance.now());
  const budgets = new Budgets(
    limitsFrom(options.budgets ?? {}),
    options.leasedCount ?? (() => queue.status().leased),
    (reason) => warn({}, REFUSALS[reason]),
    new Accounts(keys !== null),
  );
  const answers = new SlowReaders(budgets, options.timeouts?.answerMs);
  const maxBodyBytes = options.maxBodyBytes ?? DEFAULT_MAX_BODY_BYTES;
  const headersTimeout = options.timeouts?.headersMs ?? HEADERS_TIMEOUT_MS;
  const requestTimeout = Math.max(headersTimeout, options.timeouts?.requestMs ?? REQUEST_TIMEOUT_MS);
  let stopping: Promise<void> | null = null;

  const tls = options.tls ?? null;
  const basePath = options.basePath ?? '';
  const common = {
    ...appOptions(log, budgets, maxBodyBytes, headersTimeout, requestTimeout, basePath),
    frameworkErrors: (error: FastifyError, request: FastifyRequest, reply: FastifyReply): void =>
      refuseInTurn(context, reply.raw, () => answerError(error, request, reply, log)),
  };
  const secure: FastifyInstance<SecureServer> | null =
    tls === null ? null : Fastify({ ...common, https: { ...common.http, ...httpsOptions(tls, options.handshakeMs) } });
  const app: App = secure ?? Fastify(common);
  const handshakes = secure === null ? null : new Handshakes(secure.server, log, options.handshakeMs);
  const close = gracefulClose(
    app.server,
    () => app.close(),
    () => handshakes?.close(),
  );
  const context: RouteContext = {
    waits,
    budgets,
    answers,
    deliveries: new RunningWork(),
    log,
    isStopping: () => stopping !== null,
    connections: new Connections(app.server, budgets),
    presence: new Presence(waits, log, options.peers?.present ?? []),
    readiness: new ReadinessCheck(queue, log),
    keyScheduler: new KeyScheduler(keys !== null, () => budgets.countRefusal('key-time')),
    metrics: metricsOf(queue, { ...options, budgets }),
  };

  limitPipelining(app.server, budgets, waits, (response, refuse) => refuseInTurn(context, response, refuse));
  skipClosedConnections(app);
  measureRequests(app, context);
  traceRequests(app);
  addSchemas(app);
  handleErrors(app, log);
  readsJson(app);
  // Handles `Expect: 100-continue` as a normal request. Otherwise Node would ask the client for the body before the
  // server has checked its budgets.
  app.server.on('checkContinue', (request, response) => app.server.emit('request', request, response));
  guardRequests(app, context, options);
  controlAccess(app, context, queue, keys, options.peers);
  admitRequests(app, context, maxBodyBytes);
  if (log?.level === 'debug' || log?.level === 'trace') logRequests(app, log);
  if (log !== null) logOperators(app, log);
  await describeApi(app, keys !== null, basePath);
  operationRoutes(app, context, handlersOf(app, context, queue, keys));
  backupRoute(app, context, queue);
  serviceRoutes(app, context);
  dashboardRoutes(app, basePath);
  if (options.statusPage ?? true) statusRoute(app, waits, statusCache(queue, budgets, options.logLinesDropped));
  if (options.peers !== undefined) clusterRoute(app, context, options.peers);
  const revocations = keys === null ? null : new Revocations(context, queue, keys);

  return {
    app,
    budgets,
    isTenantActive: () => context.keyScheduler.isTenantActive,
    checkQueryTime: () => currentPayer()?.checkTime(),
    listen: (host, port) => app.listen({ host, port }),
    renewTls: (renewed) => secure?.server.setSecureContext(contextOf(renewed)),
    stop: (graceMs = 3000) => {
      revocations?.stop();
      stopping ??= stopServer(context, close, graceMs);
      return stopping;
    },
    untilDelivered: () => context.deliveries.untilIdle(),
  };
}

export interface StatusServerOptions extends HostRules, Pick<ServerOptions, 'log' | 'logLinesDropped'> {
  /** The budgets of the main server, which the page shows. */
  readonly budgets?: Budgets;
}

/** Makes a server that serves only the status page, at an address of its own. */
export function createStatusServer(
  queue: Queue,
  options: StatusServerOptions,
): Pick<HttpServer, 'app' | 'listen' | 'stop'> {
  const log = options.log ?? null;
  const { budgets = null, logLinesDropped } = options;
  const app: App = Fastify(appOptions(log, budgets, 1, STATUS_TIMEOUT_MS, STATUS_TIMEOUT_MS));
  app.server.maxConnections = STATUS_CONNECTIONS;
  app.setValidatorCompiler(validatorCompiler([]));
  handleErrors(app, log);
  guardRequests(app, null, options);
  const waits = new LongPolls();
  limitPipelining(app.server, budgets, waits);
  statusRoute(app, waits, statusCache(queue, budgets, logLinesDropped));
  const close = gracefulClose(app.server, () => app.close());
  let stopping: Promise<void> | null = null;
  return {
    app,
    listen: (host, port) => app.listen({ host, port }),
    stop: (graceMs = 0) => {
      stopping ??= close(graceMs);
      return stopping;
    },
  };
}

const appOptions = (
  log: HttpLogger | null,
  budgets: Budgets | null,
  bodyLimit: number,
  headersTimeout: number,
  requestTimeout: number,
  basePath = '',
) => ({
  rewriteUrl: ({ url }: { readonly url?: string | undefined }) => routableUrl(url, basePath),
  bodyLimit,
  // Disables Fastify's own 503 during a shutdown, because `guardRequests` answers with a problem document instead.
  return503OnClosing: false,
  requestTimeout,
  http: {
    IncomingMessage: BoundedRequest as typeof IncomingMessage,
    requireHostHeader: false,
    headersTimeout,
    requestTimeout,
    connectionsCheckingInterval: Math.min(TIMEOUT_CHECK_MS, headersTimeout),
    maxHeaderSize: MAX_HEADER_BYTES,
  },
  routerOptions: { maxParamLength: MAX_PARAM_LENGTH, querystringParser: parseQuery },
  clientErrorHandler: answersClientErrors(budgets),
  frameworkErrors: (error: FastifyError, request: FastifyRequest, reply: FastifyReply) =>
    answerError(error, request, reply, log),
});

const statusCache = (queue: Queue, budgets: Budgets | null, logLinesDropped: (() => number) | undefined): StatusCache =>
  new StatusCache(() =>
    readStatus(queue, definedFields({ budgets: budgets?.usage(), logLinesDropped: logLinesDropped?.() })),
  );

async function stopServer(
  { waits, answers, presence, readiness }: RouteContext,
  close: GracefulClose,
  graceMs: number,
): Promise<void> {
  readiness.stop();
  presence.stop();
  waits.stop();
  await close(graceMs).finally(() => answers.stop());
}
