/** Draws each log of a topic as a bar, with its completion cursor and scan cursor. All bars have the same scale. */
import { ScanSearch } from 'lucide-preact';
import { useState } from 'preact/hooks';
import type { PriorityCursors, TopicCursors } from '../../api/queue.ts';
import { describeScanner } from '../../core/describe-scanner.ts';
import { prioritiesOf } from '../../core/priority.ts';
import type { TopicSettings } from '../../core/settings.ts';
import { brief, counted, timeOfDay } from '../formatters.ts';
import { toTask } from '../route.ts';
import { Card, Icon, NumberCell, Table } from './basics.tsx';

/** The number of priorities to show. The others are collapsed, so that the task list stays in view. */
const SHOWN = 3;

export function Cursors({ cursors, settings }: { readonly cursors: TopicCursors; readonly settings: TopicSettings }) {
  const { topic, priorities, scanner } = cursors;
  const [isUnfolded, setUnfolded] = useState(false);
  const logs = priorities.filter(({ priority }) => priority !== 'dead');
  if (logs.length === 0) return null;
  const scale = Math.max(1, ...logs.map(({ nextId, trimmed }) => nextId - trimmed));
  const unfinishedFirst = logs.toSorted((a, b) => Number(isFinished(a)) - Number(isFinished(b)));
  const shown = isUnfolded ? logs : logs.filter((log) => unfinishedFirst.indexOf(log) < SHOWN);
  const legend = (
    <div class="legend">
      <span class="key neutral">Ended or moved</span>
      <span class="key leased">Leased or retried</span>
      <span class="key ready">Ready</span>
      {logs.length > SHOWN && (
        <button type="button" onClick={() => setUnfolded(!isUnfolded)}>
          {isUnfolded ? 'Show fewer' : `Show all ${logs.length} priorities`}
        </button>
      )}
    </div>
  );
  const note = (
    <>
      <Icon of={ScanSearch} />
      <span>
        Tasks before ▼ have ended or moved, and new work begins at ▲. A retry or a new priority can move a task, so grey
        does not mean done. {describeScanner(scanner, timeOfDay)}
      </span>
    </>
  );
  return (
    <Card title="Progress by priority" aside={legend} note={note}>
      <Table heads={['Priority', '', '▼ Completion cursor#', '▲ Scan cursor#', 'Leased#', 'Ready#', 'Longest wait#']}>
        {shown.map((log) => (
          <tr key={log.priority}>
            <th scope="row" data-label="Priority">
              {prioritiesOf(log.priority as number, settings)}
            </th>
            <td class="wide bar">
              <Bar of={log} scale={scale} />
              {log.oldestUnsettled !== null && overtaken(log) > 0 && (
                <small>
                  ▼ waits for <a href={toTask(topic, log.oldestUnsettled.task)}>one task</a>;{' '}
                  {counted(overtaken(log), 'later task')} ended or moved.
                </small>
              )}
            </td>
            <NumberCell label="▼ Completion cursor" of={log.completionCursor} />
            <NumberCell label="▲ Scan cursor" of={log.scanCursor} />
            <NumberCell label="Leased" of={log.inFlight} />
            <NumberCell label="Ready" of={log.ready} />
            <NumberCell label="Longest wait" of={log.oldestReadyMs === null ? null : brief(log.oldestReadyMs)} />
          </tr>
        ))}
      </Table>
    </Card>
  );
}

const isFinished = ({ completionCursor, nextId }: PriorityCursors): boolean => completionCursor === nextId;

/** How many tasks between the cursors have ended, or have moved to another log. */
const overtaken = ({ lag, openCount }: PriorityCursors): number => lag - openCount;

/**
 * Draws a log as a bar, with its tasks in id order. The server lists the ids of only the first open tasks, and the bar
 * shows these at their exact positions. The remaining open tasks form one block, and the ready tasks form another. Each
 * block has the exact width, but only an approximate position.
 * @param scale the number of ids that fills the whole width
 */
function Bar({ of, scale }: { readonly of: PriorityCursors; readonly scale: number }) {
  const { trimmed, completionCursor, scanCursor, nextId, readyAhead, open, openCount } = of;
  const unlisted = (open.at(-1) ?? 0) + 1;
  // Merges consecutive open ids into one rectangle, because rectangles narrower than a pixel look pale.
  const starts = open.filter((id, index) => open[index - 1] !== id - 1);
  const ends = open.filter((id, index) => open[index + 1] !== id + 1);
  const percent = (ids: number): string => `${(100 * ids) / scale}%`;
  const part = (tone: string, from: number, to: number) =>
    to > from && (
      <rect key={tone + from} class={tone} x={percent(from - trimmed)} width={percent(to - from)} y="8" height="12" />
    );
  return (
    <svg class="picture marked" aria-hidden="true">
      {part('neutral', trimmed, nextId)}
      {part('ready', scanCursor, scanCursor + readyAhead)}
      {starts.map((id, index) => part('leased', id, ends[index]! + 1))}
      {open.map((id) => (
        <line key={id} x1={percent(id + 0.5 - trimmed)} x2={percent(id + 0.5 - trimmed)} y1="3" y2="7" />
      ))}
      {part('leased', unlisted, unlisted + openCount - open.length)}
      <svg x={percent(completionCursor - trimmed)} aria-hidden="true">
        <path d="M-4 0h8L0 7z" />
      </svg>
      <svg x={percent(scanCursor - trimmed)} aria-hidden="true">
        <path d="M-4 28h8L0 21z" />
      </svg>
    </svg>
  );
}
