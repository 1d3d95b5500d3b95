/** Tables of topics. */
import type { Blocker, RankedTopic, TopicSummary } from '../../api/queue.ts';
import { brief, capitalized, size } from '../formatters.ts';
import { Badge, COUNTED, NumberCell, Table, TopicLink } from './basics.tsx';

/** A topic is stuck if it has had ready tasks for this long without a lease. */
export const STUCK_MS = 300_000;
export const isStuck = ({ stuckMs }: RankedTopic): boolean => (stuckMs ?? 0) > STUCK_MS;

export function TopicTable({ topics }: { readonly topics: readonly (TopicSummary | RankedTopic)[] }) {
  const ranked = topics.some((one) => 'blocker' in one) ? ['Longest wait#', 'Size#'] : [];
  return (
    <Table heads={['Topic', '', ...COUNTED.map((state) => `${capitalized(state)}#`), ...ranked]}>
      {topics.map((one) => (
        <tr key={one.topic}>
          <th scope="row">
            <TopicLink topic={one.topic} />
          </th>
          <td>
            <Status of={one} />
          </td>
          {COUNTED.map((state) => (
            <NumberCell key={state} label={capitalized(state)} of={one.counts[state]} />
          ))}
          {!('blocker' in one) && ranked.length > 0 && <td colSpan={ranked.length} />}
          {'blocker' in one && (
            <>
              <NumberCell label="Longest wait" of={one.oldestReadyMs === null ? null : brief(one.oldestReadyMs)} />
              <NumberCell label="Size" of={size(one.waitingBytes)} />
            </>
          )}
        </tr>
      ))}
    </Table>
  );
}

const BRIEFLY: Partial<Record<Blocker['code'], string>> = {
  'no-owner': 'No server',
  damaged: 'Damaged',
  'in-flight-limit': 'At its limit',
  interval: 'Paced',
  rate: 'Rate limit',
  'in-order': 'Waits for an earlier task',
};

/** A badge that says why workers get no tasks of a topic. A limit's badge turns red only if the topic is stuck. */
export function Status({ of }: { readonly of: TopicSummary | RankedTopic }) {
  if (of.paused) return <Badge tone="neutral">Paused</Badge>;
  if (!('blocker' in of)) return null;
  const { blocker, counts, hasWorkers } = of;
  if (blocker === null) {
    if (counts.ready === 0 || hasWorkers) return null;
    if (counts.leased === 0) return <Badge tone="dead">No worker</Badge>;
  }
  const text = blocker === null ? 'No free worker' : (BRIEFLY[blocker.code] ?? capitalized(blocker.code));
  return <Badge tone={isStuck(of) ? 'dead' : 'neutral'}>{text}</Badge>;
}
