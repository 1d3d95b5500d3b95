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
  /** @param fields the inputs inside `ask` */
  readonly run: (fields: FormData) => Promise<Outcome>;
  /** The question to confirm. It should name the topic, the count and the consequence. */
  readonly ask?: ComponentChildren;
  /** Looks up what the action would break. If it returns a warning, the button asks first even without `ask`. */
  readonly check?: () => Promise<string | null>;
  /** A text that the user must type first, if the action changes very much. */
  readonly typed?: string | undefined;
  readonly kind?: 'main' | 'danger' | undefined;
}

/** A question keeps the action of the click. Otherwise a poll could swap its target while the user reads. */
interface Asked extends Pick<Props, 'children' | 'run' | 'ask'> {
  readonly warning: string | null;
}

export function Action(props: Props) {
  const { children, icon, roles = ['admin'], run, ask, check, kind } = props;
  const [stage, setStage] = useState<'idle' | 'running' | Asked>('idle');
  const act = async (run: () => Promise<Outcome>): Promise<void> => {
    setStage('running');
    say(await outcomeOf(run));
    setStage('idle');
    refresh();
  };
  const click = async (): Promise<void> => {
    if (check) setStage('running');
    const warning = (await check?.()) ?? null;
    if (ask || warning !== null) setStage({ children, run, ask, warning });
    else await act(() => run(new FormData()));
  };
  if (!useMay(...roles)) return null;
  return (
    <>
      <button
        type="button"
        class={kind}
        aria-disabled={stage === 'running'}
        onClick={stage === 'running' ? undefined : click}
      >
        {icon && <Icon of={icon} />}
        {children}
      </button>
      {typeof stage === 'object' && (
        <Question
          {...props}
          {...stage}
          onAnswer={(fields) => (fields === null ? setStage('idle') : act(() => stage.run(fields)))}
        />
      )}
    </>
  );
}

function Question(props: Props & Asked & { readonly onAnswer: (fields: FormData | null) => unknown }) {
  const { children, ask, warning, typed, kind, onAnswer } = props;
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
        {warning !== null && <p class="warning">{warning}</p>}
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
