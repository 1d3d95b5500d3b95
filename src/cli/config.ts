/**
 * Every setting of the program, in one table: flags, then environment, then defaults. Help, validation and the table in
 * the docs come from it.
 */
import { BlockList, isIP, isIPv6 } from 'node:net';
import { MAX_PAYLOAD_BYTES, MAX_STORE_BYTES, SCANNER } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { type CassandraCredentials, parseCassandraAddress, readAccess } from '../storage/cassandra/address.ts';

/**
 * A value, or why the text is not one. `fault`: what to say in place of "is not RULE", or `''` to say just that.
 * `message`: the whole complaint, with a value and an example of its own.
 */
type Read<T> = { readonly value: T } | { readonly fault: string } | { readonly message: string };

export interface Setting<T> {
  readonly env: string;
  /** Without dashes. Secrets have none (null), because every user of a machine can read its command lines. */
  readonly flag: string | null;
  /** Stands for the flag's value in the help. A flag without it takes no value and means `on`. */
  readonly placeholder?: string;
  /** As text, like a value in the environment; `''`: no value. */
  readonly fallback: string;
  readonly about: string;
  /** Continues "is not …". */
  readonly rule: string;
  readonly example: string;
  readonly read: (text: string) => Read<T>;
}

export type StoreAddress =
  | {
      readonly kind: 'sqlite';
      readonly path: string;
      /** As the caller gave it. */
      readonly text: string;
    }
  | { readonly kind: 'cassandra'; readonly text: string };

export interface ListenAddress {
  readonly host: string;
  readonly port: number;
  readonly loopback: boolean;
}

/** Where the status page is: on the main port, nowhere, or on a port of its own. */
export type StatusAddress = 'main' | 'off' | ListenAddress;

export const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

export const KEY_RULES = ['on', 'off', 'auto'] as const;
export type KeyRule = (typeof KEY_RULES)[number];

/** A larger number is a typing mistake. */
const MOST_TASKS = 1_000_000_000;
const MOST_CONNECTIONS = 1_000_000;

const one = <T>(setting: Setting<T>): Setting<T> => setting;

