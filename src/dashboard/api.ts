/** Calls to the HTTP API, and a hook that polls it. */
import { useEffect, useState } from 'preact/hooks';
import type { TaskInfo } from '../api/queue.ts';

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

export function withQuery(path: string, query: Query): string {
  const set = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== '');
  return set.length === 0 ? path : `${path}?${new URLSearchParams(set.map(([name, value]) => [name, String(value)]))}`;
}

/**
 * @param path relative to the top of the server, which is one level up
 * @throws CallError
 */
export async function call<T = unknown>(method: string, path: string, body?: object, signal?: AbortSignal): Promise<T> {
  const key = storedKey();
  const response = await fetch(`../${path}`, {
    method,
    headers: {
      accept: 'application/json',
      ...(key !== null && { authorization: `Bearer ${key}` }),
      ...(body && { 'content-type': 'application/json' }),
    },
    ...(body && { body: JSON.stringify(body) }),
    ...(signal && { signal }),
  }).catch((error: Error) => {
    throw error.name === 'AbortError' ? error : new CallError('unreachable', 'The server does not answer.');
  });
  const answer = response.status === 204 ? null : await response.json().catch(() => null);
  // /readyz answers with an error status, but its body has the reasons.
  if (response.ok || answer?.ready === false) return answer as T;
  if (response.status === 401 && key !== null) storeKey(null, true);
  throw new CallError(answer?.code ?? 'unreachable', answer?.detail ?? `The server has answered ${response.status}.`);
}

/** Called after a change, so that the page reads all of its data again. */
export const refresh = (): boolean => window.dispatchEvent(new Event('refresh'));

export interface Live<T> {
  readonly data: T | null;
  readonly error: CallError | null;
  /** The time of the last successful read, in milliseconds since 1970. */
  readonly at: number;
  /** False: the data are those of an earlier path. */
  readonly isCurrent: boolean;
}

/**
 * Reads a path repeatedly: again after each answer, with some jitter, and never while the tab is hidden. When the path changes, the
 * old data stay until the first answer arrives.
 * @param path null: read nothing
 */
export function useLive<T>(path: string | null, everyMs = 5_000): Live<T> {
  const [live, setLive] = useState<Omit<Live<T>, 'isCurrent'> & { readonly of?: string }>({
    data: null,
    error: null,
    at: 0,
  });
  useEffect(() => {
    if (path === null) return;
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let [isLoading, isStale] = [false, false];
    const load = async (): Promise<void> => {
      isStale = isLoading;
      if (isLoading || document.hidden) return;
      clearTimeout(timer);
      isLoading = true;
      try {
        const data = await call<T>('GET', path, undefined, stop.signal);
        setLive({ data, error: null, at: Date.now(), of: path });
      } catch (error) {
        if (stop.signal.aborted) return;
        const { code } = error as CallError;
        // The page stops showing a task or topic that no longer exists.
        setLive((old) => ({ ...old, data: code.endsWith('-found') ? null : old.data, error: error as CallError }));
      }
      isLoading = false;
      if (stop.signal.aborted) return;
      if (isStale) void load();
      else timer = setTimeout(load, everyMs * (0.8 + 0.4 * Math.random()));
    };
    void load();
    window.addEventListener('refresh', load);
    document.addEventListener('visibilitychange', load);
    return () => {
      stop.abort();
      clearTimeout(timer);
      window.removeEventListener('refresh', load);
      document.removeEventListener('visibilitychange', load);
    };
  }, [path, everyMs]);
  return { ...live, isCurrent: live.of === path };
}
