// Generated from standby-thread.ts by `npm run generate:standby`. Do not edit.
export const PROGRAM: string = `
"use strict";
var __create = Object.create;
var __defProp = Object.defineProperty;
var __getOwnPropDesc = Object.getOwnPropertyDescriptor;
var __getOwnPropNames = Object.getOwnPropertyNames;
var __getProtoOf = Object.getPrototypeOf;
var __hasOwnProp = Object.prototype.hasOwnProperty;
var __copyProps = (to, from, except, desc) => {
  if (from && typeof from === "object" || typeof from === "function") {
    for (let key of __getOwnPropNames(from))
      if (!__hasOwnProp.call(to, key) && key !== except)
        __defProp(to, key, { get: () => from[key], enumerable: !(desc = __getOwnPropDesc(from, key)) || desc.enumerable });
  }
  return to;
};
var __toESM = (mod, isNodeMode, target) => (target = mod != null ? __create(__getProtoOf(mod)) : {}, __copyProps(
  // If the importer is in node compatibility mode or this is not an ESM
  // file that has been converted to a CommonJS file using a Babel-
  // compatible transform (i.e. "__esModule" has not been set), then set
  // "default" to the CommonJS "module.exports" for node compatibility.
  isNodeMode || !mod || !mod.__esModule ? __defProp(target, "default", { value: mod, enumerable: true }) : target,
  mod
));

// standby-thread.ts
var import_node_http = require("node:http");
var import_node_https = require("node:https");
var import_node_tls = require("node:tls");
var import_node_worker_threads = require("node:worker_threads");

// address-cache.ts
var import_node_dns = __toESM(require("node:dns"), 1);
var LOOKUP_MS = 250;
var AddressCache = class {
  /** The answer of the latest successful lookup. Empty before the first. */
  addresses = [];
  /** The lookup in flight. All connections share it, so that lookups do not pile up in the pool. */
  #pending = null;
  /** The \`lookup\` option for connections to the host. */
  lookup = (host, options, callback) => {
    let timer;
    this.#pending ??= this.#resolve(host, options).finally(() => this.#pending = null);
    const previous = new Promise((resolve) => {
      if (this.addresses.length > 0) timer = setTimeout(resolve, LOOKUP_MS, this.addresses);
    });
    Promise.race([this.#pending, previous]).finally(() => clearTimeout(timer)).then(
      (all) => options.all ? callback(null, all) : callback(null, all[0].address, all[0].family),
      (error) => callback(error, [])
    );
  };
  async #resolve(host, options) {
    this.addresses = await new Promise(
      (resolve, reject) => import_node_dns.default.lookup(host, { ...options, all: true }, (error, all) => error ? reject(error) : resolve(all))
    );
    return this.addresses;
  }
};

// standby-thread.ts
var LINGER_MS = 25;
var LONGEST_PERIOD_MS = 3e3;
var CALL_MS = 1e4;
function send({ request, tunnel }, { lookup }, body) {
  const signal = AbortSignal.timeout(CALL_MS);
  const open = (options) => (options.protocol === "https:" ? import_node_https.request : import_node_http.request)({ ...options, lookup, signal }).on("error", () => {
  });
  const post = (more) => open({ ...request, ...more }).on("response", (answer) => answer.resume()).end(body);
  if (tunnel === null) return void post({ agent: false });
  open(tunnel).end().on("connect", ({ statusCode }, socket) => {
    if (statusCode !== 200) return void socket.destroy();
    const { path: _, ...tls } = request;
    post({ defaultPort: 443, createConnection: () => (0, import_node_tls.connect)({ ...tls, socket }) });
  });
}
function serve({ port, leaseMs, callBytes }) {
  const periodMs = Math.min(leaseMs / 10, LONGEST_PERIOD_MS);
  const covers = /* @__PURE__ */ new Map();
  const addressCache = new AddressCache();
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
      if (bytes > 0) send(route, addressCache, JSON.stringify(call));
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
    if (latest !== null) addressCache.addresses = latest.addresses;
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
