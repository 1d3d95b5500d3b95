/** Shows the progress of each priority of a topic: settled, leased and ready tasks. */
import type { PriorityCursors, TopicCursors } from '../../api/queue.ts';
import { scannerText } from '../../core/scanner-text.ts';
import { path, useLive } from '../api.ts';
import { brief, Count, count, counted } from '../parts.tsx';
import { rate, useRates } from '../rates.ts';
import { toTask } from '../route.ts';

export function Cursors({ topic }: { readonly topic: string }) {
  const { data, at } = useLive<TopicCursors>(path('admin', 'topics', topic, 'cursors'), 2_000);
  const logs = data?.priorities.filter(({ priority }) => priority !== 'dead') ?? [];
  const rateOf = useRates(data === null ? null : growing(logs), at);
  if (data === null || logs.length === 0) return null;
  return (
    <section>
      <h2>Progress</h2>
      <table class="cursors">
        <thead>
          <tr>
            <th>Priority</th>
            <th class="wide">
              <span class="key settled">settled</span> <span class="key open">leased</span>{' '}
              <span class="key ready">ready</span>
            </th>
            <th class="number">in/s</th>
            <th class="number">out/s</th>
            <th class="number">settled/s</th>
            <th class="number">leased</th>
            <th class="number">ready</th>
            <th class="number">longest wait</th>
          </tr>
        </thead>
        <tbody>
          {logs.map((log) => (
            <tr key={log.priority}>
              <th scope="row" data-label="priority">
                {log.priority}
              </th>
              <td class="wide">
                <Picture of={log} />
                <small>
                  ▼ completion cursor {count(log.completionCursor)} · ▲ scan cursor {count(log.scanCursor)} ·{' '}
                  {counted(log.nextId, 'task')} in all
                </small>
                {log.oldestUnsettled !== null && overtaken(log) > 0 && (
                  <p class="quiet">
                    The completion cursor waits for <a href={toTask(topic, log.oldestUnsettled.task)}>one open task</a>.
                    Workers have settled {counted(overtaken(log), 'later task')}.
                  </p>
                )}
              </td>
              <td class="number" data-label="in/s">
                {rate(rateOf(`${log.priority} in`))}
              </td>
              <td class="number" data-label="out/s">
                {rate(rateOf(`${log.priority} out`))}
              </td>
              <td class="number" data-label="settled/s">
                {rate(rateOf(`${log.priority} settled`))}
              </td>
              <td class="number" data-label="leased">
                <Count of={log.inFlight} />
              </td>
              <td class="number" data-label="ready">
                <Count of={log.ready} />
              </td>
              <td class="number" data-label="wait">
                {log.oldestReadyMs === null ? <span class="zero">–</span> : brief(log.oldestReadyMs)}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      <p class="quiet">All tasks before ▼ have ended. All tasks before ▲ were handed to workers.</p>
      <p class="quiet">{scannerText(data.scanner, (at) => new Date(at).toLocaleString())}</p>
    </section>
  );
}

/** How many tasks between the cursors are settled. */
const overtaken = ({ lag, inFlight, open }: PriorityCursors): number => lag - Math.max(inFlight, open.length);

const growing = (logs: readonly PriorityCursors[]): Record<string, number> =>
  Object.fromEntries(
    logs.flatMap((log) => [
      [`${log.priority} in`, log.nextId],
      [`${log.priority} out`, log.scanCursor],
      [`${log.priority} settled`, log.completionCursor + overtaken(log)],
    ]),
  );

/** The part of the picture that settled tasks take at most. Every other kind of task takes at least `LEAST`. */
const MAX_SETTLED = 0.3;
const LEAST = 0.015;

interface Part {
  readonly name: 'settled' | 'open' | 'ready';
  readonly from: number;
  readonly to: number;
}

/** A bar with settled, leased and ready tasks, and a mark for each cursor. The table next to it has the numbers. */
function Picture({ of }: { readonly of: PriorityCursors }) {
  const { trimmed, completionCursor, scanCursor, nextId } = of;
  const [settled, unsettled] = [completionCursor - trimmed, nextId - completionCursor];
  const left = unsettled === 0 ? 1 : Math.min(settled / (settled + unsettled), MAX_SETTLED);
  // Between the cursors, only some tasks are open.
  const open = runs(of.open, completionCursor, scanCursor);
  const parts: readonly Part[] = [...open, { name: 'ready', from: scanCursor, to: nextId }];
  const widths = parts.map(({ name, from, to }) => {
    const width = ((to - from) / Math.max(1, unsettled)) * (1 - left);
    return to === from ? 0 : name === 'settled' ? width : Math.max(LEAST, width);
  });
  const whole = left + widths.reduce((sum, width) => sum + width, 0);
  let x = left / whole;
  return (
    <svg class="picture marked" aria-hidden="true">
      <svg y="7" height="14" viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true">
        <rect class="none" width="1" height="1" />
        {settled > 0 && <rect class="settled" width={x} height="1" />}
        {parts.map(({ name, from }, index) => {
          const width = widths[index]! / whole;
          x += width;
          return width > 0 && <rect key={from} class={name} x={x - width} width={width} height="1" />;
        })}
      </svg>
      <svg x={`${(100 * left) / whole}%`} aria-hidden="true">
        <path d="M-4 0h8L0 7z" />
      </svg>
      <svg x={`${100 - (100 * widths.at(-1)!) / whole}%`} aria-hidden="true">
        <path d="M-4 28h8L0 21z" />
      </svg>
    </svg>
  );
}

/** The parts of the bar between the cursors. After the last listed id, all tasks may be open. */
function runs(open: readonly number[], from: number, to: number): readonly Part[] {
  const found: { name: 'settled' | 'open'; from: number; to: number }[] = [];
  const add = (name: 'settled' | 'open', end: number): void => {
    const last = found.at(-1);
    const begin = last?.to ?? from;
    if (end <= begin) return;
    if (last?.name === name) last.to = end;
    else found.push({ name, from: begin, to: end });
  };
  for (const id of open) {
    add('settled', id);
    add('open', id + 1);
  }
  add(open.length === NAMED || open.length === 0 ? 'open' : 'settled', to);
  return found;
}

/** The server lists at most this many open tasks. */
const NAMED = 100;
