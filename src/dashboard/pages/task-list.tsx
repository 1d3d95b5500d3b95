/** The tasks of a topic, by state or by message id. */
import { useLayoutEffect, useState } from 'preact/hooks';
import type { TaskInfo, TaskState, TopicCounts } from '../../api/queue.ts';
import { path, useLive, withQuery } from '../api.ts';
import { Ago, COUNTED, count, Missing, State } from '../parts.tsx';
import { toTask, toTopic } from '../route.ts';

const SETTLED = ['done', 'expired', 'cancelled'] as const;
const LIMIT = 50;

interface Page {
  readonly tasks: readonly WireTask[];
  readonly after?: string;
}
/** In JSON, bytes are base64. */
export type WireTask = TaskInfo & {
  readonly payloadBase64?: string;
  readonly resultBase64?: string;
  readonly progressBase64?: string;
};

export function Tasks(props: {
  readonly topic: string;
  readonly counts: TopicCounts;
  readonly query: URLSearchParams;
}) {
  const { topic, counts, query } = props;
  const find = query.get('find') || null;
  // A search includes all states.
  const fullest = find === null ? (COUNTED.find((one) => counts[one] > 0) ?? 'done') : null;
  const state = (query.get('state') as TaskState | null) ?? fullest;
  const tasks = path('topics', topic, 'tasks');
  // Ready tasks are listed in lease order, and all others newest first.
  const order = state === 'ready' ? 'oldest' : 'newest';
  const asked = { state, order, contains: find, after: query.get('after'), limit: LIMIT, preview: 'true' };
  const live = useLive<Page>(withQuery(tasks, asked));
  const exact = useLive<Page>(find === null ? null : withQuery(tasks, { messageId: find }));
  const known = find === null ? [] : (exact.data?.tasks ?? []);
  return (
    <section>
      <h2>Tasks</h2>
      <nav class="tabs" aria-label="State">
        {[...COUNTED, ...SETTLED].map((one) => (
          <a key={one} href={toTopic(topic, { state: one, find })} aria-current={one === state ? 'true' : undefined}>
            {one} {one in counts && <b>{count(counts[one as keyof TopicCounts])}</b>}
          </a>
        ))}
        <Find key={topic} topic={topic} find={find ?? ''} />
      </nav>
      {known.length > 0 && <Table topic={topic} tasks={known} />}
      {live.data === null ? (
        <Missing live={live} />
      ) : (
        <List
          topic={topic}
          tasks={live.data.tasks.filter(({ id }) => known.every((one) => one.id !== id))}
          next={live.data.after === undefined ? null : toTopic(topic, { state, find, after: live.data.after })}
          isFound={known.length > 0}
        />
      )}
    </section>
  );
}

function Find({ topic, find }: { readonly topic: string; readonly find: string }) {
  // Local state keeps the user's typing across re-renders.
  const [text, setText] = useState(find);
  useLayoutEffect(() => setText(find), [find]);
  return (
    <input
      type="search"
      placeholder="Message id or text"
      aria-label="Find tasks by message id, or by a text in them"
      value={text}
      onInput={({ currentTarget }) => setText(currentTarget.value)}
      onChange={({ currentTarget }) => {
        location.hash = toTopic(topic, { find: currentTarget.value });
      }}
    />
  );
}

function List(props: {
  readonly topic: string;
  readonly tasks: readonly WireTask[];
  readonly next: string | null;
  readonly isFound: boolean;
}) {
  const { topic, tasks, next, isFound } = props;
  return (
    <>
      {tasks.length > 0 ? (
        <Table topic={topic} tasks={tasks} />
      ) : (
        !isFound && <p class="quiet">None{next && ' yet'}.</p>
      )}
      {next !== null && <a href={next}>{tasks.length === 0 ? 'Look further' : 'Next page'}</a>}
    </>
  );
}

const Table = ({ topic, tasks }: { readonly topic: string; readonly tasks: readonly WireTask[] }) => (
  <table>
    <thead>
      <tr>
        <th>Task</th>
        <th>state</th>
        <th class="number">priority</th>
        <th class="number">attempt</th>
        <th class="wide">payload</th>
      </tr>
    </thead>
    <tbody>
      {tasks.map((task) => (
        <tr key={task.id}>
          <th scope="row">
            <a class="name" href={toTask(topic, task.id)}>
              {task.messageId ?? task.id}
            </a>
          </th>
          <td>
            <State state={task.state} /> <Ago at={since(task)} />
          </td>
          <td class="number" data-label="priority">
            {task.priority}
          </td>
          <td class="number" data-label="attempt">
            {task.attempt} of {task.maxAttempts}
          </td>
          <td class="wide preview">
            {task.reason !== null && <span class="held">{task.reason} </span>}
            {typeof task.payload === 'string' ? task.payload : JSON.stringify(task.payload)}
          </td>
        </tr>
      ))}
    </tbody>
  </table>
);

/** How long the task has been in its state. For a delayed task: how long until it is due. */
const since = ({ state, settledAt, dueAt, attempts, enqueuedAt }: WireTask): number =>
  settledAt ?? dueAt ?? (state === 'leased' ? attempts.at(-1)!.leasedAt : enqueuedAt);
