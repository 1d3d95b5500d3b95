import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer as createSocketServer } from 'node:net';
import { constants } from 'node:os';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import closeWithGrace from 'close-with-grace';
import { systemEnvironment } from '../../api/environment.ts';
import type { Keyring } from '../../api/keys.ts';
import { watchForStalls } from '../../api/stall-watch.ts';
import { MAX_PAYLOAD_BYTES } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { portOf } from '../../core/url.ts';
import type { HttpLogger } from '../../http/app.ts';
import { inputShareOf } from '../../http/overload/budgets.ts';
import { limitsFrom } from '../../http/overload/sizing.ts';
import { createServer, createStatusServer, type HttpServer } from '../../http/server.ts';
import { listenDuringStartup } from '../../http/startup-listener.ts';
import { VERSION } from '../../http/version.ts';
import { openLocalQueue } from '../../open.ts';
import { StoreInUseError } from '../../storage/store.ts';
import type { ListenAddress, StoreAddress } from '../config/parsers.ts';
import { isGiven, needsKeys, readServerSettings, storeOptionsOf, unknownSettings } from '../config/read.ts';
import { type Environment, type Flags, SETTINGS } from '../config/server-settings.ts';
import { CommandError, ignoredKeys, noKey, storeFailure } from '../failure.ts';
import { createLogger } from '../logging/logger.ts';
import { advertisedUrl } from './advertise.ts';
import { Certificates } from './certificates.ts';
import { greeting } from './greeting.ts';
import { readServerRecord, writeServerRecord } from './pid-file.ts';

/** The time limit of a shutdown. Running requests may finish; long polls end at once. */
const STOP_MS = 4_500;
/** The part of STOP_MS for running requests. The rest is for closing the store. */
const REQUESTS_MS = 3_000;
/** If Cassandra does not answer within this time, the server listens anyway, and /readyz reports the outage. */
const REACH_MS = 15_000;
/** The time limit for flushing the log at a shutdown. */
const FLUSH_MS = 500;
/** The signals that `closeWithGrace` must not handle, so that they keep their default effect. */
const CRASHES = ['SIGILL', 'SIGTRAP', 'SIGABRT', 'SIGBUS', 'SIGFPE', 'SIGSEGV', 'SIGUSR2'] as const;

/**
 * Starts the server. Resolves once it listens; its socket keeps the process alive. SIGTERM or SIGINT ends the process
 * with 0 within five seconds, and a second signal ends it at once.
 * @throws ConfigError, CommandError
 */
