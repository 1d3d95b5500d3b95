import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os';

type Interfaces = NodeJS.Dict<readonly Pick<NetworkInterfaceInfo, 'address' | 'family' | 'internal'>[]>;

/**
 * The URL at which other servers reach this one. If it listens on all addresses, the URL has the machine's first
 * non-loopback address.
 * @param host the address in the setting `listen`
 * @param url the URL that Fastify reports. It can show `127.0.0.1` although the server listens on `0.0.0.0`
 */
export function advertisedUrl(host: string, url: string, interfaces?: Interfaces): string {
  if (host !== '0.0.0.0' && host !== '::') return url;
  const outer = Object.values(interfaces ?? networkInterfaces())
    .flatMap((some) => some ?? [])
    .filter(({ internal, address }) => !internal && !address.startsWith('fe80:'));
  const v4 = outer.find(({ family }) => family === 'IPv4');
  const v6 = host === '::' ? outer.find(({ family }) => family === 'IPv6') : undefined;
  const advertised = new URL(url);
  advertised.hostname = v4?.address ?? (v6 === undefined ? '127.0.0.1' : `[${v6.address}]`);
  return advertised.origin;
}
