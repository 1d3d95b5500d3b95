import { X509Certificate } from 'node:crypto';
import type { Logger } from 'pino';
import type { TlsCredentials } from '../../core/tls.ts';
import type { ServerTls } from '../../http/auth/tls-handshakes.ts';
import type { HttpServer } from '../../http/server.ts';
import { ConfigError } from '../config/read.ts';
import { type Flags, type SERVER_SETTINGS, SETTINGS, type Values } from '../config/server-settings.ts';
import { readCallerTls, readServerTls, type TlsWarning } from '../config/tls-files.ts';

type Settings = Values<(typeof SERVER_SETTINGS)[number]>;

interface Files {
  readonly own: ServerTls | null;
  readonly forPeers: TlsCredentials;
  readonly warnings: readonly TlsWarning[];
}

/** The OID of the extended key usage `clientAuth` (RFC 5280, 4.2.1.12). */
const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2';

/** The TLS certificates of a server. It keeps the last valid ones if a reload fails. */
export class Certificates {
  readonly #settings: Settings;
  readonly #flags: Flags;
  #files: Files;

  /** Reads the certificate files. @throws ConfigError that lists each invalid setting */
  constructor(settings: Settings, flags: Flags) {
    this.#settings = settings;
    this.#flags = flags;
    this.#files = this.#read();
  }

  /** The certificate that the server presents to clients. Null: the server speaks plain HTTP. */
  get own(): ServerTls | null {
    return this.#files.own;
  }

  /** The credentials for calls to other servers. The object changes only at a reload. */
  get forPeers(): TlsCredentials {
    return this.#files.forPeers;
  }

  /** Logs warnings about the files, and about settings that conflict with them. */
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
    // `keyUsage` is undefined if the certificate allows every usage, although Node's type does not say so.
    const uses: readonly string[] | undefined = new X509Certificate(this.forPeers.cert!).keyUsage;
    if (store.kind === 'cassandra' && tlsClientCa !== null && uses !== undefined && !uses.includes(CLIENT_AUTH)) {
      log.warn(
        { setting: SETTINGS.tlsClientCert.env },
        'other servers will refuse the certificate of this one: it lacks the use clientAuth; set a client certificate',
      );
    }
  }

  /** Reloads all files for future handshakes. If any file is invalid, the server keeps all its old certificates. */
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
      forPeers: { ...(own === null ? {} : { cert: own.cert, key: own.key }), ...caller.tls },
      warnings: [...(server?.warnings ?? []), ...caller.warnings],
    };
  }
}
