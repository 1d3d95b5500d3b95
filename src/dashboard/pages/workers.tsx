/** The list of workers, with their leases. */
import type { LeaseInfo, WorkerList } from '../../api/queue.ts';
import { path, useLive } from '../api.ts';
import { Ago, brief, Count, Missing, TopicLink } from '../parts.tsx';
import { toTask } from '../route.ts';

export function Workers() {
  const live = useLive<WorkerList>(path('admin', 'workers'));
  if (live.data === null) return <Missing live={live} />;
  const { workers, leases } = live.data;
  return (
    <>
      <h1>Workers</h1>
      {workers.length === 0 ? (
        <p class="quiet">No worker has a task, and none waits for one.</p>
      ) : (
        <table class="narrow">
          <thead>
            <tr>
              <th>Worker</th>
              <th class="number">tasks</th>
              <th class="number">topics</th>
              <th class="number">waiting calls</th>
            </tr>
          </thead>
          <tbody>
            {workers.map(({ name, leases, topics, waiting }) => (
              <tr key={name}>
                <th scope="row" class="name">
                  {name ?? <span class="quiet">without a name</span>}
                </th>
                <td class="number" data-label="tasks">
                  <Count of={leases} />
                </td>
                <td class="number" data-label="topics">
                  <Count of={topics} />
                </td>
                <td class="number" data-label="waiting calls">
                  <Count of={waiting} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {leases.length > 0 && <Longest leases={leases} />}
    </>
  );
}

const Longest = ({ leases }: { readonly leases: readonly LeaseInfo[] }) => (
  <section>
    <h2>Longest leases</h2>
    <table>
      <thead>
        <tr>
          <th>Task</th>
          <th>topic</th>
          <th>worker</th>
          <th class="number">held for</th>
          <th class="number">attempt</th>
          <th>lease ends</th>
        </tr>
      </thead>
      <tbody>
        {leases.map(({ topic, id, messageId, worker, attempt, leasedAt, leaseUntil }) => (
          <tr key={id}>
            <th scope="row">
              <a class="name" href={toTask(topic, id)}>
                {messageId ?? id}
              </a>
            </th>
            <td>
              <TopicLink topic={topic} />
            </td>
            <td class="name">{worker ?? '–'}</td>
            <td class="number" data-label="held for">
              {brief(Date.now() - leasedAt)}
            </td>
            <td class="number" data-label="attempt">
              {attempt}
            </td>
            <td data-label="lease ends">
              <Ago at={leaseUntil} />
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  </section>
);
