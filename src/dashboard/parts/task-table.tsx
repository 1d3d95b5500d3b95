/** A table of tasks, with checkboxes to retry, cancel or reprioritise several at once. */
import { ArrowUpDown, Ban, RotateCcw } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { TaskState } from '../../api/queue.ts';
import type { CallError, WireTask } from '../api.ts';
import { counted, shortened, taskName } from '../formatters.ts';
import { useMay } from '../rights.ts';
import { toTask, toTopic } from '../route.ts';
import { cancel, canStartEarly, prioritize, retry } from '../task-changes.ts';
import { checkAction, checkCancel, checkRetry } from '../task-warnings.ts';
import { Action } from './action-button.tsx';
import { Ago, State, Table } from './basics.tsx';
import { Match } from './marked-text.tsx';
import { endOf } from './timeline.tsx';
import { abridged, failureText, isUnknown, type Outcome } from './toast.tsx';

/** Names the topic of some tasks, or counts their topics if there are several. */
function topicsOf(tasks: readonly WireTask[]): string {
  const topics = new Set(tasks.map(({ topic }) => topic));
  return topics.size === 1 ? tasks[0]!.topic : counted(topics.size, 'topic');
}

interface Selection {
  /** The rows when the user ticked the first box. They are frozen, so that a refresh moves no row under the pointer. */
  readonly rows: readonly WireTask[];
  readonly ids: readonly string[];
  /** Whether a bulk action is running. The table then disables its checkboxes: unticking a task would not spare it. */
  readonly isLocked?: boolean;
}

type Check = () => Promise<readonly string[]>;
/** Wraps the `check` of an `Action`, so that the checkboxes are disabled while it runs. */
type Lock = (check: Check) => Check;

/**
 * Wraps live content above a task table, so that the table stays in place while tasks are selected. If the content
 * shrinks, the wrapper keeps its height. If the content grows, the wrapper scrolls the page by the same amount.
 */
export function AboveTasks({ children }: { readonly children: ComponentChildren }) {
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const element = box.current!;
    let before = 0;
    const observer = new ResizeObserver(([entry]) => {
      const { height } = entry!.contentRect;
      if (document.querySelector('tr.selected')) scrollBy(0, Math.round(height) - Math.round(before));
      before = height;
      element.style.setProperty('--height', `${height}px`);
    });
    observer.observe(element);
    return () => observer.disconnect();
  }, []);
  return (
    <div ref={box} class="stack above-tasks">
      {children}
    </div>
  );
}

/** A table of selectable tasks. Give it a new `key` for each list, to clear the selection. */
export function TaskTable({
  tasks,
  showsTopics = false,
  find = '',
}: {
  readonly tasks: readonly WireTask[];
  readonly showsTopics?: boolean;
  /** The text that the user has searched for. */
  readonly find?: string;
}) {
  const mayChange = useMay('admin');
  const [selection, setSelection] = useState<Selection | null>(null);
  const { rows, ids, isLocked = false }: Selection = selection ?? { rows: tasks, ids: [] };
  const select = (next: readonly string[]) => setSelection(next.length === 0 ? null : { rows, ids: next });
  const [checks, setChecks] = useState(0);
  // Disables the checkboxes while a button's `check` runs. The action uses the tasks that were selected at the click,
  // so it would ignore later changes of the selection.
  const lockDuring: Lock = (check) => () => {
    setChecks((running) => running + 1);
    return check().finally(() => setChecks((running) => running - 1));
  };
  const isDisabled = isLocked || checks > 0;
  const all = (
    <input
      type="checkbox"
      aria-label="Select all tasks"
      disabled={isDisabled}
      checked={ids.length === rows.length}
      onChange={({ currentTarget }) => select(currentTarget.checked ? rows.map(({ id }) => id) : [])}
    />
  );
  return (
    <>
      <Table heads={[...(mayChange ? [all] : []), 'Task', 'State', 'When#']}>
        {rows.map((task) => {
          const { id, topic } = task;
          const reason =
            task.reason ?? (task.state === 'done' ? null : task.attempts.findLast(({ reason }) => reason)?.reason);
          return (
            <tr key={id} class={ids.includes(id) ? 'selected' : undefined}>
              {mayChange && (
                <td class="tick">
                  <input
                    type="checkbox"
                    aria-label={`Select ${taskName(task)}`}
                    disabled={isDisabled}
                    checked={ids.includes(id)}
                    onChange={({ currentTarget }) =>
                      select(currentTarget.checked ? [...ids, id] : ids.filter((one) => one !== id))
                    }
                  />
                </td>
              )}
              <th scope="row" class="wide summary">
                <div>
                  <a class="id" href={toTask(topic, id)} title={taskName(task)}>
                    {shortened(taskName(task))}
                  </a>
                  {showsTopics && (
                    <a class="topic" href={toTopic(topic)} title={topic}>
                      {topic}
                    </a>
                  )}
                </div>
                <div class="preview">
                  <code>
                    <Match
                      text={typeof task.payload === 'string' ? task.payload : JSON.stringify(task.payload)}
                      find={find}
                    />
                  </code>
                  {reason && (
                    <div class="error">
                      <Match text={reason} find={find} />
                    </div>
                  )}
                </div>
              </th>
              <td>
                <State state={task.state} />
              </td>
              <td class="number when">
                <Ago at={since(task)} />
                <small>
                  {task.attempt > 0 && `attempt ${task.attempt} of ${task.maxAttempts} · `}priority {task.priority}
                </small>
              </td>
            </tr>
          );
        })}
      </Table>
      {isLocked ? (
        <div class="dock">Changing the tasks, one by one…</div>
      ) : (
        ids.length > 0 && (
          <Bulk
            tasks={rows.filter(({ id }) => ids.includes(id))}
            isDisabled={isDisabled}
            lockDuring={lockDuring}
            onStart={() => setSelection({ rows, ids, isLocked: true })}
            onDone={() => select([])}
          />
        )
      )}
    </>
  );
}

