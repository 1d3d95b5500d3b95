/** The page of one task: its history, payload and result. */
import { useRef } from 'preact/hooks';
import type { AttemptInfo, Explanation, RedriveResult, TaskPayload, TopicInfo } from '../../api/queue.ts';
import { call, path, useLive, withQuery } from '../api.ts';
import { Action, Ago, brief, Missing, State, useMayObserve } from '../parts.tsx';
import { toTopic } from '../route.ts';
import { Cancel } from './actions.tsx';
import { Blockers } from './blockers.tsx';
import type { WireTask } from './task-list.tsx';

export function TaskPage({ topic, id }: { readonly topic: string; readonly id: string }) {
  const mayObserve = useMayObserve();
  const priority = useRef<HTMLInputElement>(null);
  const at = path('topics', topic, 'tasks', id);
  const live = useLive<WireTask>(at, 2_000);
  if (live.data === null) return <Missing live={live} />;
  const task = live.data;
  const isWaiting = task.state === 'ready' || task.state === 'delayed';
  const isOver = task.settledAt !== null;
  const change = (what: object, done: string) => async (): Promise<string> => {
    await call('PATCH', at, what);
    return done;
  };
  const redrive = async (): Promise<string> => {
    const { refused } = await call<RedriveResult>('POST', path('admin', 'topics', topic, 'redrive'), { ids: [id] });
    return refused[0] === undefined ? 'The task is ready again.' : `Refused: ${refused[0].detail}`;
  };
  const changers = ['produce', 'admin'] as const;
  return (
    <>
      <div class="title">
        <h1>
          <a href={toTopic(topic)}>{topic}</a>
          <span class="quiet"> › </span>
          {task.messageId ?? task.id}
        </h1>
        <State state={task.state} />
        {task.state === 'delayed' && (
          <Action roles={changers} run={change({ delayMs: 0 }, 'The task is ready now.')}>
            Run now
          </Action>
        )}
        {isWaiting && (
          <Action
            roles={changers}
            run={() => change({ priority: priority.current!.valueAsNumber }, 'Changed the priority.')()}
            ask={
              <label>
                New priority (higher comes first)
                <input ref={priority} type="number" required defaultValue={task.priority} />
              </label>
            }
          >
            Change priority…
          </Action>
        )}
        {task.state === 'dead' && (
          <Action run={redrive} kind="main">
            Redrive
          </Action>
        )}
        {(!isOver || task.state === 'dead') && <Cancel topic={topic} id={id} title="Cancel…" />}
      </div>
      {isWaiting && mayObserve && <Why topic={topic} id={id} />}
      <dl>
        <Fact name="Id">
          <code>{task.id}</code>
        </Fact>
        <Fact name="Priority">{task.priority}</Fact>
        <Fact name="Enqueued">
          <Ago at={task.enqueuedAt} />
        </Fact>
        {task.dueAt !== null && (
          <Fact name="Due">
            <Ago at={task.dueAt} />
          </Fact>
        )}
        {task.leaseUntil !== null && (
          <Fact name="Lease ends">
            <Ago at={task.leaseUntil} />
          </Fact>
        )}
        {task.expiresAt !== null && (
          <Fact name="Expires">
            <Ago at={task.expiresAt} />
          </Fact>
        )}
        {task.settledAt !== null && (
          <Fact name="Settled">
            <Ago at={task.settledAt} />
          </Fact>
        )}
        {task.reason !== null && <Fact name="Reason">{task.reason}</Fact>}
        {Object.entries(task.metadata).map(([name, value]) => (
          <Fact key={name} name={name}>
            <code>{value}</code>
          </Fact>
        ))}
      </dl>
      <Attempts task={task} />
      <Content name="Payload" value={task.payload} base64={task.payloadBase64} />
      <Content name="Result" value={task.result} base64={task.resultBase64} />
      <Content name="Progress" value={task.progress} base64={task.progressBase64} />
    </>
  );
}

const Fact = ({ name, children }: { readonly name: string; readonly children: preact.ComponentChildren }) => (
  <div>
    <dt>{name}</dt>
    <dd>{children}</dd>
  </div>
);

function Why({ topic, id }: { readonly topic: string; readonly id: string }) {
  const { data } = useLive<Explanation>(withQuery(path('admin', 'topics', topic, 'why'), { task: id }));
  const info = useLive<TopicInfo>(path('topics', topic));
  if (data === null || info.data === null) return null;
  const { servable, blockers, hasWorkers } = data;
  return (
    <section class={`why ${servable ? 'well' : 'idle'}`}>
      <h2>{servable ? 'The next worker gets it' : 'Why this task waits'}</h2>
      {hasWorkers === false && <p class="held">No worker has asked for this topic within the last minute.</p>}
      <Blockers info={info.data} blockers={blockers} />
    </section>
  );
}

function Attempts({ task }: { readonly task: WireTask }) {
  const { attempts } = task;
  if (attempts.length === 0) return null;
  const start = attempts[0]!.leasedAt;
  const spanMs = Math.max(1, (attempts.at(-1)!.endedAt ?? Date.now()) - start);
  return (
    <section>
      <h2>Attempts</h2>
      <table>
        <thead>
          <tr>
            <th>Attempt</th>
            <th>outcome</th>
            <th>worker</th>
            <th>began</th>
            <th class="number">took</th>
            <th class="timeline">timeline</th>
            <th>error</th>
          </tr>
        </thead>
        <tbody>
          {attempts.map((attempt) => (
            <tr key={attempt.leasedAt}>
              <th scope="row" data-label="attempt">
                {attempt.attempt}
              </th>
              <td>
                <span class={`state ${colourOf(attempt)}`}>{OUTCOMES[attempt.outcome ?? 'running']}</span>
              </td>
              <td>{attempt.worker ?? '–'}</td>
              <td data-label="began">
                <Ago at={attempt.leasedAt} />
              </td>
              <td class="number" data-label="took">
                {brief(lengthOf(attempt))}
              </td>
              <td class="timeline">
                <svg class="picture" viewBox="0 0 101 1" preserveAspectRatio="none" aria-hidden="true">
                  <rect class="none" width="101" height="1" />
                  <rect
                    class={`state ${colourOf(attempt)}`}
                    x={(100 * (attempt.leasedAt - start)) / spanMs}
                    width={1 + (100 * lengthOf(attempt)) / spanMs}
                    height="1"
                  />
                </svg>
              </td>
              <td class="reason">{attempt.reason}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

const OUTCOMES = {
  running: 'running',
  done: 'done',
  nack: 'failed',
  dead: 'given up',
  lapsed: 'lease ran out',
  'timed-out': 'timed out',
  aborted: 'ended by an operator',
  released: 'given back',
  cancelled: 'cancelled',
} as const;

const colourOf = ({ outcome }: AttemptInfo): string =>
  outcome === null ? 'leased' : outcome === 'done' ? 'done' : 'dead';

const lengthOf = ({ leasedAt, endedAt }: AttemptInfo): number => Math.max(0, (endedAt ?? Date.now()) - leasedAt);

function Content(props: { readonly name: string; readonly value: TaskPayload; readonly base64: string | undefined }) {
  const { name, value, base64 } = props;
  if (base64 === undefined && (value ?? null) === null) return null;
  return (
    <section>
      <h2>
        {name} {base64 !== undefined && <span class="quiet">bytes, as base64</span>}
      </h2>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users can scroll it */}
      <pre tabIndex={0}>{base64 ?? JSON.stringify(value, null, 2)}</pre>
    </section>
  );
}
