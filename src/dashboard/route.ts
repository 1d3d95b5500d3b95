/** Routes live in the URL's fragment. Browsers never send it, so no proxy can rewrite the topic names in it. */
import { useLayoutEffect, useState } from 'preact/hooks';
import { UID_PATTERN } from '../core/short-id.ts';
import { type Query, withQuery } from './api.ts';

export interface Route {
  readonly path: readonly string[];
  readonly query: URLSearchParams;
}

const decoded = (text: string): string => {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
};

export const withoutStar = (prefix: string): string => prefix.replace(/\*$/, '');

const TASK_ID = new RegExp(`^${UID_PATTERN}[.~]`);

function currentRoute(): Route {
  const [path = '', query = ''] = location.hash.slice(2).split('?');
  const params = new URLSearchParams(query);
  // Strips the star from a prefix such as `mail/*`, because the API's filters expect `mail/`.
  if (params.has('prefix')) params.set('prefix', withoutStar(params.get('prefix')!));
  const parts = path.split('/').map(decoded);
  if (parts[0] === 'topics' && parts.at(-1)!.endsWith('*')) {
    params.set('prefix', withoutStar(parts.slice(1).join('/')));
    return { path: ['topics'], query: params };
  }
  if (parts[0] !== 'topics' || parts.length < 3) return { path: parts, query: params };
  // Splits off a final task id, and joins the rest as the topic. A hand-typed URL may have unencoded slashes.
  const task = TASK_ID.test(parts.at(-1)!) ? parts.splice(-1) : [];
  return { path: ['topics', parts.slice(1).join('/'), ...task], query: params };
}

export const to = (path: readonly string[], query: Query = {}): string =>
  withQuery(`#/${path.map(encodeURIComponent).join('/')}`, query);

export const toTopic = (topic: string, query?: Query): string => to(['topics', topic], query);
export const toTask = (topic: string, id: string): string => to(['topics', topic, id]);
export const toPrefix = (prefix: string, query?: Query): string => to(['topics'], { prefix, ...query });
/** The page of a topic, or of a prefix such as `crawl/*`. */
export const toScope = (scope: string, query?: Query): string =>
  scope.endsWith('*') ? toPrefix(scope.slice(0, -1), query) : toTopic(scope, query);

/** The current page with some parameters changed. */
export function withParams(changes: Query): string {
  const { path, query } = currentRoute();
  return to(path, { ...Object.fromEntries(query), ...changes });
}

export function useRoute(): Route {
  const [route, setRoute] = useState(currentRoute);
  // Subscribes in a layout effect, because `useEffect` would miss a `hashchange` before the first paint.
  useLayoutEffect(() => {
    const follow = (): void => setRoute(currentRoute());
    window.addEventListener('hashchange', follow);
    return () => window.removeEventListener('hashchange', follow);
  }, []);
  return route;
}