export async function serve(flags: Flags, env: Environment): Promise<void> {
  const settings = readServerSettings(flags, env);
  const { options } = storeOptionsOf(settings, flags);
  const certificates = new Certificates(settings, flags);
  const { log, dropped, flush, greet } = createLogger(settings.logLevel);
  certificates.warn(log);
  for (const name of unknownSettings(env)) log.warn({ name }, 'unknown setting in the environment; is it misspelt?');
  const asksForKeys = needsKeys(settings);
  if (!settings.listen.loopback && !asksForKeys) {
    log.warn(
      { listen: settings.listen.host },
      `ANYONE who reaches this address can read, change and delete every task (--${SETTINGS.allowPublic.flag}); protect it with a firewall or a proxy`,
    );
  }

  const { statusListen } = settings;
  const statusAddress = typeof statusListen === 'string' ? null : statusListen;
  if (statusAddress !== null && !statusAddress.loopback) {
    log.warn(
      { listen: statusAddress.host },
      'ANYONE who reaches the address of the status page can read topic names: it needs no API key and has no TLS',
    );
  }
  for (const { fields, message } of memoryWarnings(settings, isGiven('maxMemoryBytes', flags, env))) {
    log.warn(fields, message);
  }

  const removeSignalHandlers = exitOnSignalsAsInit();
  const { host, port } = settings.listen;
  // Checks the port before opening the store, so that a failed start leaves no new file behind.
  await mustBeFree(host, port).catch((error: unknown) => {
    throw isServerOf(settings.store, port)
      ? storeFailure(new StoreInUseError(), settings.store, 'serve')
      : addressFailure(error, settings.listen, 'listen');
  });
  if (statusAddress !== null) {
    await mustBeFree(statusAddress.host, statusAddress.port).catch((error: unknown) => {
      throw addressFailure(error, statusAddress, 'statusListen');
    });
  }
  const newFile = newFileOf(settings.store);
  if (newFile !== null && asksForKeys) throw noKey(options.store);
  // SQLite opens synchronously, so no listener could answer meanwhile. Port 0 is unknown to probes.
  const endStartup =
    settings.store.kind === 'sqlite' || port === 0
      ? null
      : await listenDuringStartup({ host, port, basePath: settings.basePath, tls: certificates.own });
  let tenants = { isTenantActive: (): boolean => false, checkQueryTime: (): void => {} };
  const msSinceStall = watchForStalls();
  const queue = await openLocalQueue({
    ...options,
    environment: {
      ...systemEnvironment(log),
      hasRemoteWorkers: true,
      msSinceStall,
      isTenantActive: () => tenants.isTenantActive(),
      checkQueryTime: () => tenants.checkQueryTime(),
    },
    migrate: settings.migrate,
    reachMs: REACH_MS,
    scanner: { rowsPerSecond: settings.scannerRowsPerSecond },
    tls: () => certificates.forPeers,
    log,
    ...(settings.maxStoreBytes === null ? {} : { maxStoreBytes: settings.maxStoreBytes }),
    ...(settings.maxPayloadBytes === null ? {} : { maxPayloadBytes: settings.maxPayloadBytes }),
  }).catch((error: unknown) => {
    throw storeFailure(error, settings.store, 'serve');
  });
  if (newFile !== null) log.info({ path: newFile }, 'created a new store');
  const ownName = settings.advertise === null ? [] : [new URL(settings.advertise).hostname];
  const hosts = { anyAddress: settings.allowPublic, allowedHosts: [...settings.allowedHosts, ...ownName] };
  const listeners: Pick<HttpServer, 'stop'>[] = [];
  let server: HttpServer;
  let url: string;
  let statusUrl: string | null = null;
  try {
    if (asksForKeys) await mustHaveKey(queue, options.store, log);
    else if (settings.requireKeys === 'auto' && !settings.allowPublic) await mustHaveNoKey(queue, options.store, log);
    server = await createServer(queue, {
      // Raises the body limit to fit the largest payload, which base64 makes a third larger.
      maxBodyBytes: Math.max(settings.maxBodyBytes, 1.5 * (settings.maxPayloadBytes ?? MAX_PAYLOAD_BYTES.default)),
      budgets: {
        memoryBytes: settings.maxMemoryBytes,
        tasks: settings.maxTasks,
        connections: settings.maxConnections,
      },
      leasedCount: (mostPerKey) => queue.leasedCount(mostPerKey),
      msSinceStall,
      // Accepts any Host header if calls need API keys. The Host check only stops DNS rebinding, which keys stop too.
      anyHost: asksForKeys,
      ...hosts,
      log,
      keys: asksForKeys ? queue.keys : undefined,
      logLinesDropped: dropped,
      statusPage: statusListen === 'main',
      basePath: settings.basePath,
      ...('peers' in queue ? { peers: queue.peers } : {}),
      processMetrics: true,
      ...(certificates.own === null ? {} : { tls: certificates.own }),
    });
    tenants = server;
    listeners.push(server);
    await server.app.ready();
    endStartup?.();
    url = await server.listen(host, port);
    if (statusAddress !== null) {
      const statusServer = createStatusServer(queue, {
        ...hosts,
        log,
        budgets: server.budgets,
        logLinesDropped: dropped,
      });
      listeners.push(statusServer);
      const status = await statusServer.listen(statusAddress.host, statusAddress.port);
      statusUrl = `${status}/status`;
      log.info({ url: statusUrl }, 'status page');
    }
  } catch (error) {
    await Promise.all([queue.stop(), ...listeners.map((one) => one.stop(0))]);
    throw error;
  }
  if (!settings.listen.loopback && asksForKeys && certificates.own === null) {
    log.warn(
      { listen: settings.listen.host },
      `API keys and payloads are sent without encryption; set ${SETTINGS.tlsCert.env}, or put a proxy with TLS in front`,
    );
  }
  const { store } = settings;
  const isFile = store.kind === 'sqlite' && store.path !== ':memory:';
  const forget = isFile ? writeServerRecord(store.path, { pid: process.pid, url }) : () => {};
  // Not awaited: loading a large store takes a while, and /readyz says when it is done.
  queue.reachableAt(settings.advertise ?? advertisedUrl(host, url)).catch((error: unknown) => {
    log.error({ err: error }, 'failed to take a share of the shards; will retry');
  });

  if (certificates.own !== null) process.on('SIGHUP', () => certificates.renew(server, log));
  removeSignalHandlers();
  closeWithGrace(
    {
      delay: STOP_MS,
      skip: [...CRASHES, ...(certificates.own === null ? [] : (['SIGHUP'] as const))],
      logger: { error: (error: unknown) => log.error({ err: error }, 'failed to stop cleanly') },
      onTimeout: (ms) => log.error({ ms }, 'failed to stop in time; exiting'),
      onSecondSignal: (signal) => log.error({ signal }, 'second signal; exiting at once'),
      onSecondError: (err) => log.fatal({ err }, 'second uncaught error; exiting at once'),
    },
    async ({ signal, err }) => {
      if (err) log.fatal({ err }, 'uncaught error; stopping');
      else log.info({ signal }, 'stopping');
      // Stops all parts in parallel, so that other servers take over the shards while requests finish here.
      const closing = listeners.map((one) => one.stop(REQUESTS_MS));
      await Promise.all([...closing, queue.stopAfter(server.untilDelivered())]);
      forget();
      log.info({}, 'stopped');
      await flush(FLUSH_MS);
    },
  );
  const facts = { version: VERSION, url, store: queue.status().store, pid: process.pid };
  const status = statusListen === 'main' ? `${url}/status` : statusUrl;
  if (!greet(greeting({ ...facts, status, needsKeys: asksForKeys }))) log.info(facts, 'listening');
}

