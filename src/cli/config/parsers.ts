/** The shape of a setting, and the parsers of its values. */
import { BlockList, isIP, isIPv6 } from 'node:net';
import { QueueError } from '../../core/errors.ts';
import { parseCassandraAddress } from '../../storage/cassandra/cql/address.ts';

/**
 * The result of parsing a setting: a value, or one of two kinds of error.
 * - `message` is the whole error text.
 * - `fault` replaces the words "is not RULE" in the standard error text. An empty `fault` keeps them.
 */
type Read<T> = { readonly value: T } | { readonly fault: string } | { readonly message: string };

export interface Setting<T> {
  readonly env: string;
  /** The flag's name, without dashes. Null for secrets, because every user of a machine can read its command lines. */
  readonly flag: string | null;
  /** The name of the flag's value in the help. A flag without a placeholder is a switch, and sets the value `on`. */
  readonly placeholder?: string;
  /** The default, written like a value in the environment. `''` means no value. */
  readonly fallback: string;
  readonly about: string;
  /** Completes the sentence "VALUE is not …" in errors. */
  readonly rule: string;
  readonly example: string;
  readonly read: (text: string) => Read<T>;
}

export type StoreAddress =
  | {
      readonly kind: 'sqlite';
      readonly path: string;
      /** The address as the user wrote it. */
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

type Definition<T> = Omit<Setting<T>, 'flag'> & { readonly flag?: null };

/** Defines a setting. Unless `flag` is null, the flag derives from `env`: EBBMARK_MAX_TASKS gives `--max-tasks`. */
export const one = <T>(setting: Definition<T>): Setting<T> => ({
  flag: setting.env.replace('EBBMARK_', '').toLowerCase().replaceAll('_', '-'),
  ...setting,
});

/** Defines a setting that takes any text, and has no default. */
export const optionalText = (setting: Omit<Definition<string>, 'fallback' | 'read'>): Setting<string | null> =>
  one({ ...setting, fallback: '', read: (text) => ({ value: text === '' ? null : text }) });

export function readStore(text: string): Read<StoreAddress> {
  if (/^cassandra:/i.test(text)) return readCassandra(text);
  const path = text.startsWith('sqlite:') ? text.slice('sqlite:'.length) : '';
  if (path === '' || path.includes('\0')) return { fault: '' };
  return { value: { kind: 'sqlite', path, text } };
}

export function readCassandra(text: string): Read<StoreAddress> {
  try {
    // An address with an @ may contain a password. Parses a dummy address instead, so that the error does not quote it.
    parseCassandraAddress(text.includes('@') ? 'cassandra://@' : text);
    return { value: { kind: 'cassandra', text } };
  } catch (error) {
    if (!(error instanceof QueueError)) throw error;
    return { message: error.issues[0]!.message };
  }
}

const LOOPBACK = new BlockList();
LOOPBACK.addSubnet('127.0.0.0', 8);
LOOPBACK.addAddress('::1', 'ipv6');

export function readListen(text: string): Read<ListenAddress> {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  if (!match || port > 65_535) return { fault: '' };
  const host = match[1] ?? (match[2]!.toLowerCase() === 'localhost' ? '127.0.0.1' : match[2]!);
  if (match[1] !== undefined ? !isIPv6(host) : isIP(host) !== 4) return { fault: '' };
  return { value: { host, port, loopback: LOOPBACK.check(host, isIPv6(host) ? 'ipv6' : 'ipv4') } };
}

export function readHostNames(text: string): Read<readonly string[]> {
  const names = text === '' ? [] : text.split(',').map((name) => name.trim().toLowerCase());
  return names.every((name) => /^[\w.-]+$/.test(name)) ? { value: names } : { fault: '' };
}

export function readSwitch(text: string): Read<boolean> {
  return text === 'on' || text === 'off' ? { value: text === 'on' } : { fault: '' };
}

const UNITS: Readonly<Record<string, number>> = { '': 1, b: 1, k: 1024, m: 1024 ** 2, g: 1024 ** 3 };

export function readSize(text: string, min: number, max: number): Read<number> {
  const match = /^(\d{1,16})([bkmg]?)$/i.exec(text);
  if (!match) return { fault: '' };
  const value = Number(match[1]) * UNITS[match[2]!.toLowerCase()]!;
  return Number.isSafeInteger(value) && value >= min && value <= max ? { value } : { fault: '' };
}

export function readCount(text: string, max: number): Read<number> {
  const value = /^\d{1,16}$/.test(text) ? Number(text) : 0;
  return value >= 1 && value <= max ? { value } : { fault: '' };
}

export function readUrl(text: string): Read<string> {
  if (!URL.canParse(text)) return { fault: '' };
  const url = new URL(text);
  if (!/^https?:$/.test(url.protocol) || url.search !== '' || url.hash !== '' || url.username !== '')
    return { fault: '' };
  return { value: url.href.replace(/\/+$/, '') };
}
