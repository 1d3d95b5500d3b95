/** Lists the topics and prefixes whose tasks wait or run longer than yesterday. */
import { useState } from 'preact/hooks';
import type { Trends } from '../../api/queue.ts';
import { duration } from '../../core/text.ts';
import { path } from '../api.ts';
import { rate } from '../format.ts';
import { useLive } from '../live.ts';
import { toScope } from '../route.ts';
import { Badge, Card, NumberCell, Table } from './basics.tsx';

/** A duration counts as slower if it has grown by at least this factor, and by at least `ms`. Less is noise. */
const SLOWER = { factor: 1.5, ms: 50 };
/** Higher thresholds for scopes with few attempts, whose percentiles vary more. */
const FEW = { attempts: 10, factor: 3, ms: 1_000 };
const MEASURES = { runMs: 'Running time', waitMs: 'Waiting time' } as const;
/** A larger factor only tells that yesterday's duration was near zero. */
const MAX_FACTOR = 100;
const SHOWN = 6;

export function Slower() {
  const trends = useLive<Trends>(path('admin', 'trends'), 60_000).data?.trends;
  const [showsAll, setShowsAll] = useState(false);
  if (trends === undefined) return null;
  const slower = trends
    .flatMap(({ scope, recent, baseline, yesterday }) =>
      (['runMs', 'waitMs'] as const).map((measure) => {
        const [now, before] = [recent[measure] ?? 0, yesterday[measure] ?? Number.POSITIVE_INFINITY];
        const least = recent.completed + recent.failed < FEW.attempts ? FEW : SLOWER;
        return { scope, baseline, measure, now, before, least, factor: now / Math.max(1, before) };
      }),
    )
    .filter(({ now, before, factor, least }) => factor >= least.factor && now - before >= least.ms)
    // Running times come first. One slow handler makes the tasks of all topics wait that share its workers. Among equal
    // changes, the narrowest scope is the likely cause. A prefix still keeps its row: it also covers unrecorded topics.
    .sort(
      (a, b) =>
        Number(a.measure === 'waitMs') - Number(b.measure === 'waitMs') ||
        b.factor - a.factor ||
        b.scope.replace('*', '').length - a.scope.replace('*', '').length,
    );
  return (
    <Card
      title="Slower than yesterday"
      aside={<small>95th percentile: the latest work against 24–48 hours ago</small>}
      note={
        !showsAll &&
        slower.length > SHOWN && (
          <button type="button" onClick={() => setShowsAll(true)}>
            Show all {slower.length} changes
          </button>
        )
      }
    >
      {slower.length === 0 ? (
        <p class="padded quiet">
          {trends.length === 0
            ? 'There is nothing to compare yet. That needs tasks that ended 24 to 48 hours ago, and tasks that ended since.'
            : `None of the ${trends.length} compared topics and prefixes waits or runs much longer. Only the busiest are recorded.`}
        </p>
      ) : (
        <Table heads={['Topic', 'Measure', 'Yesterday#', 'Today#', 'Change#']}>
          {slower.slice(0, showsAll ? undefined : SHOWN).map(({ scope, baseline, measure, now, before, factor }) => (
            <tr key={scope + measure}>
              <th scope="row">
                <a class="name" href={toScope(scope, { tab: 'charts', span: '7d' })}>
                  {scope === '*' ? 'All topics' : scope}
                </a>
                {baseline !== scope && (
                  <small class="below">
                    Not recorded yesterday, so compared with {baseline === '*' ? 'all topics' : baseline}
                  </small>
                )}
              </th>
              <td>{MEASURES[measure]}</td>
              <NumberCell label="Yesterday" of={duration(before)} />
              <NumberCell label="Today" of={duration(now)} />
              <td class="number">
                <Badge tone="leased">{factor > MAX_FACTOR ? `over ${MAX_FACTOR}` : rate(factor)}×</Badge>
              </td>
            </tr>
          ))}
        </Table>
      )}
    </Card>
  );
}
