/** Schedules, with their last and next runs. */
import { useState } from 'preact/hooks';
import type { ScheduleInfo, SchedulePage } from '../../api/queue.ts';
import { scheduleInputOf } from '../../core/schedule.ts';
import { call, path, useLive, withQuery } from '../api.ts';
import { Action, Ago, Count, Missing, TopicLink } from '../parts.tsx';
import { to, toTask } from '../route.ts';

export function Schedules({ query }: { readonly query: URLSearchParams }) {
  const live = useLive<SchedulePage>(withQuery(path('schedules'), { after: query.get('after') }));
  if (live.data === null) return <Missing live={live} />;
  const { schedules, after } = live.data;
  return (
    <>
      <h1>Schedules</h1>
      {schedules.length === 0 ? (
        <p class="quiet">
          None. <code>ebbmark schedule set</code> makes one.
        </p>
      ) : (
        <table>
          <thead>
            <tr>
              <th>Schedule</th>
              <th>pattern</th>
              <th>topic</th>
              <th>next</th>
              <th>last</th>
              <th class="number">fired</th>
              <th class="number">missed</th>
              <th />
            </tr>
          </thead>
          <tbody>
            {schedules.map((one) => (
              <tr key={one.name}>
                <th scope="row">{one.name}</th>
                <td>
                  <code>{one.pattern}</code> <span class="quiet">{one.timeZone}</span>
                </td>
                <td>
                  <TopicLink topic={one.topic} />
                </td>
                <td data-label="next">
                  {one.nextAt === null ? (
                    <span class="quiet">{one.paused ? 'paused' : 'never'}</span>
                  ) : (
                    <Next name={one.name} at={one.nextAt} />
                  )}
                </td>
                <td data-label="last">
                  {one.refusal !== null ? (
                    <span class="held">{one.refusal}</span>
                  ) : one.lastFiredFor === null ? (
                    'not yet'
                  ) : (
                    <a href={toTask(one.topic, one.lastTask!)}>
                      <Ago at={one.lastFiredFor} />
                    </a>
                  )}
                </td>
                <td class="number" data-label="fired">
                  <Count of={one.fired} />
                </td>
                <td class="number" data-label="missed">
                  <Count of={one.missed} />
                </td>
                <td class="actions">
                  <RunNow name={one.name} />
                  <Pause name={one.name} isPaused={one.paused} />
                  <Delete name={one.name} topic={one.topic} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {after !== undefined && <a href={to(['schedules'], { after })}>Next page</a>}
    </>
  );
}

/** Shows the next three runs when it is opened. */
function Next({ name, at }: { readonly name: string; readonly at: number }) {
  const [isOpen, setOpen] = useState(false);
  const { data } = useLive<ScheduleInfo>(isOpen ? path('schedules', name) : null, 60_000);
  return (
    <details onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary>
        <Ago at={at} />
      </summary>
      {data?.next.map((time) => (
        <div key={time}>{new Date(time).toLocaleString()}</div>
      ))}
    </details>
  );
}

/** The input that sets the schedule again, unchanged. */
async function inputOf(name: string) {
  const info = await call<ScheduleInfo & { readonly payloadBase64?: string }>('GET', path('schedules', name));
  const { payload, ...input } = scheduleInputOf(info);
  const { payloadBase64 } = info;
  return { ...input, ...(payloadBase64 === undefined ? { payload } : { payloadBase64 }) };
}

function Pause({ name, isPaused }: { readonly name: string; readonly isPaused: boolean }) {
  const run = async (): Promise<string> => {
    await call('PUT', path('schedules', name), { ...(await inputOf(name)), paused: !isPaused });
    return isPaused ? `Resumed the schedule ${name}.` : `Paused the schedule ${name}.`;
  };
  return (
    <Action run={run} roles={['produce']} kind={isPaused ? 'main' : undefined}>
      {isPaused ? 'Resume' : 'Pause'}
    </Action>
  );
}

function RunNow({ name }: { readonly name: string }) {
  const run = async (): Promise<string> => {
    const { topic, pattern: _, timeZone: __, catchUpMs: ___, ...task } = await inputOf(name);
    await call('POST', path('topics', topic, 'tasks'), { tasks: [task] });
    return `Put a task of ${name} into ${topic}.`;
  };
  return (
    <Action run={run} roles={['produce']}>
      Run now
    </Action>
  );
}

function Delete({ name, topic }: { readonly name: string; readonly topic: string }) {
  const run = async (): Promise<string> => {
    await call('DELETE', path('schedules', name));
    return `Deleted the schedule ${name}.`;
  };
  const ask = (
    <p>
      Delete the schedule <b>{name}</b>? It puts no more tasks into <b>{topic}</b>. Existing tasks stay.
    </p>
  );
  return (
    <Action run={run} roles={['produce', 'admin']} ask={ask} kind="danger">
      Delete…
    </Action>
  );
}
