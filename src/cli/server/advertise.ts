import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os';

type Interfaces = NodeJS.Dict<readonly Pick<NetworkInterfaceInfo, 'address' | 'family' | 'internal'>[]>;

/**
 * The URL that other servers use for this one. A server that listens on all addresses takes the machine's first address
 * beside loopback.
 * @param host the address in the setting `listen`
 * @param url the URL that Fastify reports. It does not tell `0.0.0.0` from `127.0.0.1`
 */
export function advertisedUrl(host: string, url: string, interfaces: Interfaces = networkInterfaces()): string {
  if (host !== '0.0.0.0' && host !== '::') return url;
  const outer = Object.values(interfaces)
    .flatMap((some) => some ?? [])
    .filter(({ internal, address }) => !internal && !address.startsWith('fe80:'));
  const v4 = outer.find(({ family }) => family === 'IPv4');
  const v6 = host === '::' ? outer.find(({ family }) => family === 'IPv6') : undefined;
  const advertised = new URL(url);
  advertised.hostname = v4?.address ?? (v6 === undefined ? '127.0.0.1' : `[${v6.address}]`);
  return advertised.origin;
}
