/** All servers and their shards, and details of the server that answers. */

import { REFUSALS, type RefusalReason } from '../../core/refusals.ts';
import type { Status } from '../../http/observability/status-page.ts';
import { path, serverNow } from '../api.ts';
import { brief, count, counted, size } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Badge, Card, Facts, Missing, NumberCell, PageTitle, Table } from '../parts/basics.tsx';
import { type Cluster, countShards, Outages } from '../parts/outages.tsx';

export const Server = () => (
  <>
    <PageTitle title="Servers" about="The processes that serve this queue." />
    <All />
    <Own />
  </>
);

/** The details of the responding server. They come from the status page, which may be off or on another port. */
function Own() {
  const live = useLive<Status>('status');
  if (live.error?.code === 'not-found') return null;
  if (live.data === null) return <Missing live={live} />;
  const { version, uptimeMs, queue, budgets, logLinesDropped = 0 } = live.data;
  const { space, shards } = queue;
  const refused = Object.entries(budgets?.refused ?? {}).filter(([, times]) => times > 0);
  return (
    <div class="columns three">
      <Card title="This server">
        <Facts
          facts={{
            Version: version,
            Uptime: brief(uptimeMs),
            Store: queue.store,
            'Size of the store': space && size(space.bytes),
            'Limit of the store': space && (space.limitBytes === null ? 'none' : size(space.limitBytes)),
            Shards: `${count(shards.owned)} of ${count(shards.total)}`,
            'Active topics': count(queue.activeTopics),
            'Topics in memory': count(queue.residentTopics),
            'Idle workers': count(queue.waiting),
            'Repairs by the completion scanner': count(queue.repairs),
          }}
        />
      </Card>
      <Card title="Tasks since the start">
        <Facts
          facts={{
            Enqueued: count(queue.enqueued),
            'Duplicates ignored': count(queue.deduplicated),
            'Handed to workers': count(queue.delivered),
            'Handed out again': count(queue.redelivered),
            Completed: count(queue.succeeded),
            'Failed attempts': count(queue.failed),
            'Dead letters': count(queue.deadLettered),
            Expired: count(queue.expired),
            'Refused for lack of room': count(queue.refused),
          }}
        />
      </Card>
      {budgets !== undefined && (
        <Card title="Capacity">
          <div class="padded stack">
            <Budget name="Connections" {...budgets.connections} />
            <Budget name="Tasks in progress" {...budgets.tasks} />
            <Budget name="Memory for incoming tasks" {...budgets.memory.input} show={size} />
            <Budget name="Memory for other requests" {...budgets.memory.rest} show={size} />
            {refused.map(([reason, times]) => (
              <p key={reason} class="quiet">
                {counted(times, 'time')} since the start, the server {REFUSALS[reason as RefusalReason]}.
              </p>
            ))}
            {logLinesDropped > 0 && <p class="error">{count(logLinesDropped)} log lines were dropped.</p>}
          </div>
        </Card>
      )}
    </div>
  );
}

function All() {
  const { data } = useLive<Cluster>(path('admin', 'servers'));
  if (data === null) return null;
  const { servers } = data;
  // A single SQLite server needs no table of servers.
  if (servers.length === 1 && servers[0]!.address === null) return null;
  const of = countShards(data);
  return (
    <>
      <Outages cluster={data} />
      <Card>
        <Table heads={['Server', 'Shards', 'Uptime#', 'Topics#', 'Ready#', 'Leased#', 'Completed#']}>
          {servers.map(({ name, address, shards, status }) => (
            <tr key={name}>
              <th scope="row">{address ?? name}</th>
              <td class="wide bar" data-label="Shards">
                {count(shards.length)} of {count(of)}
                <Shards owned={shards} of={of} />
              </td>
              {status === null ? (
                <td colSpan={5}>
                  <Badge tone="dead">Does not answer</Badge>
                </td>
              ) : (
                <>
                  <NumberCell label="Uptime" of={brief(serverNow() - status.startedAt)} />
                  <NumberCell label="Topics" of={status.activeTopics} />
                  <NumberCell label="Ready" of={status.ready} />
                  <NumberCell label="Leased" of={status.leased} />
                  <NumberCell label="Completed" of={status.succeeded} />
                </>
              )}
            </tr>
          ))}
        </Table>
      </Card>
    </>
  );
}

/** Draws a bar with one mark for each shard that a server owns. A shard has the same position in every bar. */
const Shards = ({ owned, of }: { readonly owned: readonly number[]; readonly of: number }) => (
  <svg class="picture" viewBox={`0 0 ${of} 1`} preserveAspectRatio="none" aria-hidden="true">
    {Array.from({ length: of }, (_, shard) => (
      <rect key={shard} class={owned.includes(shard) ? 'ready' : 'neutral'} x={shard} width="0.85" height="1" />
    ))}
  </svg>
);

function Budget(props: {
  readonly name: string;
  readonly now: number;
  readonly limit: number;
  readonly show?: (value: number) => string;
  readonly text?: string;
}) {
  const { name, now, limit, show = count, text = `${show(now)} of ${show(limit)}` } = props;
  return (
    <label class="budget">
      {name}
      <span>{text}</span>
      <progress max={limit} value={now} class={now > limit * 0.8 ? 'dead' : 'ready'} />
    </label>
  );
}
