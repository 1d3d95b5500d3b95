/** Small parts that several pages share. */
import { type ComponentChildren, createContext } from 'preact';
import { useContext, useEffect, useRef, useState } from 'preact/hooks';
import type { TaskState } from '../api/queue.ts';
import type { Role } from '../core/api-key.ts';
import { count, duration } from '../core/text.ts';
import { type CallError, type Live, refresh } from './api.ts';
import { toTopic } from './route.ts';

export { count, size } from '../core/text.ts';

/** `1 task`, `1,200 tasks`. */
export const counted = (number: number, noun: string): string => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;

/** The rights of the caller's key. */
export interface Me {
  readonly requiresKeys: boolean;
  readonly name: string | null;
  readonly roles: readonly Role[];
  readonly prefixes: readonly string[] | null;
}
export const NOBODY: Me = { requiresKeys: false, name: null, roles: [], prefixes: null };
export const MeContext = createContext(NOBODY);
export const useMay = (...roles: readonly Role[]): boolean => {
  const me = useContext(MeContext);
  return roles.some((role) => me.roles.includes(role));
};

/** Whether the caller may see blockers and cursors of topics. */
export const useMayObserve = (): boolean => {
  const me = useContext(MeContext);
  return me === NOBODY || me.roles.some((role) => role === 'observe' || role === 'admin');
};

/** Whether the caller's key is valid for all topics with this prefix. */
export const useCoversPrefix = (prefix: string): boolean => {
  const { prefixes } = useContext(MeContext);
  return prefixes?.some((one) => prefix.startsWith(one)) ?? true;
};

/** Shows a message, and lets screen readers read it. */
export const say = (text: string): boolean => window.dispatchEvent(new CustomEvent('say', { detail: text }));

export function Said() {
  const [text, setText] = useState('');
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const show = (event: Event): void => {
      clearTimeout(timer);
      setText((event as CustomEvent<string>).detail);
      timer = setTimeout(() => setText(''), 8_000);
    };
    window.addEventListener('say', show);
    return () => window.removeEventListener('say', show);
  }, []);
  return (
    <output class="said" hidden={text === ''}>
      {text}
    </output>
  );
}

interface ActionProps {
  readonly children: ComponentChildren;
  /** The roles that may use the button. It is hidden from other callers. */
  readonly roles?: readonly Role[];
  /** @returns the message after success */
  readonly run: () => Promise<string>;
  /** The confirmation question. It should name the topic and the count. */
  readonly ask?: ComponentChildren;
  /** A text that the user must type first, if the action deletes very much. */
  readonly typed?: string | undefined;
  readonly kind?: 'main' | 'danger' | undefined;
}

/** A button that changes something. */
export function Action({ children, roles = ['admin'], run, ask, typed, kind }: ActionProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [isBusy, setBusy] = useState(false);
  const [text, setText] = useState('');
  const act = async (): Promise<void> => {
    setBusy(true);
    dialog.current?.close();
    say(await run().catch((error: CallError) => `Refused: ${error.message}`));
    setBusy(false);
    refresh();
  };
  if (!useMay(...roles)) return null;
  return (
    <>
      <button type="button" class={kind} disabled={isBusy} onClick={ask ? () => dialog.current!.showModal() : act}>
        {children}
      </button>
      {ask && (
        <dialog
          ref={dialog}
          onClose={() => setText('')}
          aria-label={typeof children === 'string' ? children : 'Confirm'}
        >
          <form
            onSubmit={(event) => {
              event.preventDefault();
              void act();
            }}
          >
            <div class="ask">{ask}</div>
            {typed !== undefined && (
              <label>
                <span>
                  Type <b>{typed}</b> to confirm
                </span>
                <input value={text} autocomplete="off" onInput={({ currentTarget }) => setText(currentTarget.value)} />
              </label>
            )}
            <footer>
              <button type="button" onClick={() => dialog.current!.close()}>
                Keep as it is
              </button>
              <button type="submit" class={kind ?? 'main'} disabled={typed !== undefined && typed !== text}>
                {children}
              </button>
            </footer>
          </form>
        </dialog>
      )}
    </>
  );
}

/** Shown until the data arrive. */
export function Missing({ live: { error } }: { readonly live: Live<unknown> }) {
  return error === null ? <p class="quiet">Loading…</p> : <Problem error={error} />;
}

export const Problem = ({ error }: { readonly error: CallError }) => (
  <p class="problem" role="alert">
    {error.message}
  </p>
);

export const State = ({ state }: { readonly state: TaskState }) => <span class={`state ${state}`}>{state}</span>;

/** A number that is grey if it is zero. */
export const Count = ({ of }: { readonly of: number }) => (
  <span class={of === 0 ? 'zero' : undefined}>{count(of)}</span>
);

/** Formats a duration in at most two units. It omits fractions, which would flicker. */
export const brief = (ms: number): string => duration(ms < 1000 ? ms : Math.floor(ms / 1000) * 1000);

/** How long ago a time was. */
export function Ago({ at }: { readonly at: number }) {
  const ms = Date.now() - at;
  return (
    <time dateTime={new Date(at).toISOString()} title={new Date(at).toLocaleString()}>
      {ms >= 0 ? `${brief(ms)} ago` : `in ${brief(-ms)}`}
    </time>
  );
}

export const TopicLink = ({ topic }: { readonly topic: string }) => (
  <a class="name" href={toTopic(topic)}>
    {topic}
  </a>
);

/** The numbers of tasks in each state, as table cells. */
export const COUNTED = ['ready', 'leased', 'delayed', 'dead'] as const;