/** The settings of the server and of the commands. */
export const SETTINGS = {
  store: one<StoreAddress>({
    env: 'EBBMARK_STORE',
    flag: 'store',
    placeholder: 'store',
    fallback: 'sqlite:./ebbmark.db',
    about:
      'Where tasks are kept. Either a SQLite file, which the server creates, or a Cassandra keyspace: `cassandra://HOST[:PORT],…/KEYSPACE`. Options of a keyspace: `?dc=` (data centre), `replication=` (copies, when the server creates the keyspace) and `consistency=` (`local` or `global`).',
    rule: 'sqlite:PATH or cassandra://HOST[,HOST…]/KEYSPACE',
    example: 'sqlite:./ebbmark.db or cassandra://10.0.0.1,10.0.0.2/ebbmark?dc=datacenter1&replication=3',
    read: readStore,
  }),
  listen: one<ListenAddress>({
    env: 'EBBMARK_LISTEN',
    flag: 'listen',
    placeholder: 'host:port',
    fallback: '127.0.0.1:8080',
    about: 'Address and port that the server listens on. Port 0 picks a free port.',
    rule: 'HOST:PORT with an IP address or localhost, IPv6 in brackets, and a port from 0 to 65535',
    example: '127.0.0.1:8080 or [::1]:8080',
    read: readListen,
  }),
  advertise: one<string | null>({
    env: 'EBBMARK_ADVERTISE',
    flag: 'advertise',
    placeholder: 'url',
    fallback: '',
    about:
      'URL by which other servers on the same Cassandra keyspace reach this one. By default the address that it listens on, or an address of the machine if it listens on all.',
    rule: 'an http or https URL without query',
    example: 'http://10.0.0.5:8080',
    read: (text) => (text === '' ? { value: null } : readUrl(text)),
  }),
  basePath: one<string>({
    env: 'EBBMARK_BASE_PATH',
    flag: 'base-path',
    placeholder: 'path',
    fallback: '',
    about:
      'Path under which a proxy serves this server, if the proxy passes it on. The server also answers without it.',
    rule: 'a path that begins with a slash',
    example: '/ebbmark',
    read: (text) => (/^(?:\/[\w.~-]+)*\/?$/.test(text) ? { value: text.replace(/\/$/, '') } : { fault: '' }),
  }),
  allowPublic: one<boolean>({
    env: 'EBBMARK_ALLOW_PUBLIC',
    flag: 'allow-public',
    fallback: 'off',
    about:
      'Allow calls without API keys on every address, so that anyone who reaches the port can do anything. `--require-keys on` still asks for keys. On loopback: accept calls for any host name.',
    rule: 'on or off',
    example: 'on',
    read: readSwitch,
  }),
  requireKeys: one<KeyRule>({
    env: 'EBBMARK_REQUIRE_KEYS',
    flag: 'require-keys',
    placeholder: KEY_RULES.join('|'),
    fallback: 'auto',
    about:
      'Whether calls need an API key (`ebbmark keys create`). `auto`: yes, unless the server listens on loopback or runs with `--allow-public`.',
    rule: 'one of on, off, auto',
    example: 'on',
    read: (text) => ((KEY_RULES as readonly string[]).includes(text) ? { value: text as KeyRule } : { fault: '' }),
  }),
  maxBodyBytes: one<number>({
    env: 'EBBMARK_MAX_BODY_BYTES',
    flag: 'max-body-bytes',
    placeholder: 'size',
    fallback: '8m',
    about:
      'Largest request body, after decompression. A body with one task of the largest size is always accepted. Units: `k`, `m`, `g` (powers of 1024); a plain number is bytes.',
    rule: 'a size from 1k to 256m',
    example: '8m',
    read: (text) => readSize(text, 1024, 256 * 1024 * 1024),
  }),
  maxMemoryBytes: one<number>({
    env: 'EBBMARK_MAX_MEMORY_BYTES',
    flag: 'max-memory-bytes',
    placeholder: 'size',
    fallback: '4g',
    about:
      'Memory for requests and answers in progress, at most half of the machine’s memory and half of the heap. Published tasks may take three quarters of it. Units: `k`, `m`, `g` (powers of 1024); a plain number is bytes.',
    rule: 'a positive size in bytes, or with the unit b, k, m or g',
    example: '4g',
    read: (text) => readSize(text, 1, Number.MAX_SAFE_INTEGER),
  }),
  maxTasks: one<number>({
    env: 'EBBMARK_MAX_TASKS',
    flag: 'max-tasks',
    placeholder: 'tasks',
    fallback: '100000',
    about: 'Most tasks in progress: tasks that are being stored, leased tasks, and results that callers wait for.',
    rule: `a whole number from 1 to ${MOST_TASKS}`,
    example: '100000',
    read: (text) => readCount(text, MOST_TASKS),
  }),
  maxConnections: one<number>({
    env: 'EBBMARK_MAX_CONNECTIONS',
    flag: 'max-connections',
    placeholder: 'connections',
    fallback: '1024',
    about: 'Most open connections, idle ones included.',
    rule: `a whole number from 1 to ${MOST_CONNECTIONS}`,
    example: '1024',
    read: (text) => readCount(text, MOST_CONNECTIONS),
  }),
  maxStoreBytes: one<number | null>({
    env: 'EBBMARK_MAX_STORE_BYTES',
    flag: 'max-store-bytes',
    placeholder: 'size',
    fallback: '',
    about:
      'Size at which a SQLite store refuses new tasks (`store-full`). Units: `k`, `m`, `g` (powers of 1024); a plain number is bytes.',
    rule: 'a size of 1m or more',
    example: '20g',
    read: (text) => (text === '' ? { value: null } : readSize(text, MAX_STORE_BYTES.min, MAX_STORE_BYTES.max)),
  }),
  maxPayloadBytes: one<number | null>({
    env: 'EBBMARK_MAX_PAYLOAD_BYTES',
    flag: 'max-payload-bytes',
    placeholder: 'size',
    fallback: '',
    about: 'Largest payload or result; without this, 1m. Units: `k`, `m` (powers of 1024); a plain number is bytes.',
    rule: 'a size from 1k to 16m',
    example: '16m',
    read: (text) => (text === '' ? { value: null } : readSize(text, MAX_PAYLOAD_BYTES.min, MAX_PAYLOAD_BYTES.max)),
  }),
  scannerRowsPerSecond: one<number>({
    env: 'EBBMARK_SCANNER_ROWS_PER_SECOND',
    flag: 'scanner-rows-per-second',
    placeholder: 'rows',
    fallback: String(SCANNER.rowsPerSecond.default),
    about: 'Budget of the completion scanner, a slow walk over the store that repairs stalled tasks.',
    rule: `a whole number from 1 to ${SCANNER.rowsPerSecond.max}`,
    example: '2000',
    read: (text) => readCount(text, SCANNER.rowsPerSecond.max),
  }),
  statusListen: one<StatusAddress>({
    env: 'EBBMARK_STATUS_LISTEN',
    flag: 'status-listen',
    placeholder: 'host:port',
    fallback: 'main',
    about:
      'Where the status page is. `main`: `/status` on the main port. `HOST:PORT`: `/status` on a port of its own, without API keys, so that anyone who reaches it can read topic names. `off`: nowhere.',
    rule: 'main, off, or HOST:PORT with an IP address or localhost, IPv6 in brackets, and a port from 0 to 65535',
    example: '127.0.0.1:9001',
    read: (text) => (text === 'main' || text === 'off' ? { value: text } : readListen(text)),
  }),
  logLevel: one<LogLevel>({
    env: 'EBBMARK_LOG_LEVEL',
    flag: 'log-level',
    placeholder: 'level',
    fallback: 'info',
    about: `One of ${LOG_LEVELS.join(', ')}. At debug, the log has every request. It never has payloads.`,
    rule: `one of ${LOG_LEVELS.join(', ')}`,
    example: 'info',
    read: (text) => ((LOG_LEVELS as readonly string[]).includes(text) ? { value: text as LogLevel } : { fault: '' }),
  }),
  migrate: one<boolean>({
    env: 'EBBMARK_MIGRATE',
    flag: 'migrate',
    placeholder: 'on|off',
    fallback: 'on',
    about: 'Create a missing store at the start. `off`: refuse to start until `ebbmark migrate` has created it.',
    rule: 'on or off',
    example: 'on',
    read: readSwitch,
  }),
  cassandraUser: one<string | null>({
    env: 'EBBMARK_CASSANDRA_USER',
    flag: 'cassandra-user',
    placeholder: 'name',
    fallback: '',
    about: 'User name for Cassandra. It needs a password: `EBBMARK_CASSANDRA_PASSWORD`, or a password file.',
    rule: 'a name',
    example: 'ebbmark',
    read: readOptional,
  }),
  cassandraPassword: one<string | null>({
    env: 'EBBMARK_CASSANDRA_PASSWORD',
    flag: null,
    fallback: '',
    about: 'Password for Cassandra. It has no flag, because every user of a machine can read its command lines.',
    rule: 'a password',
    example: '…',
    read: readOptional,
  }),
  cassandraPasswordFile: one<string | null>({
    env: 'EBBMARK_CASSANDRA_PASSWORD_FILE',
    flag: 'cassandra-password-file',
    placeholder: 'path',
    fallback: '',
    about: 'File that holds the password for Cassandra.',
    rule: 'a path',
    example: '/run/secrets/cassandra',
    read: readOptional,
  }),
  cassandraTlsCa: one<string | null>({
    env: 'EBBMARK_CASSANDRA_TLS_CA',
    flag: 'cassandra-tls-ca',
    placeholder: 'path',
    fallback: '',
    about:
      'CA certificates (PEM) for the certificates of Cassandra’s nodes. If set, connections to them are encrypted.',
    rule: 'a path',
    example: '/etc/ebbmark/ca.crt',
    read: readOptional,
  }),
  cassandraTlsCert: one<string | null>({
    env: 'EBBMARK_CASSANDRA_TLS_CERT',
    flag: 'cassandra-tls-cert',
    placeholder: 'path',
    fallback: '',
    about: 'Client certificate (PEM) for nodes that ask for one. It needs its key.',
    rule: 'a path',
    example: '/etc/ebbmark/client.crt',
    read: readOptional,
  }),
  cassandraTlsKey: one<string | null>({
    env: 'EBBMARK_CASSANDRA_TLS_KEY',
    flag: 'cassandra-tls-key',
    placeholder: 'path',
    fallback: '',
    about: 'Private key (PEM) of that client certificate.',
    rule: 'a path',
    example: '/etc/ebbmark/client.key',
    read: readOptional,
  }),
  cassandraTlsVerifyHost: one<boolean>({
    env: 'EBBMARK_CASSANDRA_TLS_VERIFY_HOST',
    flag: 'cassandra-tls-verify-host',
    placeholder: 'on|off',
    fallback: 'on',
    about: 'Check that the certificate of a node names its address.',
    rule: 'on or off',
    example: 'on',
    read: readSwitch,
  }),
  tlsCert: one<string | null>({
    env: 'EBBMARK_TLS_CERT',
    flag: 'tls-cert',
    placeholder: 'path',
    fallback: '',
    about:
      'Server certificate (PEM), followed by its intermediate certificates. If set, the port speaks only TLS, 1.2 or newer. SIGHUP makes the server read all its TLS files again.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/server.crt',
    read: readOptional,
  }),
  tlsKey: one<string | null>({
    env: 'EBBMARK_TLS_KEY',
    flag: 'tls-key',
    placeholder: 'path',
    fallback: '',
    about: 'Private key (PEM) of the server certificate.',
    rule: 'a file of a private key (PEM)',
    example: '/etc/ebbmark/server.key',
    read: readOptional,
  }),
  tlsKeyPassphrase: one<string | null>({
    env: 'EBBMARK_TLS_KEY_PASSPHRASE',
    flag: null,
    fallback: '',
    about:
      'Passphrase of that key, if it is encrypted. It has no flag, because every user of a machine can read its command lines.',
    rule: 'a passphrase',
    example: '…',
    read: readOptional,
  }),
  tlsClientCa: one<string | null>({
    env: 'EBBMARK_TLS_CLIENT_CA',
    flag: 'tls-client-ca',
    placeholder: 'path',
    fallback: '',
    about: 'CA certificates (PEM) for client certificates. If set, every connection must present one.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/clients-ca.crt',
    read: readOptional,
  }),
  tlsCa: one<string | null>({
    env: 'EBBMARK_TLS_CA',
    flag: 'tls-ca',
    placeholder: 'path',
    fallback: '',
    about:
      'CA certificates (PEM) for the certificates of servers that a command, or another server, calls. By default those that Node.js trusts.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/ca.crt',
    read: readOptional,
  }),
  tlsClientCert: one<string | null>({
    env: 'EBBMARK_TLS_CLIENT_CERT',
    flag: 'tls-client-cert',
    placeholder: 'path',
    fallback: '',
    about:
      'Client certificate (PEM) for servers that ask for one. By default a server presents its server certificate to other servers.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/client.crt',
    read: readOptional,
  }),
  tlsClientKey: one<string | null>({
    env: 'EBBMARK_TLS_CLIENT_KEY',
    flag: 'tls-client-key',
    placeholder: 'path',
    fallback: '',
    about: 'Private key (PEM) of the client certificate, not encrypted.',
    rule: 'a file of a private key (PEM)',
    example: '/etc/ebbmark/client.key',
    read: readOptional,
  }),
  url: one<string>({
    env: 'EBBMARK_URL',
    flag: 'url',
    placeholder: 'url',
    fallback: 'http://127.0.0.1:8080',
    about: 'The running server that commands call.',
    rule: 'an http or https URL without query',
    example: 'http://127.0.0.1:8080',
    read: readUrl,
  }),
  key: one<string | null>({
    env: 'EBBMARK_KEY',
    flag: null,
    fallback: '',
    about:
      'API key that commands and clients send. It has no flag, because every user of a machine can read its command lines.',
    rule: 'an API key',
    example: 'ebb_4f0c1d2e3b5a_…',
    read: readOptional,
  }),
  keyFile: one<string | null>({
    env: 'EBBMARK_KEY_FILE',
    flag: null,
    fallback: '',
    about: 'File that holds the API key.',
    rule: 'a path',
    example: '/run/secrets/ebbmark',
    read: readOptional,
  }),
} as const;

