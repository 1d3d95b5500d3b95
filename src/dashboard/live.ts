/** Hooks that poll the HTTP API. */
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { type CallError, request, serverNow } from './api.ts';
import { joinRounds, repeat, type Show } from './rounds.ts';

/** Limits each poll to 50 KB a second on average. So a page with a large payload refreshes less often. */
const CHARACTERS_PER_MS = 50;

/** The longest interval of a poll whose last read has failed. */
const RETRY_MS = 6_000;

/** Called after a change, so that the page reads all of its data again. */
export const refresh = (): boolean => window.dispatchEvent(new Event('refresh'));

export interface Live<T> {
  readonly data: T | null;
  readonly error: CallError | null;
  /** The time of the last successful read, in milliseconds since 1970. */
  readonly at: number;
}

const NOTHING: Live<never> = { data: null, error: null, at: 0 };

/** Whether a read has failed because its task or topic does not exist. */
export const isGone = ({ error }: Pick<Live<unknown>, 'error'>): boolean => error?.code.endsWith('-found') === true;

/**
 * Fetches `path` at once, and then polls it (see `rounds.ts`). When `path` changes, drops the old data, so that the
 * page of topic B never shows the data of topic A.
 * @param path null: read nothing
 * @param everyMs a longer poll interval, for a costly read. If you set it, show the data's time (`at`) on the page
 */
export function useLive<T>(path: string | null, everyMs = 0): Live<T> {
  const [last, setLast] = useState<Live<T> & { readonly path?: string }>(NOTHING);
  useEffect(() => {
    if (path === null) return;
    const stop = new AbortController();
    let [isLoading, isStale, restsUntil] = [false, false, 0];
    const read = async (): Promise<Show> => {
      try {
        const { answer: data, length } = await request<T>('GET', path, undefined, stop.signal);
        const at = serverNow();
        poll.everyMs = everyMs;
        restsUntil = performance.now() + length / CHARACTERS_PER_MS;
        return () => setLast({ data, error: null, at, path });
      } catch (thrown) {
        const error = thrown as CallError;
        // The page stops showing a task or topic that no longer exists.
        const hasGone = isGone({ error });
        if (!hasGone) poll.everyMs = Math.min(everyMs, RETRY_MS);
        return () => setLast((old) => ({ ...(hasGone || old.path !== path ? NOTHING : old), error, path }));
      }
    };
    const load = async (isUrgent: boolean): Promise<Show> => {
      isStale ||= isLoading && isUrgent;
      if (isLoading || (!isUrgent && performance.now() < restsUntil)) return () => {};
      [isLoading, isStale] = [true, false];
      const show = await read();
      return () => {
        isLoading = false;
        if (stop.signal.aborted) return;
        show();
        if (isStale) repeat(poll);
      };
    };
    const poll = { everyMs, load };
    if (!document.hidden) void load(true).then((show) => show());
    const leave = joinRounds(poll);
    return () => {
      stop.abort();
      leave();
    };
  }, [path, everyMs]);
  const live = last.path === path ? last : NOTHING;
  useReportIfStale(live.at, live.data === null ? null : live.error);
  return live;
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

/** Returns the failing poll with the oldest data on the page. Undefined: all data are current. */
export function useStale(): Stale | undefined {
  const [oldest, setOldest] = useState<Stale>();
  useLayoutEffect(() => {
    const follow = (): void => setOldest([...stale].sort((a, b) => a.at - b.at)[0]);
    window.addEventListener('stale', follow);
    return () => window.removeEventListener('stale', follow);
  }, []);
  return oldest;
}
