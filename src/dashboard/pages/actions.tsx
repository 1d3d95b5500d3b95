/** Buttons that change a task, a topic, or all topics below a prefix. */
import type { ComponentChildren } from 'preact';
import type { RedriveResult, TopicCounts } from '../../api/queue.ts';
import { call, path, withQuery } from '../api.ts';
import { Action, count, counted } from '../parts.tsx';

export const admin = (topic: string, verb: string): string => path('admin', 'topics', topic, verb);

export function Pause({ topic, ask }: { readonly topic: string; readonly ask?: ComponentChildren }) {
  const run = async (): Promise<string> => {
    await call('POST', admin(topic, 'pause'));
    return `Paused ${topic}.`;
  };
  return (
    <Action run={run} ask={ask}>
      Pause{ask && '…'}
    </Action>
  );
}

export function Resume({ topic }: { readonly topic: string }) {
  const run = async (): Promise<string> => {
    await call('POST', admin(topic, 'resume'));
    return `Resumed ${topic}.`;
  };
  return (
    <Action run={run} kind="main">
      Resume{topic.endsWith('*') && ` ${topic}`}
    </Action>
  );
}

export function Redrive({ topic, dead }: { readonly topic: string; readonly dead: number }) {
  const run = async (): Promise<string> => {
    const { redriven, refused } = await call<RedriveResult>('POST', admin(topic, 'redrive'), {});
    const rest = refused.length === 0 ? '' : ` ${count(refused.length)} stay: ${refused[0]!.detail}`;
    return `Redrove ${letters(redriven)} of ${topic}.${rest}`;
  };
  const ask = (
    <p>
      Give {letters(dead)} of <b>{topic}</b> another try, with new attempts?
    </p>
  );
  return (
    <Action run={run} ask={ask} typed={dead > MANY ? topic : undefined}>
      Redrive {letters(dead)}
    </Action>
  );
}

const letters = (dead: number): string => counted(dead, 'dead letter');

/** The user must type the name of the topic to purge or redrive more tasks than this. */
export const MANY = 1_000;

export function Purge(props: { readonly topic: string; readonly counts: TopicCounts; readonly of?: string }) {
  const { topic, counts, of = null } = props;
  const waiting = counts.ready + counts.delayed;
  const run = async (): Promise<string> => {
    await call('DELETE', path('topics', topic));
    return `Purged ${topic}.`;
  };
  const ask = (
    <p>
      Cancel <b>{count(waiting)}</b> waiting {waiting === 1 ? 'task' : 'tasks'}
      {counts.dead > 0 && (
        <>
          {' '}
          and <b>{letters(counts.dead)}</b>
        </>
      )}{' '}
      of <b>{of ?? topic}</b>? They do not come back. Leased tasks can finish, but are not retried.
    </p>
  );
  return (
    <Action run={run} ask={ask} kind="danger" typed={waiting + counts.dead > MANY ? topic : undefined}>
      Purge…
    </Action>
  );
}

export function Cancel({ topic, id, title }: { readonly topic: string; readonly id: string; readonly title: string }) {
  const run = async (): Promise<string> => {
    await call('DELETE', withQuery(path('topics', topic, 'tasks', id), { reason: 'cancelled on the dashboard' }));
    return 'Cancelled the task.';
  };
  const ask = (
    <p>
      Cancel this task of <b>{topic}</b>? It does not come back.
    </p>
  );
  return (
    <Action roles={['produce', 'admin']} run={run} kind="danger" ask={ask}>
      {title}
    </Action>
  );
}
