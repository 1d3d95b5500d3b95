/**
 * Keeps the crawler away from private networks, to which a hostile page could link (server-side request forgery).
 * The check is part of each connection's DNS lookup, so a name cannot change its address after the check.
 */
import type { LookupAddress } from 'node:dns';
import { lookup as dnsLookup } from 'node:dns/promises';
import { isIP, type LookupFunction } from 'node:net';
import ipaddr from 'ipaddr.js';
import { buildConnector } from 'undici';

export class AddressRefused extends Error {}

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

/** A connector for undici. It refuses a name if any of its addresses is not public. */
export function guardedConnector(
  allowPrivate = false,
  addressesOf = (name: string): Promise<LookupAddress[]> => dnsLookup(name, { all: true }),
): buildConnector.connector {
  const refusalOf = (address: string): AddressRefused | null => {
    const range = allowPrivate ? null : addressFault(address);
    return range ? new AddressRefused(`${address} is ${range}; to crawl it anyway, add --allow-private`) : null;
  };
  const lookup: LookupFunction = (name, _, callback) => {
    addressesOf(name).then(
      (found) => callback(found.map(({ address }) => refusalOf(address)).find(Boolean) ?? null, found),
      (error) => callback(error, []),
    );
  };
  // With autoSelectFamily, Node asks for all addresses of a name.
  // Offers only HTTP/1.1, because `fetch.ts` detects resets and oversized headers only there.
  const connect = buildConnector({ lookup, autoSelectFamily: true, allowH2: false });
  return (target, callback) => {
    // Node looks up no literal address.
    const refusal = isIP(target.hostname) ? refusalOf(target.hostname) : null;
    if (refusal === null) connect(target, callback);
    else callback(refusal, null);
  };
}
