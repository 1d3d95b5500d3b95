/**
 * Toasts report the outcome of actions. A toast with an undo button has its own slot, so that a later toast does not
 * replace it.
 */
import { X } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import type { CallError } from '../api.ts';
import { Icon } from './basics.tsx';

interface Message {
  readonly text: string;
  /** Renders the undo button. @param close removes the toast */
  readonly undo?: (close: () => void) => ComponentChildren;
  readonly isFailure?: boolean;
}
export type Outcome = string | Message;

/** Shows a message, and lets screen readers read it. */
export const say = (outcome: Outcome): boolean =>
  window.dispatchEvent(new CustomEvent('say', { detail: typeof outcome === 'string' ? { text: outcome } : outcome }));

/** Whether the server may have carried out a call that has failed. */
export const isUnknown = ({ code }: CallError): boolean => code === 'unreachable' || code === 'outcome-unknown';

export const failureText = (error: CallError): string =>
  isUnknown(error)
    ? `${error.code === 'unreachable' ? error.message : 'The server could not confirm this.'} The change may have happened, or a part of it. Check before you repeat it.`
    : `Refused: ${error.message}`;

export const outcomeOf = (run: () => Promise<Outcome>): Promise<Outcome> =>
  run().catch((error: CallError) => ({ text: failureText(error), isFailure: true }));

const SHOWN_MS = { plain: 8_000, important: 60_000 };

export const Toasts = () => (
  <div class="toasts" role="status">
    <Toast isForUndo />
    <Toast isForUndo={false} />
  </div>
);

function Toast({ isForUndo }: { readonly isForUndo: boolean }) {
  const [message, setMessage] = useState<Message | null>(null);
  useLayoutEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const show = (event: Event): void => {
      const { detail } = event as CustomEvent<Message>;
      if ((detail.undo !== undefined) !== isForUndo) return;
      clearTimeout(timer);
      setMessage(detail);
      timer = setTimeout(() => setMessage(null), SHOWN_MS[isForUndo || detail.isFailure ? 'important' : 'plain']);
    };
    window.addEventListener('say', show);
    return () => {
      clearTimeout(timer);
      window.removeEventListener('say', show);
    };
  }, []);
  if (message === null) return null;
  const { text, undo, isFailure } = message;
  const close = (): void => setMessage(null);
  return (
    <div class={isFailure ? 'toast failure' : 'toast'}>
      <span>{text}</span>
      {undo?.(close)}
      <button type="button" class="plain" aria-label="Close the message" onClick={close}>
        <Icon of={X} />
      </button>
    </div>
  );
}

const FAILURES_SHOWN = 4;

/** Shortens a list of failures to fit a toast. Keeps the last failure, because it may have stopped the action. */
export const abridged = (failures: readonly string[]): readonly string[] =>
  failures.length <= FAILURES_SHOWN
    ? failures
    : failures.toSpliced(
        FAILURES_SHOWN - 2,
        failures.length - FAILURES_SHOWN + 1,
        `(${failures.length - FAILURES_SHOWN + 1} more failures.)`,
      );
