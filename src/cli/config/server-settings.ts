/** The table of all settings of the program. Help, validation and the table in the docs are generated from it. */
import { MAX_PAYLOAD_BYTES, MAX_STORE_BYTES, SCANNER } from '../../core/bounds.ts';
import {
  type ListenAddress,
  one,
  optionalText,
  readCount,
  readHostNames,
  readListen,
  readSize,
  readStore,
  readSwitch,
  readUrl,
  type Setting,
  type StatusAddress,
  type StoreAddress,
} from './parsers.ts';
import { SECURITY_SETTINGS } from './security-settings.ts';

export const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

export const KEY_RULES = ['on', 'off', 'auto'] as const;
export type KeyRule = (typeof KEY_RULES)[number];

/** Upper bounds that only catch typing mistakes. */
const MAX_TASKS = 1_000_000_000;
const MAX_CONNECTIONS = 1_000_000;

/** The settings of the server and of the commands. */
export const SETTINGS = {
  store: one<StoreAddress>({
    env: 'EBBMARK_STORE',
    placeholder: 'store',
    fallback: 'sqlite:./ebbmark.db',
    about:
      'Where tasks are kept. Either a SQLite file, which the server creates, or a Cassandra keyspace: `cassandra://HOST[:PORT],…/KEYSPACE`. Options of a keyspace: `?dc=` (datacenter), `replication=` (the number of copies), `shards=` (when the server creates the keyspace), and `consistency=` (`local` or `global`).',
    rule: 'the address of a store, which begins with sqlite: or cassandra://',
    example: 'sqlite:./ebbmark.db or cassandra://10.0.0.1,10.0.0.2/ebbmark?dc=datacenter1&replication=3',
    read: readStore,
  }),
  listen: one<ListenAddress>({
    env: 'EBBMARK_LISTEN',
    placeholder: 'host:port',
    fallback: '127.0.0.1:8080',
    about: 'Address and port that the server listens on. Port 0 picks a free port.',
    rule: 'HOST:PORT with an IP address or localhost, IPv6 in brackets, and a port from 0 to 65535',
    example: '127.0.0.1:8080 or [::1]:8080',
    read: readListen,
  }),
  advertise: one<string | null>({
    env: 'EBBMARK_ADVERTISE',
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
    fallback: 'off',
    about:
      'Allow calls without API keys on every address, so that anyone who reaches the port can do anything. `--require-keys on` still asks for keys.',
    rule: 'on or off',
    example: 'on',
    read: readSwitch,
  }),
  allowedHosts: one<readonly string[]>({
    env: 'EBBMARK_ALLOWED_HOSTS',
    placeholder: 'names',
    fallback: '',
    about:
      'Host names by which callers reach a server that asks for no API keys, separated by commas. The server refuses other names, which keeps web pages out. It always accepts `localhost`, and with `--allow-public` all IP addresses.',
    rule: 'a list of host names without ports',
    example: 'queue.example.org,ebbmark',
    read: readHostNames,
  }),
  requireKeys: one<KeyRule>({
    env: 'EBBMARK_REQUIRE_KEYS',
    placeholder: KEY_RULES.join('|'),
    fallback: 'auto',
    about:
      'Whether calls need an API key (`ebbmark keys create`). `auto`: yes, unless the server listens on loopback or runs with `--allow-public`. If the store has keys, a server on loopback needs `on` or `off`.',
    rule: 'one of on, off, auto',
    example: 'on',
    read: (text) => ((KEY_RULES as readonly string[]).includes(text) ? { value: text as KeyRule } : { fault: '' }),
  }),
  maxBodyBytes: one<number>({
    env: 'EBBMARK_MAX_BODY_BYTES',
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
    placeholder: 'tasks',
    fallback: '100000',
    about: 'Most tasks in progress: tasks that are being stored, leased tasks, and results that callers wait for.',
    rule: `a whole number from 1 to ${MAX_TASKS}`,
    example: '100000',
    read: (text) => readCount(text, MAX_TASKS),
  }),
  maxConnections: one<number>({
    env: 'EBBMARK_MAX_CONNECTIONS',
    placeholder: 'connections',
    fallback: '1024',
    about: 'Most open connections, idle ones included.',
    rule: `a whole number from 1 to ${MAX_CONNECTIONS}`,
    example: '1024',
    read: (text) => readCount(text, MAX_CONNECTIONS),
  }),
  maxStoreBytes: one<number | null>({
    env: 'EBBMARK_MAX_STORE_BYTES',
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
    placeholder: 'size',
    fallback: '',
    about: 'Largest payload or result; without this, 1m. Units: `k`, `m` (powers of 1024); a plain number is bytes.',
    rule: 'a size from 1k to 16m',
    example: '16m',
    read: (text) => (text === '' ? { value: null } : readSize(text, MAX_PAYLOAD_BYTES.min, MAX_PAYLOAD_BYTES.max)),
  }),
  scannerRowsPerSecond: one<number>({
    env: 'EBBMARK_SCANNER_ROWS_PER_SECOND',
    placeholder: 'rows',
    fallback: String(SCANNER.rowsPerSecond.default),
    about: 'Budget of the completion scanner, a slow walk over the store that repairs stalled tasks.',
    rule: `a whole number from 1 to ${SCANNER.rowsPerSecond.max}`,
    example: '2000',
    read: (text) => readCount(text, SCANNER.rowsPerSecond.max),
  }),
  statusListen: one<StatusAddress>({
    env: 'EBBMARK_STATUS_LISTEN',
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
    placeholder: 'level',
    fallback: 'info',
    about: `One of ${LOG_LEVELS.join(', ')}. At debug, the log has every request. It never has payloads.`,
    rule: `one of ${LOG_LEVELS.join(', ')}`,
    example: 'info',
    read: (text) => ((LOG_LEVELS as readonly string[]).includes(text) ? { value: text as LogLevel } : { fault: '' }),
  }),
  migrate: one<boolean>({
    env: 'EBBMARK_MIGRATE',
    placeholder: 'on|off',
    fallback: 'on',
    about: 'Create a missing store at the start. `off`: refuse to start until `ebbmark migrate` has created it.',
    rule: 'on or off',
    example: 'on',
    read: readSwitch,
  }),
  ...SECURITY_SETTINGS,
  url: one<string>({
    env: 'EBBMARK_URL',
    placeholder: 'url',
    fallback: 'http://127.0.0.1:8080',
    about: 'The running server that commands call.',
    rule: 'an http or https URL without query',
    example: 'http://127.0.0.1:8080',
    read: readUrl,
  }),
  key: optionalText({
    env: 'EBBMARK_KEY',
    flag: null,
    about:
      'API key that commands and clients send. It has no flag, because every user of a machine can read its command lines.',
    rule: 'an API key',
    example: 'ebb_4f0c1d2e3b5a_…',
  }),
  keyFile: optionalText({
    env: 'EBBMARK_KEY_FILE',
    flag: null,
    about: 'File that holds the API key.',
    rule: 'a path',
    example: '/run/secrets/ebbmark',
  }),
} as const;

export type SettingName = keyof typeof SETTINGS;
export type ValueOf<N extends SettingName> = (typeof SETTINGS)[N] extends Setting<infer T> ? T : never;
export type Values<N extends SettingName> = { readonly [K in N]: ValueOf<K> };

/** The raw flags of the command line: text, or true for a switch. */
export type Flags = { readonly [K in SettingName]?: string | boolean | undefined };
export type Environment = Readonly<Record<string, string | undefined>>;

/** Credentials for Cassandra. */
export const CASSANDRA_SETTINGS = [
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
/** The client's TLS settings, for calls to an HTTPS server. */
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
  'allowedHosts',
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

/** Renders settings as a Markdown table for the docs. */
export function settingsTable(names = Object.keys(SETTINGS) as readonly SettingName[]): string {
  const rows = names.map((name) => {
    const { flag, env, fallback, about }: Setting<unknown> = SETTINGS[name];
    return `| ${flag === null ? '–' : `\`--${flag}\``} | \`${env}\` | ${fallback === '' ? 'none' : `\`${fallback}\``} | ${about} |`;
  });
  return ['| flag | environment | default | meaning |', '| --- | --- | --- | --- |', ...rows].join('\n');
}
