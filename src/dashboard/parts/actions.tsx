/** Buttons that change a task, a topic, or all topics below a prefix. */
import { Ban, CircleStop, Pause as PauseIcon, Play, RotateCcw, Timer, Trash2 } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import type { RedriveResult, TopicCounts, TopicInfo } from '../../api/queue.ts';
import { REFUSALS_SHOWN } from '../../core/bounds.ts';
import { type CallError, call, newIdempotencyKey, path } from '../api.ts';
import { atLeast, count, counted, taskName } from '../formatters.ts';
import { cancel, endAttempt, type ShownTask } from '../task-changes.ts';
import { type Bound, checkAction, checkCancel } from '../task-warnings.ts';
import { Action } from './action-button.tsx';
import { NUMBER_FIELD } from './basics.tsx';
import { changeSettings } from './setting-changes.tsx';
import { abridged, failureText, type Outcome } from './toast.tsx';

export const admin = (topic: string, verb: string): string => path('admin', 'topics', topic, verb);

/** The user must type the name of the topic to purge or redrive more tasks than this. */
export const MANY = 1_000;

/** The hint in the confirmation dialog of an action on all matching tasks. It warns that the count may be stale. */
export const countedSoFar = (tasks: string): string =>
  `The page has counted ${tasks}. Any that arrive before the action has finished may be included.`;

export function Pause({ topic, ask }: { readonly topic: string; readonly ask?: ComponentChildren }) {
  const run = () => call('POST', admin(topic, 'pause')).then(() => `Paused ${topic}.`);
  return (
    <Action run={run} ask={ask} icon={PauseIcon}>
      {ask ? 'Pause…' : 'Pause'}
    </Action>
  );
}

export function Resume({ topic }: { readonly topic: string }) {
  const run = async (): Promise<string> => {
    const { settings, sources } = await call<TopicInfo>('POST', admin(topic, 'resume'));
    return settings.paused ? `${topic} stays paused, because ${sources?.paused} is paused too.` : `Resumed ${topic}.`;
  };
  return (
    <Action run={run} kind="main" icon={Play}>
      {topic.endsWith('*') ? `Resume ${topic}` : 'Resume'}
    </Action>
  );
}

const letters = (dead: number): string => counted(dead, 'dead letter');

/** Redrives up to `count` dead letters of each topic in `bounds`. The returned message includes any refusals. */
export async function redrive(bounds: readonly Bound[], reason?: string): Promise<Outcome> {
  let total = 0;
  const failures: string[] = [];
  for (const { topic, count: limit } of bounds) {
    try {
      const { redriven, refused } = await call<RedriveResult>('POST', admin(topic, 'redrive'), { reason, limit });
      total += redriven;
      const number = atLeast(refused.length === REFUSALS_SHOWN) + count(refused.length);
      const oneOfEachKind = new Map(refused.map(({ code, detail }) => [code, detail]));
      if (refused.length > 0)
        failures.push(`The server refused ${number} in ${topic}: ${[...oneOfEachKind.values()].join('; ')}.`);
    } catch (error) {
      if (total === 0 && failures.length === 0) throw error;
      failures.push(`Stopped at ${topic}. ${failureText(error as CallError)}`);
      break;
    }
  }
  const text = `Redrove ${letters(total)}${bounds.length > 1 || bounds[0]!.topic === '*' ? '' : ` of ${bounds[0]!.topic}`}.`;
  return failures.length === 0 ? text : { text: [text, ...abridged(failures)].join(' '), isFailure: true };
}

interface OfTopics {
  readonly topic: string;
  /** Whether the counts come from a sample, and may be too low. If so, the user must type `topic` to confirm. */
  readonly isLowerBound?: boolean;
}

