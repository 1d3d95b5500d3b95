/**
 * The program of the standby thread (`standby.ts`). The thread ignores answers and errors. It repeats its calls anyway,
 * and `LeaseExtender` checks each lease once the event loop is free.
 *
 * The client runs a copy of this file from a string, because a bundler would miss a separate file. So import little,
 * and run `npm run generate:standby` after a change of this file or its imports.
 */
import { request as httpRequest } from 'node:http';
import { request as httpsRequest, type RequestOptions } from 'node:https';
import { type ConnectionOptions, connect } from 'node:tls';
import { parentPort, receiveMessageOnPort } from 'node:worker_threads';
import { AddressCache } from './address-cache.ts';
import type { PlainRoute } from './http-transport.ts';
import type { Join, Update } from './standby.ts';

/** The shortest time between two calls with settlements, so that those due at nearly the same time share a call. */
const LINGER_MS = 25;
const LONGEST_PERIOD_MS = 3_000;
const CALL_MS = 10_000;

/** The body of a `settle` call: a list of items for each kind of settlement. */
type Call = Record<string, unknown[]>;
/** Four entries of `Update.changes`. A `from` of null deletes the cover. */
type Change = [leaseId: string, from: number | null, until: number, body: string | null];

function send({ request, tunnel }: PlainRoute, { lookup }: AddressCache, body: string): void {
  const signal = AbortSignal.timeout(CALL_MS);
  const open = (options: RequestOptions) =>
    (options.protocol === 'https:' ? httpsRequest : httpRequest)({ ...options, lookup, signal }).on('error', () => {});
  const post = (more: RequestOptions) =>
    open({ ...request, ...more })
      .on('response', (answer) => answer.resume())
      .end(body);
  if (tunnel === null) return void post({ agent: false });
  open(tunnel)
    .end()
    .on('connect', ({ statusCode }, socket) => {
      if (statusCode !== 200) return void socket.destroy();
      const { path: _, ...tls } = request;
      post({ defaultPort: 443, createConnection: () => connect({ ...(tls as ConnectionOptions), socket }) });
    });
}

/** Keeps the covers of one standby, until its port closes. */
function serve({ port, leaseMs, callBytes }: Join): void {
  const periodMs = Math.min(leaseMs / 10, LONGEST_PERIOD_MS);
  const covers = new Map<string, { from: number; readonly until: number; readonly body: string | null }>();
  const addressCache = new AddressCache();
  let route: PlainRoute;
  let timer: NodeJS.Timeout | undefined;
  let ticksAt = Number.POSITIVE_INFINITY;
  let isClosed = false;

  function tickBy(at: number): void {
    if (at >= ticksAt || isClosed) return;
    clearTimeout(timer);
    ticksAt = at;
    timer = setTimeout(tick, at - Date.now());
  }

  function tick(): void {
    // Reads waiting messages first, because they may take a settlement back.
    for (let next = receiveMessageOnPort(port); next; next = receiveMessageOnPort(port)) apply(next.message);
    const now = Date.now();
    let call: Call = {};
    let bytes = 0;
    let nextAt = now + periodMs;
    const flush = (): void => {
      if (bytes > 0) send(route, addressCache, JSON.stringify(call));
      call = {};
      bytes = 0;
    };
    for (const [leaseId, cover] of covers) {
      if (now >= cover.until) continue;
      if (cover.from <= now) {
        const own: Call = cover.body ? JSON.parse(cover.body) : { extend: [{ leaseId, leaseMs }] };
        const [kind, items] = Object.entries(own)[0]!;
        call[kind] ??= [];
        call[kind].push(...items);
        cover.from = now + periodMs / 2;
        bytes += callBytes.item + Buffer.byteLength(cover.body ?? '');
        if (bytes >= callBytes.all) flush();
      }
      if (cover.body) nextAt = Math.min(nextAt, Math.max(cover.from, now + LINGER_MS));
    }
    flush();
    ticksAt = Number.POSITIVE_INFINITY;
    tickBy(nextAt);
  }

  function apply({ changes, route: latest }: Update): void {
    route = latest ?? route;
    if (latest !== null) addressCache.addresses = latest.addresses;
    for (let at = 0; at < changes.length; at += 4) {
      const [leaseId, from, until, body] = changes.slice(at, at + 4) as Change;
      if (from === null) covers.delete(leaseId);
      else {
        covers.set(leaseId, { from, until, body });
        if (body !== null) tickBy(from);
      }
    }
  }

  port.on('message', apply).on('close', () => {
    isClosed = true;
    clearTimeout(timer);
  });
  tick();
}

parentPort!.on('message', serve);
