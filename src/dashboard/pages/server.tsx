/** All servers and their shards, and details of the server that answers. */
import type { Status } from '../../http/observability/status-page.ts';
import { path, useLive } from '../api.ts';
import { brief, Count, count, Missing, size } from '../parts.tsx';
import { type Cluster, countShards, Outages } from './outages.tsx';

export function Server() {
  return (
    <>
      <h1>Servers</h1>
      <All />
      <Own />
    </>
  );
}

/** The details of the responding server. They come from the status page, which may be off or on another port. */
function Own() {
  const live = useLive<Status>('status');
  if (live.error?.code === 'not-found') return null;
  if (live.data === null) return <Missing live={live} />;
  const { version, uptimeMs, queue, budgets, logLinesDropped } = live.data;
  const { space, shards } = queue;
  const refused = Object.entries(budgets?.refused ?? {}).filter(([, times]) => times > 0);
  return (
    <div class="lists">
      <Facts
        title="This server"
        facts={{
          version,
          uptime: brief(uptimeMs),
          store: queue.store,
          ...(space !== null && {
            'store size': `${size(space.bytes)} (${size(space.freeBytes)} free)`,
            'store limit': space.limitBytes === null ? 'none' : size(space.limitBytes),
          }),
          servers: count(queue.servers),
          shards: `${count(shards.owned)} of ${count(shards.total)}`,
          'active topics': count(queue.activeTopics),
          'waiting workers': count(queue.waiting),
        }}
      />
      <Facts
        title="Since the start"
        facts={Object.fromEntries(
          (
            [
              ['enqueued', queue.enqueued],
              ['deduplicated', queue.deduplicated],
              ['delivered', queue.delivered],
              ['redelivered', queue.redelivered],
              ['succeeded', queue.succeeded],
              ['failed', queue.failed],
              ['dead-lettered', queue.deadLettered],
              ['expired', queue.expired],
              ['refused, no room', queue.refused],
            ] as const
          ).map(([name, value]) => [name, count(value)]),
        )}
      />
      {budgets !== undefined && (
        <section>
          <h2>Limits</h2>
          <Budget name="connections" {...budgets.connections} />
          <Budget name="tasks at once" {...budgets.tasks} />
          <Budget name="memory for input" {...budgets.memory.input} show={size} />
          <Budget name="memory for the rest" {...budgets.memory.rest} show={size} />
          {refused.length > 0 && (
            <p class="held">
              Refused requests: {refused.map(([reason, times]) => `${reason} ${count(times)}`).join(', ')}
            </p>
          )}
          {(logLinesDropped ?? 0) > 0 && <p class="held">{count(logLinesDropped!)} log lines were dropped.</p>}
        </section>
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
      <table>
        <thead>
          <tr>
            <th>Server</th>
            <th class="wide">shards</th>
            <th class="number">uptime</th>
            <th class="number">topics</th>
            <th class="number">ready</th>
            <th class="number">leased</th>
            <th class="number">done</th>
          </tr>
        </thead>
        <tbody>
          {servers.map(({ name, address, shards, status }) => (
            <tr key={name}>
              <th scope="row" class="name">
                {address ?? name}
              </th>
              <td class="wide" data-label="shards">
                {count(shards.length)} of {count(of)}
                <Shards held={shards} of={of} />
              </td>
              {status === null ? (
                <td colSpan={5} class="held">
                  does not answer
                </td>
              ) : (
                <>
                  <td class="number" data-label="uptime">
                    {brief(Date.now() - status.startedAt)}
                  </td>
                  {(['activeTopics', 'ready', 'leased', 'succeeded'] as const).map((what) => (
                    <td key={what} class="number" data-label={LABELS[what]}>
                      <Count of={status[what]} />
                    </td>
                  ))}
                </>
              )}
            </tr>
          ))}
        </tbody>
      </table>
    </>
  );
}

const LABELS = { activeTopics: 'topics', ready: 'ready', leased: 'leased', succeeded: 'done' } as const;

/** Draws a bar with one mark for each shard that a server owns. A shard has the same position in every bar. */
const Shards = ({ held, of }: { readonly held: readonly number[]; readonly of: number }) => (
  <svg class="picture" viewBox={`0 0 ${of} 1`} preserveAspectRatio="none" aria-hidden="true">
    <rect class="none" width={of} height="1" />
    <path class="ready" d={held.map((shard) => `M${shard} 0h1v1h-1z`).join('')} />
  </svg>
);

const Facts = ({ title, facts }: { readonly title: string; readonly facts: Readonly<Record<string, string>> }) => (
  <section>
    <h2>{title}</h2>
    <dl>
      {Object.entries(facts).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  </section>
);

function Budget(props: {
  readonly name: string;
  readonly now: number;
  readonly limit: number;
  readonly show?: (value: number) => string;
}) {
  const { name, now, limit, show = count } = props;
  return (
    <label class="budget">
      {name}
      <span>
        {show(now)} of {show(limit)}
      </span>
      <meter max={limit} high={limit * 0.8} value={now} />
    </label>
  );
}
