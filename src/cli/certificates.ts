import { X509Certificate } from 'node:crypto';
import type { Logger } from 'pino';
import type { TlsCredentials } from '../core/tls.ts';
import type { ServerTls } from '../http/auth/tls.ts';
import type { HttpServer } from '../http/server.ts';
import { ConfigError, type Flags, type SERVER_SETTINGS, SETTINGS, type Values } from './config.ts';
import { readCallerTls, readServerTls, type TlsWarning } from './tls-files.ts';

type Settings = Values<(typeof SERVER_SETTINGS)[number]>;

interface Files {
  readonly own: ServerTls | null;
  readonly toShow: TlsCredentials;
  readonly warnings: readonly TlsWarning[];
}

/** The use that a client certificate must have, if it lists its uses (RFC 5280, 4.2.1.12). */
const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2';

/** The certificates of a server, as the last valid state of their files. */
export class Certificates {
  readonly #settings: Settings;
  readonly #flags: Flags;
  #files: Files;

  /** @throws ConfigError that names each value, the rule and an example */
  constructor(settings: Settings, flags: Flags) {
    this.#settings = settings;
    this.#flags = flags;
    this.#files = this.#read();
  }

  /** For clients. Null: the server speaks plain HTTP. */
  get own(): ServerTls | null {
    return this.#files.own;
  }

  /** For other servers. The same object until the files are read again. */
  get toShow(): TlsCredentials {
    return this.#files.toShow;
  }

  /** Logs warnings about the files, and about settings that do not go with them. */
  warn(log: Logger): void {
    for (const { message, ...where } of this.#files.warnings) log.warn(where, message);
    if (this.own === null) return;
    const { advertise, store, tlsClientCa } = this.#settings;
    if (advertise?.startsWith('http:')) {
      log.warn(
        { advertise },
        'other servers cannot reach this one: its port speaks TLS, and it advertises http://; advertise https://',
      );
    }
    // A certificate without a list of uses allows all; the type ignores that case.
    const uses: readonly string[] | undefined = new X509Certificate(this.toShow.cert!).keyUsage;
    if (store.kind === 'cassandra' && tlsClientCa !== null && uses !== undefined && !uses.includes(CLIENT_AUTH)) {
      log.warn(
        { setting: SETTINGS.tlsClientCert.env },
        'other servers will refuse the certificate of this one: it lacks the use clientAuth; set a client certificate',
      );
    }
  }

  /** Reads all files again, for the next handshakes. If one is wrong, all certificates stay as they were. */
  renew(server: HttpServer, log: Logger): void {
    try {
      const files = this.#read();
      server.renewTls(files.own!);
      this.#files = files;
      this.warn(log);
      log.info({ expires: new X509Certificate(files.own!.cert).validTo }, 'read the certificates again');
    } catch (error) {
      const faults = error instanceof ConfigError ? { faults: error.faults } : { err: error };
      log.error(faults, 'failed to renew the certificates; the old ones stay in use');
    }
  }

  #read(): Files {
    const server = readServerTls(this.#settings, this.#flags);
    const caller = readCallerTls(this.#settings, this.#flags);
    const own = server?.tls ?? null;
    return {
      own,
      toShow: { ...(own === null ? {} : { cert: own.cert, key: own.key }), ...caller.tls },
      warnings: [...(server?.warnings ?? []), ...caller.warnings],
    };
  }
}
