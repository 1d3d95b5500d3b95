/** Text fields that complete the names of topics and prefixes. They follow the combobox pattern of WAI-ARIA. */
import { Folder, Layers } from 'lucide-preact';
import type { RefObject } from 'preact';
import { useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { type Completion, type Completions, complete } from '../completions.ts';
import { count } from '../formatters.ts';
import { withoutStar, withParams } from '../route.ts';
import { COUNTED, Icon } from './basics.tsx';

/** The debounce delay of completions. */
const TYPING_MS = 80;
const NONE: Completions = { names: [], hasMore: false };

/** Fetches the completions of `text`, debounced. Pass null while the list is closed. */
function useCompletions(text: string | null): Completions {
  const [last, setLast] = useState(NONE);
  useEffect(() => {
    if (text === null) return setLast(NONE);
    const stop = new AbortController();
    const show = (completions: Completions) => stop.signal.aborted || setLast(completions);
    // Ignores a failed call. Completions are optional, and the page's banner already reports an unreachable server.
    const timer = setTimeout(() => complete(text, stop.signal).then(show, () => show(NONE)), TYPING_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [text]);
  // While the request runs, keeps the previous suggestions that match the new text.
  const names = last.names.filter(({ name }) => text !== null && name.startsWith(text));
  return names.every(({ name }) => name === text) ? NONE : { ...last, names };
}

interface Props {
  readonly label: string;
  /** The ref for reading and setting the text. The field is uncontrolled, so a poll does not reset the typing. */
  readonly input: RefObject<HTMLInputElement | null>;
  readonly onInput?: () => void;
  /** Called on Enter, unless a completion is highlighted. */
  readonly onEnter: () => void;
  /** Called when the user leaves the field after an edit. */
  readonly onChange?: () => void;
  /** Called when the user has picked a completion. For a prefix, the list stays open and shows the names below it. */
  readonly onPick: (completion: Completion) => void;
}

export function TopicInput({ label, input, onInput, onEnter, onChange, onPick }: Props) {
  const id = useId();
  const [text, setText] = useState<string | null>(null);
  // The highlight is a name, not an index, so that a late answer cannot move it to another topic.
  const [highlighted, setHighlighted] = useState<string | null>(null);
  const { names, hasMore } = useCompletions(text);
  const active = names.findIndex(({ name }) => name === highlighted);
  const isOpen = names.length > 0;
  const show = (next: string | null): void => {
    setText(next);
    setHighlighted(null);
  };
  const open = (): void => show(withoutStar(input.current!.value.trimStart()));
  const pick = (completion: Completion): void => {
    input.current!.value = completion.name;
    show(completion.counts === null ? completion.name : null);
    onPick(completion);
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.isComposing) return;
    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
      if (isOpen)
        setHighlighted(names.at(event.key === 'ArrowUp' ? Math.max(0, active) - 1 : (active + 1) % names.length)!.name);
      else open();
    } else if (event.key === 'Enter' && active >= 0) pick(names[active]!);
    else if (event.key === 'Enter') {
      show(null);
      onEnter();
    } else if (event.key === 'Escape' && isOpen) show(null);
    else return;
    event.preventDefault();
  };
  return (
    <div class="combobox">
      <input
        ref={input}
        type="text"
        inputMode="search"
        role="combobox"
        placeholder={label}
        aria-label={label}
        aria-autocomplete="list"
        aria-expanded={isOpen}
        aria-controls={id}
        aria-activedescendant={active < 0 ? undefined : `${id}-${active}`}
        autocomplete="off"
        spellcheck={false}
        onClick={open}
        onKeyDown={onKeyDown}
        onInput={() => {
          open();
          onInput?.();
        }}
        onChange={onChange}
        onBlur={() => show(null)}
      />
      {/* biome-ignore lint/a11y/noStaticElementInteractions: the handler only keeps the focus in the field */}
      <div class="completions" hidden={!isOpen} onMouseDown={(event) => event.preventDefault()}>
        <div id={id} role="listbox" aria-label="Topics and prefixes">
          {names.map((one, index) => (
            // biome-ignore lint/a11y/useKeyWithClickEvents lint/a11y/useFocusableInteractive: the field keeps the focus, and handles the keys
            <div
              key={one.name}
              id={`${id}-${index}`}
              role="option"
              aria-selected={index === active}
              onClick={() => pick(one)}
            >
              <Icon of={one.counts === null ? Folder : Layers} />
              <span>
                {text}
                <b>{one.name.slice(text!.length)}</b>
              </span>
              <small>{summaryOf(one)}</small>
            </div>
          ))}
        </div>
        {hasMore && <small>These are the first by name. Type on to see others.</small>}
      </div>
    </div>
  );
}

const summaryOf = ({ counts }: Completion): string =>
  counts === null
    ? 'prefix'
    : COUNTED.filter((state) => counts[state] > 0)
        .map((state) => `${count(counts[state])} ${state}`)
        .join(' · ');

/** The field for the route's parameter `prefix`. It applies on Enter, on a completion, and when it loses the focus. */
export function PrefixFilter({ prefix }: { readonly prefix: string }) {
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    input.current!.value = prefix;
  }, [prefix]);
  const apply = (): void => {
    // Keeps `prefix` if the field is gone. Chromium fires a change event when a navigation removes the field.
    const value = input.current?.value ?? prefix;
    if (withoutStar(value) !== prefix) location.hash = withParams({ prefix: value });
  };
  return <TopicInput label="Topic prefix" input={input} onEnter={apply} onPick={apply} onChange={apply} />;
}
