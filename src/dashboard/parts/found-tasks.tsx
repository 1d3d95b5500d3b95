/** A list of tasks across topics. It first shows what `findTasks` finds quickly, and can then scan for the rest. */
import { ScanSearch } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import type { FoundTasks, ScannedTasks, TaskInfo } from '../../api/queue.ts';
import { type CallError, call, path, serverNow } from '../api.ts';
import { atLeast, count, counted, timeOfDay } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Empty, Missing, Problem } from './basics.tsx';
import { TaskTable } from './task-table.tsx';

/** A scan pauses after this many pages: `unasked` if it has started automatically, `asked` if the user started it. */
const PAGES = { unasked: 10, asked: 200 };
/** A scan pauses when it has added this many tasks to the list. */
const STEP = 50;
const MAX_TASKS = 1_000;

interface Scan {
  readonly stage: 'idle' | 'running' | 'paused' | 'done';
  readonly tasks: readonly TaskInfo[];
  readonly searchedTasks: number;
  /** When the scan started. Its results are never refreshed. */
  readonly at?: number;
  readonly after?: string | undefined;
  /** The last topic that the scan could not read. */
  readonly damagedTopic?: string | undefined;
  readonly error?: CallError | undefined;
}
const IDLE: Scan = { stage: 'idle', tasks: [], searchedTasks: 0 };

/** Runs a pausable scan of all tasks, page by page. @param query the filters, as the query of a URL */
function useScan(query: string) {
  const [scan, setScan] = useState(IDLE);
  const running = useRef<AbortController>(null);
  useEffect(() => {
    // Discards the scan on `refresh`, because a user's action may have changed the tasks that it found.
    const reset = (): void => {
      running.current?.abort();
      setScan(IDLE);
    };
    window.addEventListener('refresh', reset);
    return () => {
      running.current?.abort();
      window.removeEventListener('refresh', reset);
    };
  }, []);
  const resume = async (pages: number, shown: readonly TaskInfo[]): Promise<void> => {
    running.current = new AbortController();
    const { signal } = running.current;
    const ids = new Set(shown.map(({ id }) => id));
    let next: Scan = { at: serverNow(), ...scan, stage: 'running', error: undefined };
    for (let page = 1; next.stage === 'running'; page++) {
      setScan(next);
      const cursor = next.after === undefined ? '' : `&after=${encodeURIComponent(next.after)}`;
      try {
        const { tasks, searchedTasks, after, damagedTopic } = await call<ScannedTasks>(
          'GET',
          `${path('admin', 'tasks', 'scan')}?${query}${cursor}`,
          undefined,
          signal,
        );
        for (const { id } of tasks) ids.add(id);
        const isEnough = page === pages || ids.size >= shown.length + STEP;
        next = {
          ...next,
          stage: after === undefined ? 'done' : isEnough ? 'paused' : 'running',
          tasks: [...next.tasks, ...tasks],
          searchedTasks: next.searchedTasks + searchedTasks,
          after,
          damagedTopic: damagedTopic ?? next.damagedTopic,
        };
      } catch (error) {
        next = { ...next, stage: 'paused', error: error as CallError };
      }
      if (signal.aborted) return;
    }
    setScan(next);
  };
  const pause = (): void => {
    running.current?.abort();
    setScan((last) => ({ ...last, stage: 'paused' }));
  };
  return { scan, resume, pause };
}

interface Props {
  /** The filters, as the query of a URL. */
  readonly query: string;
  readonly everyMs: number;
  /** Shown if it is certain that no task matches. */
  readonly empty: ComponentChildren;
  /** Whether to start a scan automatically if the first answer is empty and incomplete. Default: true. */
  readonly isEager?: boolean;
}

export const FoundTaskList = (props: Props) => <List key={props.query} {...props} />;

function List({ query, everyMs, empty, isEager = true }: Props) {
  const live = useLive<FoundTasks>(`${path('admin', 'tasks')}?${query}`, everyMs);
  const { scan, resume, pause } = useScan(query);
  const quick = live.data;
  const scanned = quick?.isComplete ? [] : scan.tasks;
  const tasks = [...(quick?.tasks ?? []), ...scanned].filter(
    ({ id }, index, all) => all.findIndex((one) => one.id === id) === index,
  );
  const mustScan = isEager && scan.stage === 'idle' && quick?.isComplete === false && tasks.length === 0;
  useEffect(() => void (mustScan && resume(PAGES.unasked, tasks)), [mustScan]);
  if (quick === null) return <Missing live={live} />;
  const isComplete = quick.isComplete || scan.stage === 'done';
  return (
    <>
      {tasks.length > 0 ? (
        <TaskTable tasks={tasks} showsTopics find={new URLSearchParams(query).get('contains') ?? ''} />
      ) : isComplete ? (
        empty
      ) : (
        isEager && <Empty icon={ScanSearch} title={scan.stage === 'paused' ? 'Nothing found so far' : 'Searching…'} />
      )}
      {scan.error && <Problem error={scan.error} />}
      {(quick.matchingTopics > 0 || !quick.isComplete) && (
        <footer>
          <span>
            {coverage(quick, scan)} As of {timeOfDay((!quick.isComplete && scan.at) || live.at)}.
          </span>
          {isComplete ? null : scan.stage === 'running' ? (
            <button type="button" onClick={pause}>
              Stop
            </button>
          ) : tasks.length >= MAX_TASKS ? (
            'Narrow the filters to see them.'
          ) : (
            <button type="button" onClick={() => resume(PAGES.asked, tasks)}>
              Look further
            </button>
          )}
        </footer>
      )}
    </>
  );
}

/** Describes how much the search has read, and whether there may be more matches. */
function coverage(
  { searchedTasks, searchedTopics, matchingTopics, isSampled, isComplete }: FoundTasks,
  scan: Scan,
): string {
  if (!isComplete && scan.damagedTopic !== undefined)
    return `There may be more: ${scan.damagedTopic} has an unreadable task.`;
  const rest = isComplete || scan.stage === 'done' ? 'There are no others.' : 'There may be more.';
  if (!isComplete && scan.stage !== 'idle')
    return `Read ${counted(scan.searchedTasks, 'task')}, topic by topic. ${rest}`;
  const topics =
    searchedTopics < matchingTopics
      ? `${count(searchedTopics)} of ${atLeast(isSampled)}${count(matchingTopics)} topics: the latest and the largest`
      : counted(searchedTopics, 'topic');
  return `Read ${counted(searchedTasks, 'task')} in ${topics}. ${rest}`;
}
