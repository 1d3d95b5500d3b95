/** Reads and validates settings. A flag overrides the environment, which overrides the default. */
import { QueueError } from '../../core/errors.ts';
import { type CassandraCredentials, readAccess } from '../../storage/cassandra/cql/address.ts';
import type { Setting, StoreAddress } from './parsers.ts';
import {
  type CASSANDRA_SETTINGS,
  type Environment,
  type Flags,
  SERVER_SETTINGS,
  SETTINGS,
  type SettingName,
  STORE_SETTINGS,
  type Values,
} from './server-settings.ts';

/** Reports invalid settings. Each message names the value, the rule and an example. */
export class ConfigError extends Error {
  override readonly name = 'ConfigError';
  readonly faults: readonly string[];

  constructor(faults: readonly string[]) {
    super(faults.join('\n'));
    this.faults = faults;
  }
}

/** Reads the named settings. @throws ConfigError that lists all bad values */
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

/** Names the source of a setting's value: its flag if that was given, otherwise its environment variable. */
export function sourceOf(name: SettingName, flags: Flags): string {
  const { env, flag }: Setting<unknown> = SETTINGS[name];
  return flags[name] === undefined ? env : `--${flag}`;
}

/** Whether a flag or the environment sets a setting. */
export const isGiven = (name: SettingName, flags: Flags, env: Environment): boolean =>
  flags[name] !== undefined || env[SETTINGS[name].env] !== undefined;

/** Redacts an address for an error message: it hides the text before the last @, and the query. */
export const withoutSecrets = (text: string): string =>
  text.replace(/^([a-z][a-z0-9+.-]*:\/\/)?.*@/is, '$1…@').replace(/([?#]).+$/s, '$1…');

/** The options of `openQueue` and `migrateStore` that select the store. */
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

/** Builds the options for opening a store. @throws ConfigError if settings conflict, or a file cannot be read */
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

/** Maps each Cassandra credential to the name of its setting. */
const CREDENTIAL_OF = {
  user: 'cassandraUser',
  password: 'cassandraPassword',
  passwordFile: 'cassandraPasswordFile',
  tlsCa: 'cassandraTlsCa',
  tlsCert: 'cassandraTlsCert',
  tlsKey: 'cassandraTlsKey',
  tlsVerifyHost: 'cassandraTlsVerifyHost',
} as const satisfies Readonly<Record<keyof CassandraCredentials, (typeof CASSANDRA_SETTINGS)[number]>>;

/** Reads the server's settings, and checks them for conflicts. @throws ConfigError */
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

/** Lists `EBBMARK_` variables that are not settings, and so are probably misspelt. */
export function unknownSettings(env: Environment): readonly string[] {
  const known = new Set<string>(Object.values(SETTINGS).map((setting) => setting.env));
  return Object.keys(env).filter((name) => name.startsWith('EBBMARK_') && !known.has(name));
}