/** The time to show for a task: its end, or else its due time, its last attempt, or its enqueue. */
function since(task: WireTask): number {
  const last = task.attempts.at(-1);
  return endOf(task) ?? task.settledAt ?? task.dueAt ?? last?.endedAt ?? last?.leasedAt ?? task.enqueuedAt;
}

export const PriorityField = ({ value }: { readonly value: number }) => (
  <>
    <p>
      A ready task goes to the end of the line of its new priority, even if that is the same as before. In an ordered
      topic, it keeps its place.
    </p>
    <label>
      New priority (0 to 9, unless the topic has bands; higher comes first)
      <input
        name="priority"
        class="amount"
        autocomplete="off"
        pattern="-?\d+"
        title="A whole number"
        required
        defaultValue={value}
      />
    </label>
  </>
);

interface BulkProps extends Record<'onStart' | 'onDone', () => void> {
  readonly tasks: readonly WireTask[];
  /** Disables the "Clear" button. True while the `check` of an action runs. */
  readonly isDisabled: boolean;
  readonly lockDuring: Lock;
}

function Bulk({ tasks, isDisabled, lockDuring, onStart, onDone }: BulkProps) {
  const inState = (...states: readonly TaskState[]) => tasks.filter(({ state }) => states.includes(state));
  const [retriable, waiting, open] = [
    [...inState('dead'), ...tasks.filter(canStartEarly)],
    inState('ready', 'delayed'),
    inState('ready', 'delayed', 'leased', 'dead'),
  ];
  const forEach =
    (some: readonly WireTask[], verb: string, change: (task: WireTask, fields: FormData) => Promise<unknown>) =>
    async (fields: FormData): Promise<Outcome> => {
      onStart();
      const failures: string[] = [];
      let changed = 0;
      const stopped = new Set<string>();
      // Changes the tasks one by one, oldest first, so that retried tasks keep their order.
      for (const task of some.toSorted((a, b) => (a.id < b.id ? -1 : 1))) {
        if (stopped.has(task.topic)) continue;
        try {
          await change(task, fields);
          changed++;
        } catch (error) {
          failures.push(`${taskName(task)}: ${failureText(error as CallError)}`);
          if (isUnknown(error as CallError)) break;
          // Skips the rest of the topic after a refusal that is not about this task, such as a rate limit. Otherwise
          // later tasks would overtake this task.
          if (!(error as CallError).code.startsWith('task-')) stopped.add(task.topic);
        }
      }
      onDone();
      if (failures.length === 0) return `${verb} ${counted(changed, 'task')}.`;
      const sentences = [`${verb} ${changed} of ${counted(some.length, 'task')}.`, ...abridged(failures)];
      if (stopped.size > 0) sentences.push(`The later tasks of ${[...stopped].join(', ')} were left as they are.`);
      return { text: sentences.join(' '), isFailure: true };
    };
  return (
    <div class="dock">
      <b>{tasks.length} selected</b>
      <small>The list is frozen.</small>
      {retriable.length > 0 && (
        <Action
          icon={RotateCcw}
          kind="main"
          run={forEach(retriable, 'Retried', retry)}
          check={lockDuring(() => checkRetry(retriable))}
        >
          {`Retry ${retriable.length} now`}
        </Action>
      )}
      {waiting.length > 0 && (
        <Action
          icon={ArrowUpDown}
          run={forEach(waiting, 'Changed the priority of', prioritize)}
          ask={<PriorityField value={9} />}
          check={lockDuring(() => checkAction('prioritize', waiting))}
        >
          {`Change priority of ${waiting.length}…`}
        </Action>
      )}
      {open.length > 0 && (
        <Action
          icon={Ban}
          kind="danger"
          run={forEach(open, 'Cancelled', cancel)}
          check={lockDuring(() => checkCancel(open))}
          ask={
            <p>
              Cancel {counted(open.length, 'task')} of <b>{topicsOf(open)}</b>? They do not come back.
            </p>
          }
        >
          {`Cancel ${open.length}…`}
        </Action>
      )}
      <button type="button" disabled={isDisabled} onClick={onDone}>
        Clear
      </button>
    </div>
  );
}