export type SettingName = keyof typeof SETTINGS;
export type ValueOf<N extends SettingName> = (typeof SETTINGS)[N] extends Setting<infer T> ? T : never;
export type Values<N extends SettingName> = { readonly [K in N]: ValueOf<K> };

/** Flags as the command line gave them: text, or true where a flag takes no value. */
export type Flags = { readonly [K in SettingName]?: string | boolean | undefined };
export type Environment = Readonly<Record<string, string | undefined>>;

/** Credentials for Cassandra. */
const CASSANDRA_SETTINGS = [
  'cassandraUser',
  'cassandraPassword',
  'cassandraPasswordFile',
  'cassandraTlsCa',
  'cassandraTlsCert',
  'cassandraTlsKey',
  'cassandraTlsVerifyHost',
] as const;
/** Settings that open a store. */
export const STORE_SETTINGS = ['store', ...CASSANDRA_SETTINGS] as const;
/** Settings for calls to servers that speak TLS. */
export const CALL_SETTINGS = ['tlsCa', 'tlsClientCert', 'tlsClientKey'] as const;
/** Settings of the commands that call a running server. */
export const COMMAND_SETTINGS = ['url', 'key', 'keyFile', ...CALL_SETTINGS] as const;
export const SERVER_SETTINGS = [
  ...STORE_SETTINGS,
  'migrate',
  'listen',
  'advertise',
  'basePath',
  'tlsCert',
  'tlsKey',
  'tlsKeyPassphrase',
  'tlsClientCa',
  ...CALL_SETTINGS,
  'allowPublic',
  'requireKeys',
  'maxBodyBytes',
  'maxMemoryBytes',
  'maxTasks',
  'maxConnections',
  'maxStoreBytes',
  'maxPayloadBytes',
  'scannerRowsPerSecond',
  'statusListen',
  'logLevel',
] as const;