/** A button that redrives up to `dead` dead letters of a topic, or all dead letters of a prefix. */
export function Redrive({ topic, dead, isLowerBound = false }: OfTopics & { readonly dead: number }) {
  const isAll = topic.endsWith('*');
  const bounds = [isAll ? { topic } : { topic, count: dead }];
  const what = isAll ? 'all dead letters' : letters(dead);
  const ask = (
    <p>
      Give {what} of <b>{topic}</b> another try, with new attempts?{' '}
      {isAll && countedSoFar(atLeast(isLowerBound) + count(dead))}
    </p>
  );
  return (
    <Action
      run={() => redrive(bounds)}
      ask={ask}
      check={() => checkAction('redrive', bounds)}
      typed={isLowerBound || dead > MANY ? topic : undefined}
      icon={RotateCcw}
    >
      {`Redrive ${what}…`}
    </Action>
  );
}

export function Purge(props: OfTopics & { readonly counts: TopicCounts; readonly topics?: string }) {
  const { topic, counts, topics, isLowerBound = false } = props;
  const waiting = counts.ready + counts.delayed;
  const run = () =>
    call('DELETE', `${path('topics', topic)}?idempotencyKey=${newIdempotencyKey()}`).then(() => `Purged ${topic}.`);
  const parts = [
    counted(waiting, 'waiting task'),
    ...(counts.leased > 0 ? [counted(counts.leased, 'running task')] : []),
    ...(counts.dead > 0 ? [letters(counts.dead)] : []),
  ];
  const ask = (
    <p>
      Cancel all waiting tasks, running tasks and dead letters of <b>{topic}</b>?{' '}
      {countedSoFar(
        atLeast(isLowerBound) + new Intl.ListFormat('en-GB').format(parts) + (topics ? ` in ${topics}` : ''),
      )}{' '}
      They do not come back.
    </p>
  );
  return (
    <Action
      run={run}
      ask={ask}
      check={() => checkAction('cancelRunning', [{ topic }])}
      kind="danger"
      icon={Trash2}
      typed={isLowerBound || waiting + counts.dead > MANY ? topic : undefined}
    >
      Purge…
    </Action>
  );
}

export function Cancel({ task, title }: { readonly task: ShownTask; readonly title: string }) {
  const { topic, state } = task;
  const run = () => cancel(task).then(() => 'Cancelled the task.');
  const ask = (
    <p>
      Cancel the {state} task <b>{taskName(task)}</b> of <b>{topic}</b>? It does not come back.
    </p>
  );
  return (
    <Action roles={['produce', 'admin']} run={run} kind="danger" ask={ask} check={() => checkCancel([task])} icon={Ban}>
      {title}
    </Action>
  );
}

export function EndAttempt({ task }: { readonly task: ShownTask }) {
  const run = () => endAttempt(task).then(() => 'Ended the attempt.');
  const ask = (
    <p>
      The worker of <b>{taskName(task)}</b> is told to stop, and the attempt counts as failed. The task runs again,
      unless this was its last attempt. To free a worker that hangs on a batch, end all attempts of that batch.
    </p>
  );
  return (
    <Action run={run} ask={ask} check={() => checkAction('endAttempt', [task])} icon={CircleStop}>
      End this attempt…
    </Action>
  );
}

export function SetTimeout({ info }: { readonly info: TopicInfo }) {
  const run = (fields: FormData) =>
    changeSettings(info, { maxRunMs: Math.round(Number(fields.get('minutes')) * 60_000) });
  const ask = (
    <>
      <p>
        An attempt in <b>{info.topic}</b> that runs longer fails, and its task is retried. A task with a time-out of its
        own keeps it.
      </p>
      <p>
        A running attempt gets the time-out only when its worker next extends the lease. To stop it now, use “End this
        attempt” on the page of its task.
      </p>
      <label>
        Time-out in minutes
        <input
          name="minutes"
          {...NUMBER_FIELD}
          pattern={`(?=.*[1-9])${NUMBER_FIELD.pattern}`}
          title="A number above 0, such as 5 or 1.5"
          required
          defaultValue={(info.settings.maxRunMs ?? 300_000) / 60_000}
        />
      </label>
    </>
  );
  return (
    <Action run={run} ask={ask} check={() => checkAction('setTimeout', [info])} icon={Timer}>
      Set a time-out…
    </Action>
  );
}
