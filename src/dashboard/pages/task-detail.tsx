/** The page of one task: what has happened to it, why, and what to do. */
import { ArrowUpDown, CircleCheck, Clock, Hourglass, OctagonAlert, Play, RotateCcw } from 'lucide-preact';
import type { Explanation, TaskPayload, TopicInfo } from '../../api/queue.ts';
import { shortIdOf } from '../../core/short-id.ts';
import { path, serverNow, type WireTask, withQuery } from '../api.ts';
import { brief, count, counted, taskName } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Action } from '../parts/action-button.tsx';
import { admin, Cancel, EndAttempt, SetTimeout } from '../parts/actions.tsx';
import { Ago, Callout, Card, CopyButton, Facts, Missing, PageTitle, State, TopicLink } from '../parts/basics.tsx';
import { Blockers, isLongAgo, SlowTask } from '../parts/blockers.tsx';
import { Json } from '../parts/marked-text.tsx';
import { PriorityField } from '../parts/task-table.tsx';
import { endOf, Timeline } from '../parts/timeline.tsx';
import { useMayObserve } from '../rights.ts';
import { canStartEarly, prioritize, retry } from '../task-changes.ts';
import { checkAction, checkRetry } from '../task-warnings.ts';

/** The page cuts a payload, result or progress at this length, because laying out megabytes takes seconds. */
const SHOWN_CHARACTERS = 50_000;
const CHANGERS = ['produce', 'admin'] as const;

const hasExpired = ({ expiresAt }: WireTask): boolean => expiresAt !== null && expiresAt <= serverNow();

export function TaskPage({ topic, id }: { readonly topic: string; readonly id: string }) {
  const live = useLive<WireTask>(path('topics', topic, 'tasks', id));
  const info = useLive<TopicInfo>(path('topics', topic)).data;
  if (live.data === null) return <Missing live={live} />;
  const task = live.data;
  const { state } = task;
  const runAgain = () => retry(task).then(() => 'The task is ready now.');
  const title = (
    <>
      <span class="id">{taskName(task)}</span> <State state={state} />
    </>
  );
  return (
    <>
      <PageTitle
        title={title}
        about={
          <>
            A task of <TopicLink topic={topic} />
          </>
        }
      >
        {canStartEarly(task) && (
          <Action roles={CHANGERS} run={runAgain} check={() => checkRetry([task])} icon={Play}>
            Run now
          </Action>
        )}
        {(state === 'ready' || state === 'delayed') && (
          <Action
            roles={CHANGERS}
            run={(fields) => prioritize(task, fields).then(() => 'Changed the priority.')}
            icon={ArrowUpDown}
            check={() => checkAction('prioritize', [task])}
            ask={<PriorityField value={task.priority} />}
          >
            Change priority…
          </Action>
        )}
        {state === 'dead' && !hasExpired(task) && (
          <Action run={runAgain} check={() => checkRetry([task])} kind="main" icon={RotateCcw}>
            Redrive
          </Action>
        )}
        {(task.settledAt === null || state === 'dead') && <Cancel task={task} title="Cancel the task…" />}
      </PageTitle>
      {info !== null && <Diagnosis task={task} info={info} />}
      <div class="split">
        <Timeline task={task} />
        <div class="stack">
          <Content name="Payload" value={task.payload} base64={task.payloadBase64} />
          <Content name="Result" value={task.result} base64={task.resultBase64} />
          <Content name="Progress" value={task.progress} base64={task.progressBase64} />
          <Details task={task} />
        </div>
      </div>
    </>
  );
}

interface Props {
  readonly task: WireTask;
  readonly info: TopicInfo;
}

