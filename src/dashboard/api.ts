/** Calls to the HTTP API. */

import type { TaskInfo } from '../api/queue.ts';
import { BULK_MS } from '../core/bounds.ts';

/** In JSON, bytes are base64. */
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

/** The API key is stored until the tab is closed. */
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

/** A shell command that calls this server. Without `--url`, it would call the server at the default address. */
export const commandOf = (words: string): string =>
  `npx ebbmark ${words}${SERVER_URL === 'http://127.0.0.1:8080' ? '' : ` --url '${SERVER_URL}'`}`;

/** How long a call waits for its answer. A read may wait for a failover, and a change may concern millions of tasks. */
const TIMEOUT_MS = { read: 20_000, change: BULK_MS };
/** Smaller clock differences are ignored, because the `Date` header has only whole seconds and arrives with a delay. */
const SKEW_MS = 5_000;

let skewMs = 0;
/** The current time on the server's clock, in milliseconds since 1970. The browser's clock may be wrong. */
export const serverNow = (): number => Date.now() + skewMs;

/**
 * A browser repeats a call by itself, even a POST, if a reused connection breaks before the answer. So each POST has an
 * idempotency key. `randomUUID` would not do, because pages over plain HTTP lack it.
 */
const newIdempotencyKey = (): string => crypto.getRandomValues(new Uint32Array(4)).join('-');

/** @returns the answer, and its length in characters */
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
  // /readyz answers with an error status, but its body has the reasons.
  if ((response.ok && answer !== undefined) || answer?.ready === false)
    return { answer: answer as T, length: text.length };
  if (response.status === 401 && key !== null) storeKey(null, true);
  const fallback = `A proxy has answered in place of the server, with the status ${response.status}.`;
  // A gateway's own error may be JSON with a `code` too, and says nothing about what the server has done.
  const isOwn = response.headers.get('content-type')?.includes('problem+json') && typeof answer?.code === 'string';
  throw isOwn ? new CallError(answer.code!, answer.detail ?? fallback) : new CallError('unreachable', fallback);
}

/** Undefined: the text is not JSON. */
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
