import { onTestFinished } from 'vitest';
import { TcpProxy } from '../../support/tcp-proxy.ts';

/** Starts a proxy in front of a server, until the current test ends. */
export async function startProxy(serverUrl: string): Promise<TcpProxy & { readonly url: string }> {
  const proxy = new TcpProxy(new URL(serverUrl).host);
  onTestFinished(() => proxy.close());
  return Object.assign(proxy, { url: `http://127.0.0.1:${await proxy.listen()}` });
}
