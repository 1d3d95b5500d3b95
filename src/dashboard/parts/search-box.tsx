/** The search on every page. The key `/` moves the focus here. */
import { Search as SearchIcon } from 'lucide-preact';
import { useLayoutEffect, useRef } from 'preact/hooks';
import type { Completion } from '../completions.ts';
import { refresh } from '../live.ts';
import { useMayObserve } from '../rights.ts';
import { type Route, to, toPrefix, toTopic } from '../route.ts';
import { Icon } from './basics.tsx';
import { TopicInput } from './topic-input.tsx';

/** The debounce delay of the search. Searching at every keystroke would read too many topics. */
const TYPING_MS = 200;

export function SearchBox({ route }: { readonly route: Route }) {
  const mayObserve = useMayObserve();
  const input = useRef<HTMLInputElement>(null);
  const timer = useRef<ReturnType<typeof setTimeout>>(undefined);
  const isShown = route.path[0] === 'search';
  useLayoutEffect(() => {
    const focus = (event: KeyboardEvent): void => {
      if (event.key !== '/' || (event.target as Element).matches('input, textarea, select')) return;
      event.preventDefault();
      input.current!.select();
    };
    document.addEventListener('keydown', focus);
    return () => document.removeEventListener('keydown', focus);
  }, []);
  useLayoutEffect(() => {
    if (document.activeElement === input.current) return;
    clearTimeout(timer.current);
    input.current!.value = isShown ? (route.query.get('q') ?? '') : '';
  }, [route, isShown]);
  const search = (): void => {
    clearTimeout(timer.current);
    const text = input.current!.value.trim();
    const address = mayObserve
      ? to(['search'], { q: text, prefix: isShown ? route.query.get('prefix') : null })
      : toPrefix(text);
    // Results are polled rarely, so submitting the same search again must refresh them.
    if (new URL(address, location.href).hash === location.hash) refresh();
    // Only the first search makes an entry in the browser's history.
    else location[isShown ? 'replace' : 'assign'](address);
  };
  const searchSoon = (): void => {
    clearTimeout(timer.current);
    timer.current = setTimeout(search, TYPING_MS);
  };
  const follow = ({ name, counts }: Completion): void => {
    clearTimeout(timer.current);
    if (counts !== null) input.current!.blur();
    location.hash = counts === null ? toPrefix(name) : toTopic(name);
  };
  const label = mayObserve ? 'Search by task id, message id, topic or text' : 'Search by the beginning of a topic';
  return (
    <div class="search">
      <TopicInput label={label} input={input} onInput={searchSoon} onEnter={search} onPick={follow} />
      <Icon of={SearchIcon} />
      <kbd>/</kbd>
    </div>
  );
}
