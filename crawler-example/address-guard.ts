/**
 * Keeps the crawler away from private networks. A page could link to an internal address (server-side request forgery). So only
 * public addresses are allowed.
 *
 * The check happens at three points, so that nothing can bypass it:
 *
 * - In the `lookup` of each connection. So the checked address is the one that is used, even if the DNS answer changes. If one
 *   address of a name is private, the name is refused.
 * - Before the connection, if the host is a literal address. Node does not call `lookup` for these.
 * - After the connection, on the address of the peer.
 *
 * A redirect is a new fetch, so it is checked too.
 */
import { lookup as dnsLookup } from 'node:dns/promises';
import { isIP, type LookupFunction, type Socket } from 'node:net';
import ipaddr from 'ipaddr.js';
import { buildConnector } from 'undici';

/** The beginning of each refusal's reason. */
export const REFUSED = 'address refused';

export class AddressRefused extends Error {
  override readonly name = 'AddressRefused';
  readonly code = 'ADDRESS_REFUSED';
  constructor(
    readonly address: string,
    readonly range: string,
  ) {
    super(`${REFUSED}: ${address} is ${range}`);
  }
}

/** All public IPv6 addresses are in 2000::/3. ipaddr.js also calls unknown ranges unicast. */
const GLOBAL_V6 = ipaddr.IPv6.parseCIDR('2000::/3');
const NAT64 = ipaddr.IPv6.parseCIDR('64:ff9b::/96');

/**
 * The range of an address that is not public, or null. If an IPv6 address contains an IPv4 address, that one is
 * checked. This includes NAT64 (64:ff9b::/96), through which an IPv6-only network reaches IPv4 servers.
 */
export function addressFault(address: string): string | null {
  if (!ipaddr.isValid(address)) return 'unreadable';
  const parsed = ipaddr.process(address);
  if (parsed instanceof ipaddr.IPv6) {
    if (parsed.match(NAT64)) return addressFault(new ipaddr.IPv4(parsed.toByteArray().slice(12)).toString());
    if (parsed.range() === 'unicast' && !parsed.match(GLOBAL_V6)) return 'unassigned';
  }
  return parsed.range() === 'unicast' ? null : parsed.range();
}

/** Replaces the DNS answer for some names, like `--resolve` of curl. */
export interface ResolveRule {
  /** A host name, or `*.` and a suffix. */
  readonly host: string;
  readonly address: string;
}

/** @throws Error that names the value, the rule and an example */
export function parseResolveRule(text: string): ResolveRule {
  const colon = text.indexOf(':');
  const host = text.slice(0, colon).trim().toLowerCase();
  const address = text.slice(colon + 1).trim();
  if (colon < 1 || isIP(address) === 0) {
    throw new Error(`"${text}" is not HOST:ADDRESS; for example: *.docs.test:127.0.0.1`);
  }
  return { host, address };
}

/** Reads the lines of a hosts file: an address, then names. */
export function parseHostsFile(text: string): readonly ResolveRule[] {
  const rules: ResolveRule[] = [];
  for (const line of text.split(/\r?\n/)) {
    const [address, ...names] = line.replace(/#.*/, '').trim().split(/\s+/);
    if (address === undefined || address === '') continue;
    for (const name of names) rules.push(parseResolveRule(`${name}:${address}`));
  }
  return rules;
}

function matching(rules: readonly ResolveRule[], host: string): readonly string[] {
  return rules
    .filter((rule) => (rule.host.startsWith('*.') ? host.endsWith(rule.host.slice(1)) : host === rule.host))
    .map((rule) => rule.address);
}

export interface GuardOptions {
  /** Allows private addresses, for crawls of your own network and for tests. */
  readonly allowPrivate: boolean;
  readonly resolve: readonly ResolveRule[];
  /** The time limit for a connection, in milliseconds. */
  readonly connectTimeoutMs: number;
  /** Finds the addresses of a name. Default: the system's resolver. */
  readonly addressesOf?: (hostname: string) => Promise<readonly string[]>;
}

const systemAddresses = async (hostname: string): Promise<readonly string[]> =>
  (await dnsLookup(hostname, { all: true })).map((found) => found.address);

/** A connector for undici that only connects to public addresses. */
export function guardedConnector(options: GuardOptions): buildConnector.connector {
  const addressesOf = options.addressesOf ?? systemAddresses;
  const check = (address: string): void => {
    const range = options.allowPrivate ? null : addressFault(address);
    if (range !== null) throw new AddressRefused(address, range);
  };

  const lookup: LookupFunction = (hostname, lookupOptions, callback) => {
    const ruled = matching(options.resolve, hostname.toLowerCase().replace(/\.$/, ''));
    Promise.resolve(ruled.length > 0 ? ruled : addressesOf(hostname)).then(
      (addresses) => {
        const found = addresses.map((address) => ({ address, family: address.includes(':') ? 6 : 4 }));
        try {
          for (const { address } of found) check(address);
        } catch (error) {
          callback(error as AddressRefused, '', 4);
          return;
        }
        const first = found[0];
        if (first === undefined) callback(Object.assign(new Error('no address'), { code: 'ENOTFOUND' }), '', 4);
        else if (lookupOptions.all) callback(null, found);
        else callback(null, first.address, first.family);
      },
      (error: NodeJS.ErrnoException) => callback(error, '', 4),
    );
  };

  const connect = buildConnector({ timeout: options.connectTimeoutMs, lookup, autoSelectFamily: true });
  return (target, callback) => {
    const hostname = target.hostname.replace(/^\[|\]$/g, '');
    const done = callback as (error: Error | null, socket: Socket | null) => void;
    try {
      if (ipaddr.isValid(hostname)) check(hostname);
    } catch (error) {
      done(error as AddressRefused, null);
      return;
    }
    connect(target, ((error: Error | null, socket: Socket | null) => {
      if (error !== null || socket === null) return done(error, socket);
      try {
        if (socket.remoteAddress !== undefined) check(socket.remoteAddress);
      } catch (refused) {
        socket.destroy();
        return done(refused as AddressRefused, null);
      }
      done(null, socket);
    }) as typeof callback);
  };
}
