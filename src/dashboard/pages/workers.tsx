/** The workers, with their topics, rates and failures, and the attempts that have run longest. */
import { Cpu } from 'lucide-preact';
import type { LeaseInfo, WorkerList } from '../../api/queue.ts';
import { LISTED_WORKERS } from '../../core/bounds.ts';
import { path, serverNow } from '../api.ts';
import { brief, count, taskName } from '../formatters.ts';
import { useLive } from '../live.ts';
import { EndAttempt } from '../parts/actions.tsx';
import { Badge, Card, Empty, Missing, NumberCell, PageTitle, Table, TopicLink } from '../parts/basics.tsx';
import { isLongAgo } from '../parts/blockers.tsx';
import { toScope, toTask } from '../route.ts';

const LEASES_SHOWN = 20;

export function Workers() {
  const live = useLive<WorkerList>(path('admin', 'workers'));
  if (live.data === null) return <Missing live={live} />;
  const { workers, leases } = live.data;
  return (
    <>
      <PageTitle
        title="Workers"
        about="Who works on what, with up to five topics each. The rates cover about the last minute."
      />
      <Card
        note={
          workers.length === LISTED_WORKERS && `These are the ${count(LISTED_WORKERS)} workers with the most tasks.`
        }
      >
        {workers.length === 0 ? (
          <Empty
            icon={Cpu}
            title="No worker is connected"
            command="client.subscriber('mail/*').run(async (task) => { … })"
          >
            A worker appears here while it waits for a task, runs one, or has just ended one.
          </Empty>
        ) : (
          <Table heads={['Worker', 'State', 'Topics', 'Running#', 'Completed / min#', 'Failed / min#']}>
            {workers
              .toSorted((a, b) => String(a.name).localeCompare(String(b.name)))
              .map(({ name, leases, waiting, completed, failed, recentTopics }) => (
                <tr key={name}>
                  <th scope="row" class="task">
                    {name === null ? <span class="quiet">Without a name</span> : <span title={name}>{name}</span>}
                  </th>
                  <td>
                    {leases > 0 ? (
                      <Badge tone="leased">Working</Badge>
                    ) : waiting > 0 ? (
                      <Badge tone="done">Idle</Badge>
                    ) : (
                      <Badge tone="neutral">Recently active</Badge>
                    )}
                  </td>
                  <td class="chips wrapping">
                    {recentTopics.map((topic) => (
                      <a key={topic} href={toScope(topic)}>
                        {topic}
                      </a>
                    ))}
                  </td>
                  <NumberCell label="Running" of={leases} />
                  <NumberCell label="Completed / min" of={completed} />
                  <NumberCell
                    label="Failed / min"
                    of={failed === 0 ? 0 : `${count(failed)} (${Math.ceil((100 * failed) / (failed + completed))} %)`}
                  />
                </tr>
              ))}
          </Table>
        )}
      </Card>
      {leases.length > 0 && <Longest leases={leases.slice(0, LEASES_SHOWN)} />}
    </>
  );
}

const Longest = ({ leases }: { readonly leases: readonly LeaseInfo[] }) => (
  <Card title="Longest running tasks">
    <Table heads={['Task', 'Topic', 'Worker', 'Attempt#', 'Running for#', '']}>
      {leases.map((lease) => {
        const { topic, id, worker, attempt, leasedAt } = lease;
        return (
          <tr key={id}>
            <th scope="row" class="task">
              <a class="id" href={toTask(topic, id)}>
                {taskName(lease)}
              </a>
            </th>
            <td class="task">
              <TopicLink topic={topic} />
            </td>
            <td class="task">
              <span title={worker ?? undefined}>{worker ?? '–'}</span>
            </td>
            <NumberCell label="Attempt" of={attempt} />
            <NumberCell label="Running for" of={brief(serverNow() - leasedAt)} />
            <td class="actions">
              {isLongAgo(leasedAt) && <EndAttempt task={{ ...lease, state: 'leased', attempts: [lease] }} />}
            </td>
          </tr>
        );
      })}
    </Table>
  </Card>
);
