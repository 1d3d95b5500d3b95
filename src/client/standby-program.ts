// Generated from standby-thread.ts by `npm run generate:standby`. Do not edit.
export const PROGRAM: string = `
'use strict';
var import_node_http = require("node:http");
var import_node_https = require("node:https");
var import_node_tls = require("node:tls");
var import_node_worker_threads = require("node:worker_threads");
const LINGER_MS = 25;
const LONGEST_PERIOD_MS = 3e3;
const CALL_MS = 1e4;
const open = (options, signal) => (options.protocol === "https:" ? import_node_https.request : import_node_http.request)({ ...options, signal }).on("error", () => {
});
function send({ request, tunnel }, body, signal) {
  const post = (more) => open({ ...request, ...more }, signal).on("response", (answer) => answer.resume()).end(body);
  if (tunnel === null) return void post({ agent: false });
  open(tunnel, signal).end().on("connect", ({ statusCode }, socket) => {
    if (statusCode !== 200) return void socket.destroy();
    const { path: _, ...tls } = request;
    post({ defaultPort: 443, createConnection: () => (0, import_node_tls.connect)({ ...tls, socket }) });
  });
}
function serve({ port, leaseMs, callBytes }) {
  const periodMs = Math.min(leaseMs / 10, LONGEST_PERIOD_MS);
  const covers = /* @__PURE__ */ new Map();
  let route;
  let timer;
  let ticksAt = Number.POSITIVE_INFINITY;
  let isClosed = false;
  function tickBy(at) {
    if (at >= ticksAt || isClosed) return;
    clearTimeout(timer);
    ticksAt = at;
    timer = setTimeout(tick, at - Date.now());
  }
  function tick() {
    for (let next = (0, import_node_worker_threads.receiveMessageOnPort)(port); next; next = (0, import_node_worker_threads.receiveMessageOnPort)(port)) apply(next.message);
    const now = Date.now();
    let call = {};
    let bytes = 0;
    let nextAt = now + periodMs;
    const flush = () => {
      if (bytes > 0) send(route, JSON.stringify(call), AbortSignal.timeout(CALL_MS));
      call = {};
      bytes = 0;
    };
    for (const [leaseId, cover] of covers) {
      if (now >= cover.until) continue;
      if (cover.from <= now) {
        const own = cover.body ? JSON.parse(cover.body) : { extend: [{ leaseId, leaseMs }] };
        const [kind, items] = Object.entries(own)[0];
        call[kind] ??= [];
        call[kind].push(...items);
        cover.from = now + periodMs / 2;
        bytes += callBytes.item + Buffer.byteLength(cover.body ?? "");
        if (bytes >= callBytes.all) flush();
      }
      if (cover.body) nextAt = Math.min(nextAt, Math.max(cover.from, now + LINGER_MS));
    }
    flush();
    ticksAt = Number.POSITIVE_INFINITY;
    tickBy(nextAt);
  }
  function apply({ changes, route: latest }) {
    route = latest ?? route;
    for (let at = 0; at < changes.length; at += 4) {
      const [leaseId, from, until, body] = changes.slice(at, at + 4);
      if (from === null) covers.delete(leaseId);
      else {
        covers.set(leaseId, { from, until, body });
        if (body !== null) tickBy(from);
      }
    }
  }
  port.on("message", apply).on("close", () => {
    isClosed = true;
    clearTimeout(timer);
  });
  tick();
}
import_node_worker_threads.parentPort.on("message", serve);
`;
