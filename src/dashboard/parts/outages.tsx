/** Reports unreachable and departed servers, and the effect on their topics. */

import { ServerOff } from 'lucide-preact';
import type { ServerInfo } from '../../api/queue.ts';
import type { GoneServer } from '../../http/observability/departed-servers.ts';
import { count } from '../formatters.ts';
import { Ago, Callout } from './basics.tsx';

export interface Cluster {
  readonly servers: readonly ServerInfo[];
  readonly gone: readonly GoneServer[];
}

const silent = ({ servers }: Cluster): readonly ServerInfo[] => servers.filter(({ status }) => status === null);

export const countMissing = (cluster: Cluster): number => silent(cluster).length + cluster.gone.length;

export const countShards = ({ servers }: Cluster): number =>
  Math.max(...servers.map(({ status }) => status?.shards.total ?? 0));

export function Outages({ cluster }: { readonly cluster: Cluster }) {
  const all = countShards(cluster);
  const unserved = all - cluster.servers.reduce((sum, { status }) => sum + (status?.shards.owned ?? 0), 0);
  if (countMissing(cluster) === 0 && unserved <= 0) return null;
  return (
    <Callout tone="dead" icon={ServerOff} title="Servers are missing">
      {silent(cluster).map(({ name, address }) => (
        <p key={name}>
          The server <b>{address ?? name}</b> does not answer.
        </p>
      ))}
      {cluster.gone.map(({ address, lastSeenAt }) => (
        <p key={address}>
          The server <b>{address}</b> died or was stopped. It was last seen <Ago at={lastSeenAt} />.
        </p>
      ))}
      <p>
        {unserved > 0
          ? `No server answers for ${count(unserved)} of ${count(all)} shards. Calls for their topics wait until a server takes over.`
          : `The remaining ${cluster.servers.length === 1 ? 'server serves' : 'servers serve'} all topics now.`}
      </p>
    </Callout>
  );
}