/**
 * Lets SIGTERM and SIGINT end a server that is still starting. As PID 1 of a container it would ignore them, because
 * the kernel gives PID 1 no default actions.
 * @returns a function that removes the handlers
 */
function exitOnSignalsAsInit(): () => void {
  const signals = process.pid === 1 ? (['SIGTERM', 'SIGINT'] as const) : [];
  const exit = (signal: NodeJS.Signals): never => process.exit(128 + constants.signals[signal]);
  for (const signal of signals) process.on(signal, exit);
  return () => {
    for (const signal of signals) process.off(signal, exit);
  };
}

/** Returns warnings for memory settings that conflict with the machine or each other. */
function memoryWarnings(
  { maxMemoryBytes, maxBodyBytes }: { readonly maxMemoryBytes: number; readonly maxBodyBytes: number },
  isGiven: boolean,
): readonly { readonly fields: object; readonly message: string }[] {
  const { memoryBytes } = limitsFrom({ memoryBytes: maxMemoryBytes });
  const { env, flag } = SETTINGS.maxMemoryBytes;
  const inputBytes = inputShareOf(memoryBytes);
  return [
    {
      holds: isGiven && memoryBytes < maxMemoryBytes,
      fields: { given: maxMemoryBytes, used: memoryBytes },
      message: `${env} (--${flag}) is more than half of the machine's memory or of the heap of Node.js (--max-old-space-size); the server uses half`,
    },
    {
      holds: inputBytes < maxBodyBytes,
      fields: { maxBodyBytes, inputBytes },
      message: `requests as large as ${SETTINGS.maxBodyBytes.env} will be refused: they do not fit into three quarters of ${env}`,
    },
  ].filter(({ holds }) => holds);
}

