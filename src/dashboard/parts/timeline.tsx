/** The life of a task: its enqueue, each attempt with its error, causes and stack, and its state now. */

import {
  Ban,
  Check,
  CircleStop,
  Clock,
  Hourglass,
  Inbox,
  type LucideIcon,
  MailX,
  Play,
  TimerOff,
  Undo2,
  X,
} from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import type { AttemptInfo, TaskInfo } from '../../api/queue.ts';
import type { ErrorKind } from '../../core/attempt-error.ts';
import { HISTORY } from '../../core/bounds.ts';
import { duration } from '../../core/text.ts';
import { serverNow } from '../api.ts';
import { timeOfDay } from '../formatters.ts';
import { Ago, Badge, Card, Icon, type Tone } from './basics.tsx';

type Look = readonly [title: string, tone: Tone, icon: LucideIcon];

const OUTCOMES: Readonly<Record<NonNullable<AttemptInfo['outcome']> | 'running', Look>> = {
  running: ['Running', 'leased', Play],
  done: ['Completed', 'done', Check],
  nack: ['Failed', 'dead', X],
  dead: ['Given up', 'dead', X],
  lapsed: ['Lease ran out', 'dead', TimerOff],
  'timed-out': ['Timed out', 'dead', TimerOff],
  aborted: ['Ended by an operator', 'neutral', CircleStop],
  released: ['Given back', 'neutral', Undo2],
  cancelled: ['Cancelled', 'neutral', Ban],
};

/** The timeline's final entry, by task state. For a leased or done task, the last attempt already shows the state. */
const LAST_STEPS: Readonly<Partial<Record<TaskInfo['state'], Look>>> = {
  ready: ['Ready', 'ready', Hourglass],
  delayed: ['Delayed', 'delayed', Clock],
  dead: ['Became a dead letter', 'dead', MailX],
  expired: ['Expired', 'neutral', TimerOff],
  cancelled: ['Cancelled', 'neutral', Ban],
};

/**
 * Returns when a task ended, or null if it has not ended or the time is unknown. It avoids `settledAt` after a purge or
 * an expiry, because that field holds an earlier time until the server updates the task's row.
 */
export function endOf({ state, reason, settledAt, expiresAt, attempts }: TaskInfo): number | null {
  if (state === 'cancelled' && reason === 'purged') return null;
  if (state !== 'expired' || expiresAt === null || expiresAt > serverNow()) return settledAt;
  // If an attempt was running at `expiresAt`, the task expired when that attempt ended.
  return Math.max(expiresAt, attempts.at(-1)?.endedAt ?? 0);
}

/** The title, colour and icon of an attempt. A purge can leave an attempt without outcome; it shows as cancelled. */
const lookOf = ({ outcome }: AttemptInfo, { state }: TaskInfo): Look =>
  OUTCOMES[outcome ?? (state === 'leased' ? 'running' : 'cancelled')];

export function Timeline({ task }: { readonly task: TaskInfo }) {
  const { state, attempts, enqueuedAt, dueAt } = task;
  const lastFailure = attempts.findLast(({ error }) => error !== null);
  const last = LAST_STEPS[state];
  const end = endOf(task);
  const mayLackAttempts = attempts.length >= HISTORY.attempts || (attempts[0]?.attempt ?? 1) > 1;
  return (
    <Card
      title="Timeline"
      note={mayLackAttempts && 'A task keeps only its latest attempts, so earlier ones may be missing.'}
    >
      {attempts.length > 0 && (end !== null || task.settledAt === null) && <Strip task={task} end={end} />}
      <ol class="timeline">
        <Step look={['Enqueued', 'ready', Inbox]} at={enqueuedAt} />
        {attempts.map((one, index) => {
          const [outcome, tone, icon] = lookOf(one, task);
          const endedAt = one.endedAt ?? (state === 'leased' ? serverNow() : null);
          const before = index === 0 ? enqueuedAt : attempts[index - 1]!.endedAt!;
          return (
            <Step key={index} look={[`Attempt ${one.attempt}`, tone, icon]} badge={outcome} at={one.leasedAt}>
              <p class="quiet">
                Started {between(before, one.leasedAt)} later on {one.worker ?? 'a worker without a name'}
                {endedAt !== null &&
                  `, and ${one.endedAt === null ? 'has run for' : 'took'} ${between(one.leasedAt, endedAt)}`}
              </p>
              <Failure of={one} isOpen={one === lastFailure} />
            </Step>
          );
        })}
        {last && (
          <Step look={last} at={end}>
            {end !== null && <p class="quiet">{between(enqueuedAt, end)} after the enqueue</p>}
            {dueAt !== null && (
              <p class="quiet">
                Due <Ago at={dueAt} />
              </p>
            )}
          </Step>
        )}
      </ol>
    </Card>
  );
}

const between = (from: number, to: number): string => duration(Math.max(0, to - from));

const dayOf = (at: number): string => new Date(at).toLocaleDateString('en-GB', { dateStyle: 'medium' });
/** The time of day, with the date unless that is today. */
const moment = (at: number): string => (dayOf(at) === dayOf(serverNow()) ? '' : `${dayOf(at)}, `) + timeOfDay(at);

function Step(props: {
  readonly look: Look;
  readonly badge?: string;
  readonly at: number | null;
  readonly children?: ComponentChildren;
}) {
  const [title, tone, icon] = props.look;
  return (
    <li class={tone}>
      <Icon of={icon} />
      <div class="beside">
        <strong>{title}</strong>
        {props.badge && <Badge tone={tone}>{props.badge}</Badge>}
        {props.at !== null && (
          <small>
            {moment(props.at)} · <Ago at={props.at} />
          </small>
        )}
      </div>
      {props.children}
    </li>
  );
}

/** Draws the attempts to scale, from the enqueue to the end of the task. A tick keeps a short attempt visible. */
function Strip({ task, end }: { readonly task: TaskInfo; readonly end: number | null }) {
  const { attempts, enqueuedAt } = task;
  const until = Math.max(end ?? serverNow(), ...attempts.map(({ leasedAt, endedAt }) => endedAt ?? leasedAt));
  const share = (ms: number): string => `${(100 * Math.max(0, ms)) / Math.max(1, until - enqueuedAt)}%`;
  return (
    <div class="strip">
      <svg aria-hidden="true">
        <rect y="6" width="100%" height="10" />
        {attempts.map((one, index) => {
          const x = share(one.leasedAt - enqueuedAt);
          return (
            <g key={index} class={lookOf(one, task)[1]}>
              <rect x={x} y="6" width={share((one.endedAt ?? until) - one.leasedAt)} height="10" />
              <line x1={x} x2={x} y2="16" />
            </g>
          );
        })}
      </svg>
      <small>Enqueue</small>
      <small>Attempts, to scale</small>
      <small>
        {end === null ? 'Now' : 'End'}, after {between(enqueuedAt, until)}
      </small>
    </div>
  );
}

function classOf({ name, code, status }: ErrorKind): string {
  const details = [...new Set([code, status?.toString()])].filter((detail) => detail !== undefined);
  return details.length === 0 ? name : `${name} (${details.join(', ')})`;
}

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
    {error !== null && error.stack === undefined && <small>No stack is kept for this attempt.</small>}
    {error?.stack !== undefined && (
      <details open={isOpen}>
        <summary>Stack</summary>
        <pre>{error.stack}</pre>
      </details>
    )}
  </>
);