/** Values that break a rule: each message names the value, the rule and an example. */
export class ConfigError extends Error {
  override readonly name = 'ConfigError';
  readonly faults: readonly string[];

  constructor(faults: readonly string[]) {
    super(faults.join('\n'));
    this.faults = faults;
  }
}

/** Reads some settings. @throws ConfigError that names every bad value */
export function readSettings<const N extends SettingName>(
  names: readonly N[],
  flags: Flags,
  env: Environment,
): Values<N> {
  const faults: string[] = [];
  const values: Partial<Record<SettingName, unknown>> = {};
  for (const name of names) {
    const setting: Setting<unknown> = SETTINGS[name];
    const flag = flags[name];
    const text = flag === undefined ? (env[setting.env] ?? setting.fallback) : flag === true ? 'on' : String(flag);
    const source = sourceOf(name, flags);
    const read = setting.read(text.trim());
    if ('value' in read) values[name] = read.value;
    else if ('message' in read) faults.push(`${source}: ${read.message}`);
    else {
      const rule = read.fault === '' ? `is not ${setting.rule}` : read.fault;
      faults.push(`${source}: ${JSON.stringify(withoutSecrets(text))} ${rule}; for example: ${setting.example}`);
    }
  }
  if (faults.length > 0) throw new ConfigError(faults);
  return values as Values<N>;
}