/**
 * Fails the start if the store has no valid API key. If the store is unreachable, the server starts, and rejects calls
 * until it can read the keys.
 * @throws CommandError
 */
async function mustHaveKey(queue: WithKeys, store: string, log: HttpLogger): Promise<void> {
  const warning = 'calls need an API key, and keys cannot be read until the store is reached';
  if ((await hasKey(queue, log, warning)) === false) throw noKey(store);
}

/**
 * Refuses to start the server if its store has API keys that the server would ignore. By default, a loopback server
 * requires no keys. A proxy, which the server cannot detect, would then open the queue to everybody.
 * @throws CommandError
 */
async function mustHaveNoKey(queue: WithKeys, store: string, log: HttpLogger): Promise<void> {
  const warning = `calls need no API key, even if the unreachable store has keys. Behind a proxy, set ${SETTINGS.requireKeys.env}=on`;
  if (await hasKey(queue, log, warning)) throw ignoredKeys(store);
}

interface WithKeys {
  readonly keys: Pick<Keyring, 'hasAny'>;
}

/**
 * How long `hasKey` repeats a failed read. On a full disk, a read fails if it shares a commit with a service's changes.
 * It succeeds once that service backs off.
 */
const KEY_CHECK = { forMs: 2_000, pauseMs: 50 };

/** Whether the store has a valid API key. If the store is unreachable, it logs the warning and returns null. */
async function hasKey({ keys }: WithKeys, log: HttpLogger, warning: string): Promise<boolean | null> {
  for (const deadline = performance.now() + KEY_CHECK.forMs; ; await sleep(KEY_CHECK.pauseMs)) {
    try {
      return await keys.hasAny();
    } catch (error) {
      if (!(error instanceof QueueError) || error.code !== 'store-unavailable') throw error;
      if (performance.now() < deadline) continue;
      log.warn({ err: error }, warning);
      return null;
    }
  }
}

/** Checks that an address is free, by listening on it briefly. @throws the system's error */
async function mustBeFree(host: string, port: number): Promise<void> {
  if (port === 0) return;
  const probe = createSocketServer().listen(port, host);
  await once(probe, 'listening');
  probe.close();
  await once(probe, 'close');
}

/** Explains why the server cannot listen on an address, and names the flag to change. */
function addressFailure(error: unknown, { host, port }: ListenAddress, setting: 'listen' | 'statusListen'): unknown {
  const { flag } = SETTINGS[setting];
  const at = `${host.includes(':') ? `[${host}]` : host}:${port}`;
  const other = (free: number): string => `ebbmark serve --${flag} ${at.slice(0, -String(port).length)}${free}`;
  switch ((error as NodeJS.ErrnoException).code) {
    case 'EADDRINUSE':
      return new CommandError(
        `${at} is in use by another program.\nUse another port:      ${other(port < 65_535 ? port + 1 : port - 1)}`,
      );
    case 'EACCES':
      return new CommandError(
        `This user may not listen on ${at}; ports below 1024 often need root.\nUse another port:      ${other(8080)}`,
      );
    case 'EADDRNOTAVAIL':
      return new CommandError(
        `This machine does not have the address ${host}.\nUse one that it has:   ebbmark serve --${flag} 127.0.0.1:${port}`,
      );
    default:
      return error;
  }
}

/** Whether the server on this port is the one that has the store open. */
function isServerOf(store: StoreAddress, port: number): boolean {
  const record = store.kind === 'sqlite' ? readServerRecord(store.path) : null;
  return record !== null && portOf(new URL(record.url)) === port;
}

/** The absolute path of the SQLite file that this start will create, or else null. */
const newFileOf = (store: StoreAddress): string | null =>
  store.kind === 'sqlite' && store.path !== ':memory:' && !existsSync(store.path) ? resolve(store.path) : null;
