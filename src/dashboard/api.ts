/** Calls to the HTTP API. */

import type { TaskInfo } from '../api/queue.ts';
import { BULK_MS } from '../core/bounds.ts';

/** A task as the HTTP API returns it, with bytes in base64 fields. */
export type WireTask = TaskInfo & Partial<Readonly<Record<`${'payload' | 'result' | 'progress'}Base64`, string>>>;

/** A refused call, or a server that does not answer. */
export class CallError extends Error {
  /** The code of the problem document, or `unreachable` if no server has answered. */
  readonly code: string;
  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

/** The name of the API key's entry in `sessionStorage`, which lasts until the tab is closed. */
const KEY = 'ebbmark-key';
export const storedKey = (): string | null => sessionStorage.getItem(KEY);
/** Whether the last key was refused. */
export let isRefused = false;
export function storeKey(key: string | null, refused = false): void {
  isRefused = refused;
  if (key === null) sessionStorage.removeItem(KEY);
  else sessionStorage.setItem(KEY, key);
  window.dispatchEvent(new Event('key'));
}

export interface Query {
  readonly [name: string]: string | number | null | undefined;
}

/** `path('topics', 'crawl/a')` is `v1/topics/crawl%2Fa`. */
export const path = (...parts: readonly string[]): string => `v1/${parts.map(encodeURIComponent).join('/')}`;

/** The query of a URL, without the empty values. */
export function queryText(query: Query): string {
  const set = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== '');
  return new URLSearchParams(set.map(([name, value]) => [name, String(value)])).toString();
}

export const withQuery = (path: string, query: Query): string => [path, queryText(query)].filter(Boolean).join('?');

const SERVER_URL = new URL('..', location.href).href.replace(/\/$/, '');

/** Builds a CLI command for this server. It adds `--url`, unless the server is at the CLI's default address. */
export const commandOf = (words: string): string =>
  `npx ebbmark ${words}${SERVER_URL === 'http://127.0.0.1:8080' ? '' : ` --url '${SERVER_URL}'`}`;

/** How long a call waits for its answer. A read may wait for a failover, and a change may concern millions of tasks. */
const TIMEOUT_MS = { read: 20_000, change: BULK_MS };
/** `serverNow` ignores a clock skew up to this size, because the `Date` header arrives late and lacks milliseconds. */
const SKEW_MS = 5_000;

let skewMs = 0;
/** The current time on the server's clock, in milliseconds since 1970. The browser's clock may be wrong. */
export const serverNow = (): number => Date.now() + skewMs;

/**
 * Makes the idempotency key for a change, which a browser may resend by itself if a reused connection breaks. It avoids
 * `randomUUID`, because pages over plain HTTP lack that function.
 */
export const newIdempotencyKey = (): string => crypto.getRandomValues(new Uint32Array(4)).join('-');

/** Calls the API. Returns the parsed answer, and the length of its text in characters. */
export async function request<T>(method: string, path: string, body?: object, signal?: AbortSignal) {
  const key = storedKey();
  const late = new AbortController();
  const timer = setTimeout(() => late.abort(), TIMEOUT_MS[method === 'GET' ? 'read' : 'change']);
  let response: Response;
  let text: string;
  try {
    response = await fetch(`../${path}`, {
      method,
      headers: {
        accept: 'application/json',
        ...(key !== null && { authorization: `Bearer ${key}` }),
        ...(method === 'POST' && { 'idempotency-key': newIdempotencyKey() }),
        ...(body && { 'content-type': 'application/json' }),
      },
      ...(body && { body: JSON.stringify(body) }),
      signal: AbortSignal.any([late.signal, ...(signal ? [signal] : [])]),
    });
    const aheadMs = Date.parse(response.headers.get('date') ?? '') - Date.now();
    skewMs = Math.abs(aheadMs) > SKEW_MS ? aheadMs : 0;
    text = await response.text();
  } catch {
    throw new CallError('unreachable', 'The server does not answer.');
  } finally {
    clearTimeout(timer);
  }
  const answer = response.status === 204 ? null : parsed(text);
  // Also accepts the error status of /readyz, because its body says why the server is not ready.
  if ((response.ok && answer !== undefined) || answer?.ready === false)
    return { answer: answer as T, length: text.length };
  if (response.status === 401 && key !== null) storeKey(null, true);
  const fallback = `A proxy has answered in place of the server, with the status ${response.status}.`;
  // Checks the content type to recognise the server's own errors, because a proxy's JSON may have a `code` too.
  const isOwn = response.headers.get('content-type')?.includes('problem+json') && typeof answer?.code === 'string';
  throw isOwn ? new CallError(answer.code!, answer.detail ?? fallback) : new CallError('unreachable', fallback);
}

/** Parses the body of an answer. Returns undefined if it is not JSON. */
function parsed(
  text: string,
): { readonly ready?: boolean; readonly code?: string; readonly detail?: string } | undefined {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * Calls the API, and returns the parsed answer.
 * @param path relative to the server's root, which is the parent of the dashboard's `ui/`
 * @throws CallError
 */
export const call = async <T = unknown>(
  method: string,
  path: string,
  body?: object,
  signal?: AbortSignal,
): Promise<T> => (await request<T>(method, path, body, signal)).answer;
