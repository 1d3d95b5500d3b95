/** What keeps workers from a topic or a task, each with its remedy: a button, if there is one. */
import type { Obstacle, TopicCursors, TopicInfo } from '../../queue/api.ts';
import { call, path } from '../api.ts';
import { Action, Ago, count } from '../parts.tsx';
import { toTask } from '../route.ts';
import { admin, Redrive, Resume } from './change.tsx';

/** What ends within a minute is the pace of a topic. Nobody has to see to it. */
const SOON_MS = 60_000;
export const isSoon = ({ until }: Pick<Obstacle, 'until'>): boolean => until !== null && until < Date.now() + SOON_MS;

interface Props {
  readonly info: TopicInfo;
  readonly obstacles: readonly Obstacle[];
}

export const Obstacles = ({ info, obstacles }: Props) => (
  <ul>
    {obstacles.map((one) => (
      <li key={one.code}>
        <p>
          {one.detail}{' '}
          {one.until !== null && (
            <>
              This ends <Ago at={one.until} />.
            </>
          )}
        </p>
        {one.leases.map((lease) => (
          <p key={lease.id}>
            <a href={toTask(info.topic, lease.id)}>{lease.worker ?? 'A worker'}</a> has a task. Its lease ends{' '}
            <Ago at={lease.until} />.
          </p>
        ))}
        <Remedy info={info} obstacle={one} />
      </li>
    ))}
  </ul>
);

const LIMITS = { interval: 'minIntervalMs', cooldown: 'cooldownMs', rate: 'rate' } as const;

function Remedy({ info, obstacle }: { readonly info: TopicInfo; readonly obstacle: Obstacle }) {
  const { topic, counts, settings, sources } = info;
  const { code, until, leases, remedy } = obstacle;
  switch (code) {
    case 'paused':
      return <Resume topic={sources?.paused ?? topic} />;
    case 'blocked':
      return <Change topic={topic} change={{ blockedUntil: null }} title="Unblock" />;
    case 'in-flight-limit': {
      const maxInFlight = (settings.maxInFlight ?? 0) + 1;
      return <Change topic={topic} change={{ maxInFlight }} title={`Allow ${count(maxInFlight)} at a time`} />;
    }
    case 'interval':
    case 'cooldown':
    case 'rate':
      return <Change topic={topic} change={{ [LIMITS[code]]: null }} title="Remove this limit" />;
    case 'in-order':
      if (leases.length > 0) return null;
      if (until !== null) return <TryNow topic={topic} />;
      return (
        <div class="buttons">
          <Redrive topic={topic} dead={counts.dead} />
          <Change topic={topic} change={{ stopAtDead: false }} title="Go on without it" />
        </div>
      );
    // The page of the task has buttons for these.
    case 'not-due':
    case 'leased':
      return null;
    default:
      return <p class="quiet">{remedy}</p>;
  }
}

function Change(props: { readonly topic: string; readonly change: object; readonly title: string }) {
  const { topic, change, title } = props;
  const run = async (): Promise<string> => {
    await call('PUT', path('topics', topic), change);
    return `Changed the settings of ${topic}.`;
  };
  return <Action run={run}>{title}</Action>;
}

/** For the task that an ordered topic waits for. */
function TryNow({ topic }: { readonly topic: string }) {
  const run = async (): Promise<string> => {
    const { priorities } = await call<TopicCursors>('GET', admin(topic, 'cursors'));
    const waiting = priorities.find(({ heldBy }) => heldBy !== null && heldBy.leaseUntil === null);
    if (waiting !== undefined)
      await call('PATCH', path('topics', topic, 'tasks', waiting.heldBy!.task), { delayMs: 0 });
    return 'The task is ready now.';
  };
  return (
    <Action roles={['produce', 'admin']} run={run}>
      Try it again now
    </Action>
  );
}
