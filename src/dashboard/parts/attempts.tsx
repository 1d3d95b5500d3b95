/** The attempts of a task, the latest first, each with its error, causes and stack. */
import type { AttemptInfo, TaskInfo } from '../../api/queue.ts';
import { duration } from '../../core/text.ts';
import { serverNow } from '../api.ts';
import { Ago, Badge, Card, type Tone } from './basics.tsx';

const OUTCOMES: Readonly<Record<NonNullable<AttemptInfo['outcome']> | 'running', readonly [string, Tone]>> = {
  running: ['Running', 'leased'],
  done: ['Completed', 'done'],
  nack: ['Failed', 'dead'],
  dead: ['Given up', 'dead'],
  lapsed: ['Lease ran out', 'dead'],
  'timed-out': ['Timed out', 'dead'],
  aborted: ['Ended by an operator', 'neutral'],
  released: ['Given back', 'neutral'],
  cancelled: ['Cancelled', 'neutral'],
};

export function Attempts({ attempts, enqueuedAt }: Pick<TaskInfo, 'attempts' | 'enqueuedAt'>) {
  if (attempts.length === 0) return null;
  const lastFailure = attempts.findLast(({ error }) => error !== null);
  return (
    <Card title="Attempts">
      <ol class="attempts">
        {attempts.toReversed().map((one) => {
          const [outcome, tone] = OUTCOMES[one.outcome ?? 'running'];
          return (
            <li key={`${one.attempt} ${one.leasedAt}`} class={tone}>
              <div class="beside">
                <strong>Attempt {one.attempt}</strong>
                <Badge tone={tone}>{outcome}</Badge>
                <span class="quiet">
                  <Ago at={one.leasedAt} /> · {duration((one.endedAt ?? serverNow()) - one.leasedAt)} on{' '}
                  {one.worker ?? 'a worker without a name'}
                </span>
              </div>
              <Failure of={one} isOpen={one === lastFailure} />
            </li>
          );
        })}
        <li class="ready">
          <div class="beside">
            <strong>Enqueued</strong>
            <span class="quiet">
              <Ago at={enqueuedAt} />
              {attempts[0]!.attempt === 1 &&
                ` · ${duration(Math.max(0, attempts[0]!.leasedAt - enqueuedAt))} before attempt 1`}
            </span>
          </div>
        </li>
      </ol>
    </Card>
  );
}

const classOf = ({ name, code }: { readonly name: string; readonly code?: string }): string =>
  code === undefined ? name : `${name} (${code})`;

const Failure = ({ of: { reason, error }, isOpen }: { readonly of: AttemptInfo; readonly isOpen: boolean }) => (
  <>
    {(reason !== null || error !== null) && (
      <p class="message">
        {error !== null && <b class="error">{classOf(error)}: </b>}
        {reason}
      </p>
    )}
    {error?.causes?.map((cause, index) => (
      <p key={index} class="message quiet">
        Caused by <b>{classOf(cause)}</b>: {cause.message}
      </p>
    ))}
    {error?.stack !== undefined && (
      <details open={isOpen}>
        <summary>Stack</summary>
        <pre>{error.stack}</pre>
      </details>
    )}
  </>
);
