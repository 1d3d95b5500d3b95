/** Hooks that poll the HTTP API. */
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { type CallError, request, serverNow } from './api.ts';

/** A poll loads at most this much on average, 50 KB a second. So a page with a large payload is read less often. */
const CHARACTERS_PER_MS = 50;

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
  const [live, setLive] = useState<Omit<Live<T>, 'isCurrent'> & { readonly of?: string; readonly errorOf?: string }>({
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
      let pauseMs = everyMs;
      try {
        const { answer: data, length } = await request<T>('GET', path, undefined, stop.signal);
        pauseMs = Math.max(everyMs, length / CHARACTERS_PER_MS);
        setLive({ data, error: null, at: serverNow(), of: path });
      } catch (error) {
        if (stop.signal.aborted) return;
        const { code } = error as CallError;
        // The page stops showing a task or topic that no longer exists.
        setLive((old) => ({
          ...old,
          data: code.endsWith('-found') ? null : old.data,
          error: error as CallError,
          errorOf: path,
        }));
      }
      isLoading = false;
      if (stop.signal.aborted) return;
      if (isStale) void load();
      else timer = setTimeout(load, pauseMs * (0.8 + 0.4 * Math.random()));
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
  const error = live.errorOf === path ? live.error : null;
  useReportIfStale(live.at, live.data === null ? null : error);
  return { ...live, error, isCurrent: live.of === path };
}

interface Stale {
  readonly at: number;
  readonly error: CallError;
}

/** The mounted polls whose last read has failed, so that they show old data. */
const stale = new Set<Stale>();
const announce = (): boolean => window.dispatchEvent(new Event('stale'));

function useReportIfStale(at: number, error: CallError | null): void {
  useEffect(() => {
    if (error === null) return;
    const entry = { at, error };
    stale.add(entry);
    announce();
    return () => stale.delete(entry) && announce();
  }, [at, error?.message]);
}

/** The oldest data on the page that the server has failed to renew. Undefined: all data are current. */
export function useStale(): Stale | undefined {
  const [oldest, setOldest] = useState<Stale>();
  useLayoutEffect(() => {
    const follow = (): void => setOldest([...stale].sort((a, b) => a.at - b.at)[0]);
    window.addEventListener('stale', follow);
    return () => window.removeEventListener('stale', follow);
  }, []);
  return oldest;
}
