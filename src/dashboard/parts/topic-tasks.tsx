/** The tasks of one topic, page by page. */
import { Inbox } from 'lucide-preact';
import { useState } from 'preact/hooks';
import type { TaskState, TopicCounts } from '../../api/queue.ts';
import { PREVIEW_CHARACTERS } from '../../core/bounds.ts';
import { path, type WireTask, withQuery } from '../api.ts';
import { capitalized } from '../formatters.ts';
import { useLive } from '../live.ts';
import { withParams } from '../route.ts';
import { Card, COUNTED, Empty, Filter, Missing, Tabs } from './basics.tsx';
import { TaskTable } from './task-table.tsx';

export const STATES = [...COUNTED, 'done', 'expired', 'cancelled'] as const;
const LIMIT = 50;

interface Page {
  readonly tasks: readonly WireTask[];
  readonly after?: string;
}

/** A lookup by message id returns the whole task. This shortens its payload, as the server does for a list. */
const asPreview = ({ payloadBase64, ...task }: WireTask): WireTask => ({
  ...task,
  payload:
    payloadBase64 === undefined
      ? JSON.stringify(task.payload).slice(0, PREVIEW_CHARACTERS)
      : `${atob(payloadBase64).length} bytes`,
});

export function TopicTasks(props: {
  readonly topic: string;
  readonly counts: TopicCounts;
  readonly query: URLSearchParams;
}) {
  const { topic, counts, query } = props;
  const find = query.get('find') || null;
  // The default state is chosen once, so that changing counts do not switch the list. A search covers all states.
  const [fullest] = useState<TaskState>(COUNTED.find((one) => counts[one] > 0) ?? 'done');
  const state = (query.get('state') as TaskState | null) ?? (find === null ? fullest : null);
  const base = path('topics', topic, 'tasks');
  // The server sorts by priority. Within a priority, ready tasks come oldest first, and all others newest first.
  const order = state === 'ready' ? 'oldest' : 'newest';
  const list = withQuery(base, {
    state,
    order,
    contains: find,
    after: query.get('after'),
    limit: LIMIT,
    preview: 'true',
  });
  const live = useLive<Page>(list);
  const byId = useLive<Page>(find === null ? null : withQuery(base, { messageId: find }));
  const exact = (byId.data?.tasks ?? []).filter((task) => state === null || task.state === state).map(asPreview);
  const tasks = [...exact, ...(live.data?.tasks ?? []).filter(({ id }) => exact[0]?.id !== id)];
  const after = live.data?.after;
  const tabs = STATES.map((one) => ({
    title: capitalized(one),
    href: withParams({ state: one, after: null }),
    isCurrent: one === state,
  }));
  return (
    <Card
      note={
        after !== undefined && (
          <a href={withParams({ state, after })}>{tasks.length === 0 ? 'Look further' : 'Next page'}</a>
        )
      }
    >
      <div class="toolbar">
        <Tabs label="State" kind="segments" tabs={tabs} />
        <Filter
          label="Message id, short id or text"
          value={find ?? ''}
          to={(find) => withParams({ find, state: null, after: null })}
        />
      </div>
      {live.data === null ? (
        <Missing live={live} />
      ) : tasks.length > 0 ? (
        <TaskTable key={list} tasks={tasks} find={find ?? ''} />
      ) : (
        <Empty
          icon={Inbox}
          title={`No ${find === null ? state : 'matching'} tasks${after === undefined ? '' : ' so far'}`}
        />
      )}
    </Card>
  );
}