/** The flag that gave a setting, else its name in the environment. */
export function sourceOf(name: SettingName, flags: Flags): string {
  const { env, flag }: Setting<unknown> = SETTINGS[name];
  return flags[name] === undefined ? env : `--${flag}`;
}

/** Whether a flag or the environment gives a setting. */
export const isGiven = (name: SettingName, flags: Flags, env: Environment): boolean =>
  flags[name] !== undefined || env[SETTINGS[name].env] !== undefined;

/** An address for a message, without the parts that may hold a secret: all before the last @, and the query. */
export const withoutSecrets = (text: string): string =>
  text.replace(/^([a-z][a-z0-9+.-]*:\/\/)?.*@/is, '$1…@').replace(/([?#]).+$/s, '$1…');

/** The part of the options of openQueue and migrateStore that names the store. */
export interface StoreOptions {
  readonly store: string;
  readonly cassandra?: CassandraCredentials;
}

/** Reads the store's address and credentials. @throws ConfigError */
export function readStoreSettings(
  flags: Flags,
  env: Environment,
): { readonly address: StoreAddress; readonly options: StoreOptions } {
  return storeOptionsOf(readSettings(STORE_SETTINGS, flags, env), flags);
}

/** @throws ConfigError if settings contradict each other, or one of their files cannot be read */
export function storeOptionsOf(
  values: Values<(typeof STORE_SETTINGS)[number]>,
  flags: Flags,
): ReturnType<typeof readStoreSettings> {
  const address = values.store;
  if (address.kind === 'sqlite') return { address, options: { store: address.text } };
  const given = { ...values, cassandraTlsVerifyHost: values.cassandraTlsVerifyHost ? null : false };
  const entries = Object.entries(CREDENTIAL_OF).flatMap(([credential, name]) =>
    given[name] === null ? [] : [[credential, given[name]]],
  );
  const cassandra = Object.fromEntries(entries) as CassandraCredentials;
  try {
    readAccess(cassandra);
  } catch (error) {
    if (!(error instanceof QueueError)) throw error;
    throw new ConfigError(
      error.issues.map(({ path, message }) => {
        return `${sourceOf(CREDENTIAL_OF[path as keyof CassandraCredentials], flags)}: ${message}`;
      }),
    );
  }
  return { address, options: { store: address.text, cassandra } };
}

/** The setting of each credential. */
const CREDENTIAL_OF = {
  user: 'cassandraUser',
  password: 'cassandraPassword',
  passwordFile: 'cassandraPasswordFile',
  tlsCa: 'cassandraTlsCa',
  tlsCert: 'cassandraTlsCert',
  tlsKey: 'cassandraTlsKey',
  tlsVerifyHost: 'cassandraTlsVerifyHost',
} as const satisfies Readonly<Record<keyof CassandraCredentials, (typeof CASSANDRA_SETTINGS)[number]>>;

/** Reads the server's settings, and checks that they go together. @throws ConfigError */
export function readServerSettings(flags: Flags, env: Environment): Values<(typeof SERVER_SETTINGS)[number]> {
  const values = readSettings(SERVER_SETTINGS, flags, env);
  if (values.maxStoreBytes !== null && values.store.kind !== 'sqlite') {
    throw new ConfigError([
      `${sourceOf('maxStoreBytes', flags)}: ${values.maxStoreBytes} bytes is a limit for SQLite stores only, and this store is on Cassandra. Leave it out, and watch the disks of the nodes.`,
    ]);
  }
  const { statusListen } = values;
  if (typeof statusListen !== 'string') {
    const source = sourceOf('statusListen', flags);
    const shown = JSON.stringify(`${statusListen.host}:${statusListen.port}`);
    if (!statusListen.loopback && !values.allowPublic) {
      throw new ConfigError([
        `${source}: ${shown} is not a loopback address, so anyone who reaches it could read topic names; for example: ${SETTINGS.statusListen.example}. Behind a firewall, allow it: ${SETTINGS.allowPublic.env}=on ${SETTINGS.requireKeys.env}=on (without the second, no call would need a key).`,
      ]);
    }
    if (
      statusListen.port !== 0 &&
      statusListen.port === values.listen.port &&
      statusListen.host === values.listen.host
    ) {
      throw new ConfigError([
        `${source}: ${shown} is the main address of the server; for example: main, which puts the page there`,
      ]);
    }
  }
  if (!values.listen.loopback && !values.allowPublic && values.requireKeys === 'off') {
    throw new ConfigError([
      `${sourceOf('listen', flags)}: ${JSON.stringify(values.listen.host)} is not a loopback address, and calls need no API key (${SETTINGS.requireKeys.env}=off), so anyone who reaches the port could do anything; for example: ${SETTINGS.listen.example}, or ${SETTINGS.requireKeys.env}=auto. Behind a firewall, allow it: --${SETTINGS.allowPublic.flag}`,
    ]);
  }
  return values;
}

/** Whether calls need an API key. */
export const needsKeys = ({
  listen,
  allowPublic,
  requireKeys,
}: Values<'listen' | 'allowPublic' | 'requireKeys'>): boolean =>
  requireKeys === 'auto' ? !listen.loopback && !allowPublic : requireKeys === 'on';

/** Names in the environment that look like settings but are not: most likely misspelt. */
export function unknownSettings(env: Environment): readonly string[] {
  const known = new Set<string>(Object.values(SETTINGS).map((setting) => setting.env));
  return Object.keys(env).filter((name) => name.startsWith('EBBMARK_') && !known.has(name));
}

/** A table of settings, for the docs. */
export function settingsTable(names = Object.keys(SETTINGS) as readonly SettingName[]): string {
  const rows = names.map((name) => {
    const { flag, env, fallback, about }: Setting<unknown> = SETTINGS[name];
    return `| ${flag === null ? '–' : `\`--${flag}\``} | \`${env}\` | ${fallback === '' ? 'none' : `\`${fallback}\``} | ${about} |`;
  });
  return ['| flag | environment | default | meaning |', '| --- | --- | --- | --- |', ...rows].join('\n');
}

function readStore(text: string): Read<StoreAddress> {
  if (/^cassandra:/i.test(text)) return readCassandra(text);
  const path = text.startsWith('sqlite:') ? text.slice('sqlite:'.length) : '';
  if (path === '' || path.includes('\0')) return { fault: '' };
  return { value: { kind: 'sqlite', path, text } };
}

function readCassandra(text: string): Read<StoreAddress> {
  try {
    // The part before an @ may be a secret, so no message shows it.
    parseCassandraAddress(text.includes('@') ? 'cassandra://@' : text);
    return { value: { kind: 'cassandra', text } };
  } catch (error) {
    if (!(error instanceof QueueError)) throw error;
    return { message: error.issues[0]!.message };
  }
}

function readOptional(text: string): Read<string | null> {
  return { value: text === '' ? null : text };
}

const LOOPBACK = new BlockList();
LOOPBACK.addSubnet('127.0.0.0', 8);
LOOPBACK.addAddress('::1', 'ipv6');

function readListen(text: string): Read<ListenAddress> {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  if (!match || port > 65_535) return { fault: '' };
  const host = match[1] ?? (match[2]!.toLowerCase() === 'localhost' ? '127.0.0.1' : match[2]!);
  if (match[1] !== undefined ? !isIPv6(host) : isIP(host) !== 4) return { fault: '' };
  return { value: { host, port, loopback: LOOPBACK.check(host, isIPv6(host) ? 'ipv6' : 'ipv4') } };
}

function readSwitch(text: string): Read<boolean> {
  return text === 'on' || text === 'off' ? { value: text === 'on' } : { fault: '' };
}

const UNITS: Readonly<Record<string, number>> = { '': 1, b: 1, k: 1024, m: 1024 ** 2, g: 1024 ** 3 };

function readSize(text: string, min: number, max: number): Read<number> {
  const match = /^(\d{1,16})([bkmg]?)$/i.exec(text);
  if (!match) return { fault: '' };
  const value = Number(match[1]) * UNITS[match[2]!.toLowerCase()]!;
  return Number.isSafeInteger(value) && value >= min && value <= max ? { value } : { fault: '' };
}

function readCount(text: string, max: number): Read<number> {
  const value = /^\d{1,16}$/.test(text) ? Number(text) : 0;
  return value >= 1 && value <= max ? { value } : { fault: '' };
}

function readUrl(text: string): Read<string> {
  if (!URL.canParse(text)) return { fault: '' };
  const url = new URL(text);
  if (!/^https?:$/.test(url.protocol) || url.search !== '' || url.hash !== '' || url.username !== '')
    return { fault: '' };
  return { value: url.href.replace(/\/+$/, '') };
}
