/** The page of one topic: its counts, its blockers, and the actions on it. */
import type { Explanation, TopicInfo } from '../../api/queue.ts';
import { path, useLive } from '../api.ts';
import { brief, count, Missing, useMayObserve } from '../parts.tsx';
import { toTopic } from '../route.ts';
import { admin, Pause, Purge, Redrive, Resume } from './actions.tsx';
import { Blockers, isSoon } from './blockers.tsx';
import { Cursors } from './cursors.tsx';
import { EndedKeys } from './ended-keys.tsx';
import { Settings } from './settings.tsx';
import { Tasks } from './task-list.tsx';
import { Breadcrumbs } from './topic-list.tsx';

export function TopicPage({ topic, query }: { readonly topic: string; readonly query: URLSearchParams }) {
  const mayObserve = useMayObserve();
  const live = useLive<TopicInfo>(path('topics', topic));
  if (live.data === null) return <Missing live={live} />;
  const { counts, settings, sources } = live.data;
  const waiting = counts.ready + counts.delayed;
  return (
    <>
      <div class="title">
        <h1>
          <Breadcrumbs prefix={topic} />
        </h1>
        {settings.paused ? <Resume topic={sources?.paused ?? topic} /> : <Pause topic={topic} />}
        {counts.dead > 0 && <Redrive topic={topic} dead={counts.dead} />}
        {waiting > 0 && <Purge topic={topic} counts={counts} />}
      </div>
      {mayObserve && <Why info={live.data} />}
      {settings.maxWaiting !== null && waiting >= settings.maxWaiting && (
        <section class="why held">
          <h2>New tasks are refused</h2>
          <p>The topic is full: {count(settings.maxWaiting)} tasks can wait (maxWaiting).</p>
        </section>
      )}
      {mayObserve && <Cursors topic={topic} />}
      <Settings topic={topic} settings={settings} sources={sources} />
      <Tasks topic={topic} counts={counts} query={query} />
    </>
  );
}

function Why({ info }: { readonly info: TopicInfo }) {
  const { topic, counts } = info;
  const { data } = useLive<Explanation>(admin(topic, 'why'));
  if (data === null) return null;
  // The headline already reports `no-ready-task`, so the list omits it.
  const blockers = data.blockers.filter(({ code }) => code !== 'no-ready-task');
  if (blockers.length > 0) {
    const isBlocked = counts.ready > 0 && !blockers.every(isSoon);
    return (
      <section class={`why ${isBlocked ? 'held' : 'idle'}`}>
        <h2>
          {isBlocked ? 'Workers get no tasks' : counts.ready === 0 ? 'No task is ready' : 'The next task goes out soon'}
        </h2>
        <Blockers info={info} blockers={blockers} />
      </section>
    );
  }
  if (data.servable && data.hasWorkers === false) {
    return (
      <section class="why held">
        <h2>No worker asks for this topic</h2>
        <p>
          {count(counts.ready)} {counts.ready === 1 ? 'task is' : 'tasks are'} ready, but no worker has asked for this
          topic within the last minute. Start a worker, or check which topics your workers ask for.
        </p>
        <EndedKeys topic={topic} />
      </section>
    );
  }
  const [nothing] = data.blockers;
  return (
    <section class={`why ${nothing === undefined ? 'well' : 'idle'}`}>
      <h2>{nothing === undefined ? 'Workers get tasks' : idle(info, nothing.until)}</h2>
      {counts.dead > 0 && nothing !== undefined && (
        <p>
          <a href={toTopic(topic, { state: 'dead' })}>Look at the dead letters</a>
        </p>
      )}
    </section>
  );
}

function idle({ counts: { leased, delayed, dead } }: TopicInfo, until: number | null): string {
  if (leased > 0) return 'Workers have all tasks that are ready';
  if (delayed > 0) return `The next task is due${until === null ? ' later' : ` in ${brief(until - Date.now())}`}`;
  return dead > 0 ? 'Only dead letters are left' : 'All tasks are done';
}
