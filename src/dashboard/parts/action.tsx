/** A button that changes something: it may ask first, reports the outcome, and may offer to undo it. */
import type { LucideIcon } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Role } from '../../core/api-key.ts';
import { type CallError, refresh } from '../api.ts';
import { useMay } from '../rights.ts';
import { Icon } from './basics.tsx';

/** The message after an action. */
export type Outcome = string | { readonly text: string; readonly undo: () => Promise<string> };

/** Shows a message, and lets screen readers read it. */
export const say = (outcome: Outcome): boolean => window.dispatchEvent(new CustomEvent('say', { detail: outcome }));

const SHOWN_MS = { plain: 8_000, undoable: 60_000 };

export function Toast() {
  const [outcome, setOutcome] = useState<Outcome>('');
  useLayoutEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const show = (event: Event): void => {
      const { detail } = event as CustomEvent<Outcome>;
      clearTimeout(timer);
      setOutcome(detail);
      timer = setTimeout(() => setOutcome(''), SHOWN_MS[typeof detail === 'string' ? 'plain' : 'undoable']);
    };
    window.addEventListener('say', show);
    return () => window.removeEventListener('say', show);
  }, []);
  return (
    <div class="toast" role="status">
      {typeof outcome === 'string' ? (
        outcome
      ) : (
        <>
          {outcome.text} <Action run={outcome.undo}>Undo</Action>
        </>
      )}
    </div>
  );
}

interface Props {
  /** The label. It ends with `…` if the button asks first. */
  readonly children: string;
  readonly icon?: LucideIcon;
  /** The roles that may use the button. It is hidden from other callers. */
  readonly roles?: readonly Role[];
  /** @param fields the inputs inside `ask` */
  readonly run: (fields: FormData) => Promise<Outcome>;
  /** The question to confirm. It should name the topic, the count and the consequence. */
  readonly ask?: ComponentChildren;
  /** A text that the user must type first, if the action changes very much. */
  readonly typed?: string | undefined;
  readonly kind?: 'main' | 'danger' | undefined;
}

export function Action(props: Props) {
  const { children, icon, roles = ['admin'], run, ask, kind } = props;
  const [stage, setStage] = useState<'idle' | 'asking' | 'running'>('idle');
  const act = async (fields: FormData): Promise<void> => {
    setStage('running');
    say(await run(fields).catch((error: CallError) => `Refused: ${error.message}`));
    setStage('idle');
    refresh();
  };
  if (!useMay(...roles)) return null;
  const click = () => (ask ? setStage('asking') : act(new FormData()));
  return (
    <>
      <button type="button" class={kind} disabled={stage === 'running'} onClick={click}>
        {icon && <Icon of={icon} />}
        {children}
      </button>
      {stage === 'asking' && (
        <Question {...props} onAnswer={(fields) => (fields === null ? setStage('idle') : act(fields))} />
      )}
    </>
  );
}

function Question({
  children,
  ask,
  typed,
  kind,
  onAnswer,
}: Props & { readonly onAnswer: (fields: FormData | null) => unknown }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const answer = useRef<FormData | null>(null);
  const [text, setText] = useState('');
  useLayoutEffect(() => dialog.current!.showModal(), []);
  const title = children.replace(/…$/, '');
  return (
    <dialog ref={dialog} onClose={() => onAnswer(answer.current)} aria-label={title}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          answer.current = new FormData(event.currentTarget);
          dialog.current!.close();
        }}
      >
        <h2>{title}</h2>
        {ask}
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
