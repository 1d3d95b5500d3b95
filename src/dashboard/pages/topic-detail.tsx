/** The page of one topic. Its diagnosis, counts and cursors come from one answer, so they never disagree. */
import { CircleCheck, Clock, Hourglass, Info, OctagonAlert, Unplug } from 'lucide-preact';
import type { TopicInfo, TopicSnapshot } from '../../api/queue.ts';
import { path, serverNow } from '../api.ts';
import { brief, capitalized, count, roughly } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Pause, Purge, Redrive, Resume } from '../parts/actions.tsx';
import { Breadcrumbs, Callout, Missing, PageTitle, Tabs, Tiles } from '../parts/basics.tsx';
import { Blockers, isLongAgo, isSoon, SlowTask } from '../parts/blockers.tsx';
import { Cursors } from '../parts/cursors.tsx';
import { EndedKeys } from '../parts/ended-keys.tsx';
import { Charts } from '../parts/history.tsx';
import { Settings } from '../parts/settings.tsx';
import { AboveTasks } from '../parts/task-table.tsx';
import {
  type Attempts,
  Expiries,
  Failures,
  failuresText,
  isExpiring,
  isFailing,
  NewestDeadLetter,
  Refusal,
  refusalOf,
  useLatestAttempts,
} from '../parts/topic-health.tsx';
import { STUCK_MS } from '../parts/topic-table.tsx';
import { TopicTasks } from '../parts/topic-tasks.tsx';
import { useMayObserve } from '../rights.ts';
import { toTopic } from '../route.ts';

export function TopicPage({ topic, query }: { readonly topic: string; readonly query: URLSearchParams }) {
  const mayObserve = useMayObserve();
  const live = useLive<TopicSnapshot | TopicInfo>(mayObserve ? path('admin', 'topics', topic) : path('topics', topic));
  const attempts = useLatestAttempts(mayObserve ? topic : null);
  if (live.data === null) return <Missing live={live} />;
  const [snapshot, info] = 'info' in live.data ? [live.data, live.data.info] : [null, live.data];
  const { counts, settings, sources } = info;
  const waiting = counts.ready + counts.delayed;
  const refusal = refusalOf(info, snapshot);
  const isTroubled = refusal !== null || isFailing(attempts) || isExpiring(attempts);
  const names = ['tasks', ...(mayObserve ? ['charts'] : []), 'settings'];
  const tab = names.find((name) => name === query.get('tab')) ?? 'tasks';
  const tabs = names.map((one) => ({
    title: capitalized(one),
    href: toTopic(topic, { tab: one }),
    isCurrent: one === tab,
  }));
  return (
    <>
      <PageTitle title={<Breadcrumbs name={topic} />}>
        {settings.paused ? <Resume topic={sources?.paused ?? topic} /> : <Pause topic={topic} />}
        {counts.dead > 0 && <Redrive topic={topic} dead={counts.dead} />}
        {waiting > 0 && <Purge topic={topic} counts={counts} />}
      </PageTitle>
      <AboveTasks>
        {snapshot !== null && (
          <>
            <Diagnosis {...snapshot} attempts={attempts} isTroubled={isTroubled} />
            <SlowTask info={info} why={snapshot.why} />
          </>
        )}
        {refusal !== null && <Refusal {...refusal} />}
        {isFailing(attempts) && <Failures info={info} attempts={attempts} />}
        {isExpiring(attempts) && <Expiries topic={topic} attempts={attempts} />}
        <Tiles counts={counts} linkTo={(state) => toTopic(topic, { state })} />
        <Tabs label="Section" tabs={tabs} />
        {tab === 'tasks' && snapshot !== null && <Cursors cursors={snapshot.cursors} settings={settings} />}
      </AboveTasks>
      {tab === 'tasks' && <TopicTasks topic={topic} counts={counts} query={query} />}
      {tab === 'charts' && <Charts scope={topic} figures={{ counts, at: live.at }} query={query} />}
      {tab === 'settings' && <Settings info={info} />}
    </>
  );
}

interface Findings extends TopicSnapshot {
  readonly attempts: Attempts;
  /** Whether the page reports a problem elsewhere. If so, the diagnosis does not call the topic healthy. */
  readonly isTroubled: boolean;
}

function Diagnosis({ info, why, cursors, attempts, isTroubled }: Findings) {
  const { topic, counts } = info;
  // Omits `no-ready-task`, because the callout's title already says that no task is ready.
  const blockers = why.blockers.filter(({ code }) => code !== 'no-ready-task');
  if (blockers.length > 0) {
    // In an ordered or limited topic, short waits for running tasks are normal. So running tasks count as blocking the
    // topic only if all of them started long ago.
    const isBlocked =
      counts.ready > 0 &&
      blockers.some((one) => (one.leases.length > 0 ? isLongAgo(why.running?.newestAt) : !isSoon(one)));
    const title = isBlocked
      ? 'Workers get no tasks'
      : counts.ready === 0
        ? 'No task is ready'
        : 'Tasks go out as fast as the limits allow';
    return (
      <Callout tone={isBlocked ? 'dead' : 'neutral'} icon={isBlocked ? OctagonAlert : Clock} title={title}>
        <Blockers info={info} blockers={blockers} />
      </Callout>
    );
  }
  // If an attempt may hang, `SlowTask` shows the diagnosis instead.
  if (isLongAgo(why.running?.oldestAt)) return null;
  if (why.servable && why.hasWorkers === false) {
    return (
      <Callout tone="dead" icon={Unplug} title="No worker asks for these tasks">
        <p>
          {count(counts.ready)} {counts.ready === 1 ? 'task is' : 'tasks are'} ready, but no worker has asked for{' '}
          {counts.ready === 1 ? 'it' : 'them'} within the last minute. Start a worker, or check which topics and
          priorities your workers ask for. A worker that serves other topics too may be busy or hang there.
        </p>
        <EndedKeys topic={topic} />
      </Callout>
    );
  }
  const waitMs = Math.max(
    0,
    ...cursors.priorities.map((log) => (log.priority === 'dead' ? 0 : (log.oldestReadyMs ?? 0))),
  );
  if (why.servable && waitMs > STUCK_MS) {
    return (
      <Callout tone="leased" icon={Hourglass} title={`A ready task has waited for ${roughly(waitMs)}`}>
        <p>No limit holds it back. Workers ask for this topic, but are busy with other tasks or other topics.</p>
      </Callout>
    );
  }
  if (isTroubled) return null;
  // Marks the topic as healthy only if an attempt has ended lately. Without one, its health is unknown.
  const isWell = attempts.ended > 0;
  return (
    <Callout
      tone={isWell ? 'done' : 'neutral'}
      icon={isWell ? CircleCheck : Info}
      title={why.servable ? 'Tasks are ready, and workers ask for them' : idle(info, why.blockers[0]!.until)}
    >
      {isWell ? <p>{failuresText(attempts)}</p> : <NewestDeadLetter info={info} />}
    </Callout>
  );
}

function idle({ counts: { leased, delayed } }: TopicInfo, until: number | null): string {
  if (leased > 0) return 'Tasks are running, and no other task is ready';
  return delayed > 0
    ? `The next task is due${until === null ? ' later' : until <= serverNow() ? ' now' : ` in ${brief(until - serverNow())}`}`
    : 'No task is waiting';
}
