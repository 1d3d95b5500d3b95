/**
 * Parses the address of a keyspace:
 *
 *     cassandra://host1,host2:9042/keyspace?dc=datacenter1&replication=3&consistency=local&shards=32
 *
 * Addresses appear in logs, so they must not contain secrets. User, password and certificates have their own settings.
 */
import { readFileSync } from 'node:fs';
import type { ConnectionOptions } from 'node:tls';
import { KEYSPACE_SHARDS } from '../../../core/bounds.ts';
import { invalid } from '../../../core/errors.ts';

export const DEFAULT_PORT = 9042;

export interface CassandraAddress {
  /** The contact points. The driver discovers the other nodes through them. IPv6 addresses are in brackets. */
  readonly hosts: readonly string[];
  /** The CQL port of all nodes. Nodes publish their addresses, but not their ports. */
  readonly port: number;
  readonly keyspace: string;
  /** The datacenter that this server connects to. Null: the cluster's only datacenter. */
  readonly dc: string | null;
  /**
   * The replication factor: one number for `dc`, or one for each datacenter. A server refuses to open a keyspace that
   * has more copies than this. If the value is null, the server accepts any number. A new keyspace then gets three
   * copies, or fewer if `dc` has fewer nodes.
   */
  readonly replication: number | Readonly<Record<string, number>> | null;
  /**
   * The scope of quorums. All servers of a keyspace must use the same value, so the keyspace stores it.
   * - `local`: a quorum counts only the nodes in `dc`. All servers must run in that datacenter.
   * - `global`: a quorum counts the nodes of all datacenters. Servers may run in any of them.
   */
  readonly consistency: 'local' | 'global';
  /** The number of shards, which never changes. Null: the keyspace's own number, or the default for a new keyspace. */
  readonly shards: number | null;
}

/** User, password and certificates for Cassandra. */
export interface CassandraCredentials {
  readonly user?: string;
  readonly password?: string;
  /** The path of a file with the password. A final line break is ignored. */
  readonly passwordFile?: string;
  /** A file with CA certificates (PEM) for the nodes. If set, connections are encrypted. */
  readonly tlsCa?: string;
  /** The client certificate (PEM file). `tlsKey` is its private key. */
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  /** `false` accepts a node certificate that does not name the node's address. */
  readonly tlsVerifyHost?: boolean;
}

const EXAMPLE = 'cassandra://10.0.0.1,10.0.0.2/ebbmark?dc=datacenter1&replication=3';
const PARAMETERS = ['dc', 'replication', 'consistency', 'shards'];
const KEYSPACE = /^[a-z][a-z0-9_]{0,47}$/;
const HOST = /^(?:\[([0-9a-f:.]+)\]|([a-z0-9](?:[a-z0-9._-]*[a-z0-9])?))(?::(\d{1,5}))?$/i;

