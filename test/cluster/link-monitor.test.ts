/** Cuts between three servers. The pings use real sockets, and the test moves the clock. */
import { expect, onTestFinished, test } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import { listenForPeers } from '../../src/cluster/embedded-rpc-server.ts';
import { HttpPeerTransport } from '../../src/cluster/http-peer-transport.ts';
import { LinkMonitor } from '../../src/cluster/link-monitor.ts';
import { Peers } from '../../src/cluster/peer-client.ts';
import { fromWire, toWire } from '../../src/cluster/peer-encoding.ts';

const NAMES = ['a', 'b', 'c'];
/** Nothing listens on port 9 of loopback. */
const BLOCKED = 'http://127.0.0.1:9';

test.each([
  { blocked: [], cut: [0, 0, 0], minority: [] },
  { blocked: ['a→c', 'b→c', 'c→a', 'c→b'], cut: [1, 1, 2], minority: ['c'] },
  { blocked: ['b→a', 'c→a'], cut: [2, 1, 1], minority: ['a'] },
  { blocked: ['b→a', 'b→c'], cut: [1, 2, 1], minority: ['b'] },
  { blocked: ['a→b', 'b→a'], cut: [1, 1, 0], minority: [] },
])('with $blocked blocked, the minority is $minority', async ({ blocked, cut, minority }) => {
  let now = 0;
  const servers = await Promise.all(
    NAMES.map(async (name) => {
      const peers = new Peers(systemEnvironment(), new HttpPeerTransport({}, silentLogger));
      const links = new LinkMonitor(name, { ...systemEnvironment(), monotonic: () => now }, peers, silentLogger);
      const answer = async (_method: string, body: Uint8Array) => {
        const [, [caller]] = fromWire(body) as [unknown, [string]];
        return { body: toWire(links.isUnreachable(caller)), unsent: () => {} };
      };
      const { url, close } = await listenForPeers({ present: [], knows: () => true, answer }, '127.0.0.1', 0, () => {});
      onTestFinished(() => peers.close().then(close));
      return { name, url, links };
    }),
  );
  for (const from of servers) {
    const addressOf = (to: typeof from) =>
      (blocked as string[]).includes(`${from.name}→${to.name}`) ? BLOCKED : to.url;
    const others = servers.filter((to) => to !== from);
    from.links.watch(others.map((to) => ({ name: to.name, address: addressOf(to), secret: '' })));
  }
  for (; now <= 10_000; now += 1_000) for (const { links } of servers) await links.pingAll();
  expect(servers.map(({ links }) => links.cut.length)).toEqual(cut);
  expect(servers.filter(({ links }) => links.isInMinority).map(({ name }) => name)).toEqual(minority);
});