function Diagnosis({ task, info }: Props) {
  const mayObserve = useMayObserve();
  const { state, reason, attempts } = task;
  if (state === 'ready' || state === 'delayed') return mayObserve ? <Waiting task={task} info={info} /> : null;
  if (state === 'done') {
    const title = `${attempts.at(-1)?.worker ?? 'A worker'} completed this task in attempt ${task.attempt}`;
    return <Callout tone="done" icon={CircleCheck} title={title} />;
  }
  if (state === 'leased') {
    const { worker, leasedAt } = attempts.at(-1)!;
    return (
      <Callout
        tone={isLongAgo(leasedAt) ? 'leased' : 'neutral'}
        icon={Hourglass}
        title={`${worker ?? 'A worker'} has been running this task for ${brief(serverNow() - leasedAt)}`}
      >
        {task.maxRunMs === null && (
          <p>It has no time-out. Unless its subscriber has one, a handler that hangs keeps it for ever.</p>
        )}
        <div class="buttons">
          <EndAttempt task={task} />
          <SetTimeout info={info} />
        </div>
      </Callout>
    );
  }
  const title = {
    dead: `This task failed for good after ${counted(task.attempt, 'attempt')}`,
    expired: 'This task has expired',
    cancelled: 'This task was cancelled',
  }[state];
  return (
    <Callout tone={state === 'dead' ? 'dead' : 'neutral'} icon={OctagonAlert} title={title}>
      {reason !== null && <p class="message">{reason}</p>}
      {state === 'dead' && hasExpired(task) && (
        <p>Its time to live is over, so it cannot be redriven. Enqueue it anew.</p>
      )}
    </Callout>
  );
}

function Waiting({ task, info }: Props) {
  const { data } = useLive<Explanation>(withQuery(admin(task.topic, 'why'), { task: task.id }));
  if (data === null || data.task?.state !== task.state) return null;
  const isNext = data.servable && data.hasWorkers !== false;
  return (
    <>
      <Callout
        tone={isNext ? 'done' : 'neutral'}
        icon={isNext ? CircleCheck : Clock}
        title={isNext ? 'This task is next in its topic' : 'Why this task waits'}
      >
        {data.hasWorkers === false && (
          <p class="error">No worker has asked for this topic and priority within the last minute.</p>
        )}
        {isNext && <p>Workers may serve other topics first.</p>}
        <Blockers info={info} blockers={data.blockers} />
      </Callout>
      {task.state === 'ready' && data.hasWorkers === false && <SlowTask info={info} why={data} />}
    </>
  );
}

const copyable = (text: string, what: string) => (
  <span class="copyable">
    <code title={text}>{text}</code>
    <CopyButton text={text} what={what} />
  </span>
);
const ago = (at: number | null) => (at === null ? null : <Ago at={at} />);

const Details = ({ task }: { readonly task: WireTask }) => (
  <div class="stack">
    <Card title="Details">
      <Facts
        facts={{
          'Short id': copyable(shortIdOf(task.id), 'the short id'),
          'Message id': taskName(task) !== task.messageId ? null : copyable(task.messageId, 'the message id'),
          'Full id': copyable(task.id, 'the full id'),
          Priority: task.priority,
          Attempts: `${task.attempt} of ${task.maxAttempts}`,
          Enqueued: ago(task.enqueuedAt),
          Due: ago(task.dueAt),
          'Lease ends': ago(task.leaseUntil),
          Expires: ago(task.expiresAt),
          Ended: ago(endOf(task)),
        }}
      />
    </Card>
    {Object.keys(task.metadata).length > 0 && (
      <Card title="Metadata">
        <Facts facts={task.metadata} />
      </Card>
    )}
  </div>
);

function Content({
  name,
  value,
  base64,
}: {
  readonly name: string;
  readonly value: TaskPayload;
  readonly base64: string | undefined;
}) {
  if (base64 === undefined && (value ?? null) === null) return null;
  const compact = base64 ?? JSON.stringify(value);
  // Indents only short values, because indentation can make deeply nested JSON a hundred times longer.
  const isIndented = base64 === undefined && compact.length <= SHOWN_CHARACTERS;
  const text = isIndented ? JSON.stringify(value, null, 2) : compact;
  return (
    <Card
      title={base64 === undefined ? name : `${name} (bytes, as base64)`}
      aside={<CopyButton text={text} what={`the ${name.toLowerCase()}`} />}
      note={
        text.length > SHOWN_CHARACTERS &&
        `These are the first ${count(SHOWN_CHARACTERS)} of ${counted(text.length, 'character')}.`
      }
    >
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users can scroll it */}
      <pre class="content" tabIndex={0}>
        {isIndented ? <Json text={text.slice(0, SHOWN_CHARACTERS)} /> : text.slice(0, SHOWN_CHARACTERS)}
      </pre>
    </Card>
  );
}
