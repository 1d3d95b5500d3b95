/** A button that changes something: it may ask first, reports the outcome, and may offer to undo it. */
import type { LucideIcon } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Role } from '../../core/api-key.ts';
import { refresh } from '../live.ts';
import { useMay } from '../rights.ts';
import { Icon } from './basics.tsx';
import { type Outcome, outcomeOf, say } from './toast.tsx';

interface Props {
  /** The label. It ends with `…` if the button asks first. */
  readonly children: string;
  readonly icon?: LucideIcon;
  /** The roles that may use the button. It is hidden from other callers. */
  readonly roles?: readonly Role[];
  /** Carries out the action. `fields` has the values of the inputs inside `ask`. */
  readonly run: (fields: FormData) => Promise<Outcome>;
  /** The question to confirm. It should name the topic, the count and the consequence. */
  readonly ask?: ComponentChildren;
  /** Looks up what the action would break. If it returns any warning, the button asks first even without `ask`. */
  readonly check?: () => Promise<readonly string[]> | readonly string[];
  /** Validates the page's fields at the click. False: the button does nothing. */
  readonly isValid?: () => boolean;
  /** A text that the user must type to confirm, for actions that affect many tasks. */
  readonly typed?: string | undefined;
  readonly kind?: 'main' | 'danger' | undefined;
}

/**
 * The contents of a confirmation dialog. Its text and action are captured at the click, so a later refresh of the
 * page's data changes neither.
 */
interface Asked extends Props {
  readonly warnings: readonly string[];
  readonly confirm: (fields: FormData) => void;
}

/** After this long, a toast says that an action still runs. A purge of very many topics can take minutes. */
const SLOW_MS = 3_000;

const titleOf = (label: string): string => label.replace(/…$/, '');

export function Action(props: Props) {
  const { children, icon, roles = ['admin'], run, ask, check, isValid, kind } = props;
  const [isBusy, setBusy] = useState(false);
  const confirm = async (fields: FormData): Promise<void> => {
    setBusy(true);
    const slow = `${titleOf(children)}: the server is still working on it. Keep this tab open, or it may stop half-way.`;
    const timer = setTimeout(() => say(slow), SLOW_MS);
    // Asks before the user leaves the page, because a purge, redrive or discard stops when its connection closes.
    const askToStay = (event: Event): void => event.preventDefault();
    window.addEventListener('beforeunload', askToStay);
    say(await outcomeOf(() => run(fields)));
    window.removeEventListener('beforeunload', askToStay);
    clearTimeout(timer);
    setBusy(false);
    refresh();
  };
  const click = async (): Promise<void> => {
    if (isValid?.() === false) return;
    const { hash } = location;
    setBusy(true);
    const warnings = (await check?.()) ?? [];
    if (!ask && warnings.length === 0) return confirm(new FormData());
    setBusy(false);
    if (location.hash === hash)
      window.dispatchEvent(new CustomEvent<Asked>('ask', { detail: { ...props, warnings, confirm } }));
  };
  if (!useMay(...roles)) return null;
  return (
    <button type="button" class={kind} aria-disabled={isBusy} onClick={isBusy ? undefined : click}>
      {icon && <Icon of={icon} />}
      {children}
    </button>
  );
}

/** Shows the confirmation dialog. It stays open if a refresh removes its button, and closes on navigation. */
export function Questions() {
  const [asked, setAsked] = useState<Asked | null>(null);
  const close = (): void => setAsked(null);
  useLayoutEffect(() => {
    // Keeps a dialog that is already open. Another button's slow `check` may finish while the user is reading it.
    const open = (event: Event): void => setAsked((first) => first ?? (event as CustomEvent<Asked>).detail);
    window.addEventListener('ask', open);
    window.addEventListener('hashchange', close);
    return () => {
      window.removeEventListener('ask', open);
      window.removeEventListener('hashchange', close);
    };
  }, []);
  return asked && <Question {...asked} onClose={close} />;
}

function Question(props: Asked & { readonly onClose: () => void }) {
  const { children, ask, warnings, typed, kind, confirm, onClose } = props;
  const dialog = useRef<HTMLDialogElement>(null);
  const [text, setText] = useState('');
  useLayoutEffect(() => dialog.current!.showModal(), []);
  const title = titleOf(children);
  return (
    <dialog ref={dialog} onClose={onClose} aria-label={title}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          confirm(new FormData(event.currentTarget));
          dialog.current!.close();
        }}
      >
        <h2>{title}</h2>
        {ask}
        {warnings.map((warning) => (
          <p key={warning} class="warning">
            {warning}
          </p>
        ))}
        {typed !== undefined && (
          <label>
            <span>
              Type <b>{typed}</b> to confirm
            </span>
            <input value={text} autocomplete="off" onInput={({ currentTarget }) => setText(currentTarget.value)} />
          </label>
        )}
        <footer class="buttons">
          <button type="button" onClick={() => dialog.current!.close()}>
            Keep as it is
          </button>
          <button type="submit" class={kind ?? 'main'} disabled={typed !== undefined && typed !== text}>
            {title}
          </button>
        </footer>
      </form>
    </dialog>
  );
}