/** Parses a `cassandra://` address. @throws QueueError `invalid-input` that names the value, the rule and an example */
export function parseCassandraAddress(text: string): CassandraAddress {
  const match = /^cassandra:\/\/([^/?#]*)(?:\/([^?#]*))?(?:\?([^#]*))?$/.exec(text);
  const authority = match?.[1] ?? '';
  if (authority.includes('@')) {
    // The text before the @ may be a password, so the error does not show it.
    throw invalid(
      'store',
      'cassandra://…@…',
      'an address without user and password. Pass them with --cassandra-user and --cassandra-password-file',
      EXAMPLE,
    );
  }
  if (match === null || authority === '') {
    throw invalid('store', text, 'the address of a keyspace, cassandra://HOST[,HOST…]/KEYSPACE', EXAMPLE);
  }
  const keyspace = match[2] ?? '';
  if (!KEYSPACE.test(keyspace)) {
    throw invalid('store', keyspace, 'a keyspace: a letter, then up to 47 of a-z, 0-9 and _', EXAMPLE);
  }
  return { ...readHosts(authority), keyspace, ...readParameters(match[3] ?? '') };
}

function readHosts(authority: string): Pick<CassandraAddress, 'hosts' | 'port'> {
  const ports = new Set<number>();
  const hosts = authority.split(',').map((text) => {
    const match = HOST.exec(text);
    const port = Number(match?.[3] ?? DEFAULT_PORT);
    if (match === null || port < 1 || port > 65_535) {
      const rule = 'a host: a name or an address, IPv6 in brackets, with a port or without';
      throw invalid('store', text, rule, '[::1]:9042');
    }
    if (match[3] !== undefined) ports.add(port);
    return match[2] ?? `[${match[1]}]`;
  });
  if (ports.size > 1) throw invalid('store', authority, 'a list of hosts with one port for all', 'host1,host2:9042');
  return { hosts, port: [...ports][0] ?? DEFAULT_PORT };
}

function readParameters(query: string): Pick<CassandraAddress, 'dc' | 'replication' | 'consistency' | 'shards'> {
  const parameters = new URLSearchParams(query);
  for (const name of new Set(parameters.keys())) {
    if (!PARAMETERS.includes(name)) throw invalid('store', name, `one of ${PARAMETERS.join(', ')}`, EXAMPLE);
    if (parameters.getAll(name).length > 1) throw invalid('store', name, 'allowed more than once', EXAMPLE);
  }
  const dc = parameters.get('dc');
  if (dc !== null && !isName(dc)) throw invalid('store', dc, 'the name of a datacenter (dc)', 'dc=datacenter1');
  const consistency = parameters.get('consistency') ?? 'local';
  if (consistency !== 'local' && consistency !== 'global') {
    throw invalid('store', consistency, 'a consistency: local or global', 'consistency=local');
  }
  const replication = readReplication(parameters.get('replication'));
  return { dc, replication, consistency, shards: readShards(parameters.get('shards')) };
}

function readShards(text: string | null): number | null {
  if (text === null) return null;
  const { min, max } = KEYSPACE_SHARDS;
  if (/^\d+$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text);
  throw invalid('store', text, `a number of shards from ${min} to ${max}`, 'shards=256');
}

function readReplication(text: string | null): CassandraAddress['replication'] {
  if (text === null) return null;
  const refuse = () =>
    invalid(
      'store',
      text,
      'a number of copies from 1 to 99, or one number for each datacenter',
      'replication=dc1:3,dc2:3',
    );
  if (!text.includes(':')) return readFactor(text) ?? fail(refuse());
  const factors: Record<string, number> = {};
  for (const part of text.split(',')) {
    const at = part.lastIndexOf(':');
    const name = part.slice(0, Math.max(at, 0));
    const count = readFactor(part.slice(at + 1));
    if (!isName(name) || count === null || name in factors) throw refuse();
    factors[name] = count;
  }
  return factors;
}

const readFactor = (text: string): number | null => (/^[1-9]\d?$/.test(text) ? Number(text) : null);
/** Whether a name is safe between quotes in CQL. */
const isName = (text: string): boolean => /^[\w.-]{1,100}$/.test(text);

function fail(error: Error): never {
  throw error;
}

/** The address for messages. People paste it into commands, so it keeps the options that an existing keyspace needs. */
export function describeAddress({ hosts, port, keyspace, dc, consistency }: CassandraAddress): string {
  const options = [...(dc === null ? [] : [`dc=${dc}`]), ...(consistency === 'global' ? ['consistency=global'] : [])];
  const query = options.length === 0 ? '' : `?${options.join('&')}`;
  return `cassandra://${hosts.join(',')}${port === DEFAULT_PORT ? '' : `:${port}`}/${keyspace}${query}`;
}

/** Credentials in the form that the driver expects. */
export interface Access {
  readonly credentials?: { readonly username: string; readonly password: string };
  readonly sslOptions?: ConnectionOptions;
}

/**
 * Reads passwords and certificates from their files.
 * @throws QueueError `invalid-input` if a file cannot be read, or settings contradict each other
 */
export function readAccess(given: CassandraCredentials): Access {
  const { user } = given;
  if (given.password !== undefined && given.passwordFile !== undefined) {
    throw invalid(
      'password',
      '…',
      'allowed together with a password file. Set only one of them',
      'password file /run/secrets/cassandra',
    );
  }
  const password = given.password ?? readText('passwordFile', given.passwordFile)?.replace(/\r?\n$/, '');
  if ((user === undefined) !== (password === undefined)) {
    throw invalid('user', user ?? null, 'given together with a password', 'user ebbmark and a password file');
  }
  const sslOptions = readTls(given);
  return {
    ...(user === undefined || password === undefined ? {} : { credentials: { username: user, password } }),
    ...(sslOptions === null ? {} : { sslOptions }),
  };
}

function readTls(given: CassandraCredentials): ConnectionOptions | null {
  const { tlsCa, tlsCert, tlsKey } = given;
  if ((tlsCert === undefined) !== (tlsKey === undefined)) {
    throw invalid('tlsCert', tlsCert ?? null, 'given together with its key (tlsKey)', 'client.crt and client.key');
  }
  if (tlsCa === undefined) {
    if (tlsCert === undefined) return null;
    throw invalid('tlsCert', tlsCert, 'given together with the CA certificate of the nodes (tlsCa)', 'ca.crt');
  }
  const ca = readText('tlsCa', tlsCa)!;
  const own = tlsCert === undefined ? {} : { cert: readText('tlsCert', tlsCert)!, key: readText('tlsKey', tlsKey)! };
  // `tlsVerifyHost: false` skips only the check of the host name. The certificate must still come from the CA, because
  // `rejectUnauthorized` is always true.
  const names = given.tlsVerifyHost === false ? { checkServerIdentity: () => undefined } : {};
  return { ca, ...own, rejectUnauthorized: true, ...names };
}

function readText(setting: string, path: string | undefined): string | undefined {
  if (path === undefined) return undefined;
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code ?? 'error';
    throw invalid(setting, path, `a file that can be read (${code})`, '/run/secrets/cassandra');
  }
}
