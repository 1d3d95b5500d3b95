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
    .flatMap(({ scope, recent, yesterday }) =>
      (['runMs', 'waitMs'] as const).map((measure) => {
        const [now, before] = [recent[measure] ?? 0, yesterday[measure] ?? Number.POSITIVE_INFINITY];
        const least = recent.completed + recent.failed < FEW.attempts ? FEW : SLOWER;
        return { scope, measure, now, before, least, factor: now / Math.max(1, before) };
      }),
    )
    .filter(({ now, before, factor, least }) => factor >= least.factor && now - before >= least.ms)
    // Running times come first. One slow handler makes the tasks of all topics wait that share its workers.
    .sort((a, b) => Number(a.measure === 'waitMs') - Number(b.measure === 'waitMs') || b.factor - a.factor);
  // Omits a prefix if a topic or prefix below it is slower too, because that is the likely cause.
  const causes = slower.filter(
    ({ scope, measure }) =>
      !scope.endsWith('*') ||
      !slower.some((one) => one.measure === measure && one.scope !== scope && one.scope.startsWith(scope.slice(0, -1))),
  );
  return (
    <Card
      title="Slower than yesterday"
      aside={<small>95th percentile: the latest work against 24–48 hours ago</small>}
      note={
        !showsAll &&
        causes.length > SHOWN && (
          <button type="button" onClick={() => setShowsAll(true)}>
            Show all {causes.length} changes
          </button>
        )
      }
    >
      {slower.length === 0 ? (
        <p class="padded quiet">
          {trends.length === 0
            ? 'There is nothing to compare yet: no topic was busy both yesterday and today.'
            : 'Among the busiest topics that ended tasks on both days, none waits or runs much longer.'}
        </p>
      ) : (
        <Table heads={['Topic', 'Measure', 'Yesterday#', 'Today#', 'Change#']}>
          {causes.slice(0, showsAll ? undefined : SHOWN).map(({ scope, measure, now, before, factor }) => (
            <tr key={scope + measure}>
              <th scope="row">
                <a class="name" href={toScope(scope, { tab: 'charts', span: '7d' })}>
                  {scope === '*' ? 'All topics' : scope}
                </a>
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
