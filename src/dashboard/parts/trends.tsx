/** Lists the topics and prefixes whose tasks wait or run longer than yesterday. */
import { useState } from 'preact/hooks';
import type { Trend, Trends } from '../../api/queue.ts';
import { duration } from '../../core/text.ts';
import { path, serverNow } from '../api.ts';
import { rate } from '../formatters.ts';
import { useLive } from '../live.ts';
import { toScope } from '../route.ts';
import { Ago, Badge, Card, NumberCell, Table } from './basics.tsx';

const MEASURES = { runMs: 'Running time', waitMs: 'Waiting time' } as const;
/** The cap on the displayed slowdown factor. Higher factors mean only that yesterday's duration was near zero. */
const MAX_FACTOR = 100;
/**
 * The number of rows shown at first. `own` rows compare a topic or prefix with its own history. `borrowed` rows have no
 * history, and use that of an enclosing prefix.
 */
const SHOWN = { own: 6, borrowed: 3 };
/**
 * A baseline counts as yesterday's if it is at most this much older than the latest measurement. For an older baseline,
 * the row shows its age.
 */
const YESTERDAY_MS = 36 * 3_600_000;
/** If the latest measurement is older than this, the row shows its age. */
const RECENT_MS = 1_800_000;

type Change = ReturnType<typeof slowdownsOf>[number];

const slowdownsOf = (trends: readonly Trend[]) =>
  trends
    .flatMap((trend) =>
      trend.slowdowns.map((one) => ({ ...trend, ...one, factor: one.recentMs / Math.max(1, one.yesterdayMs) })),
    )
    // Sorts running times before waiting times, because one slow handler delays all topics that share its workers.
    // Among equal factors, the topic or prefix with the longest name comes first, as the likely cause.
    .sort(
      (a, b) =>
        Number(a.measure === 'waitMs') - Number(b.measure === 'waitMs') ||
        b.factor - a.factor ||
        b.scope.replace('*', '').length - a.scope.replace('*', '').length,
    );

const hasOwnPast = ({ scope, baseline }: Trend): boolean => scope === baseline;

export function Slower() {
  const trends = useLive<Trends>(path('admin', 'trends'), 60_000).data?.trends;
  const [showsAll, setShowsAll] = useState(false);
  if (trends === undefined) return null;
  const slower = slowdownsOf(trends);
  // A topic or prefix without its own history may always have been this slow, so its row comes last.
  const [own, borrowed] = [slower.filter(hasOwnPast), slower.filter((one) => !hasOwnPast(one))];
  const shown = showsAll ? [...own, ...borrowed] : [...own.slice(0, SHOWN.own), ...borrowed.slice(0, SHOWN.borrowed)];
  return (
    <Card
      title="Slower than yesterday"
      aside={<small>The latest work against the same time yesterday</small>}
      note={
        shown.length < slower.length && (
          <button type="button" onClick={() => setShowsAll(true)}>
            Show all {slower.length} rows
          </button>
        )
      }
    >
      {slower.length === 0 ? (
        <p class="padded quiet">
          {trends.length === 0
            ? 'There is nothing to compare yet. That needs tasks that ended over a day ago, and tasks that ended since.'
            : `None of the ${trends.length} compared topics and prefixes waits or runs clearly longer, at the median or the 95th percentile. Only the busiest are recorded.`}
        </p>
      ) : (
        <Table heads={['Topic', 'Measure', 'Yesterday#', 'Today#', 'Change#']}>
          {shown.map((change) => (
            <Row key={change.scope + change.measure} of={change} />
          ))}
        </Table>
      )}
    </Card>
  );
}

function Row({ of }: { readonly of: Change }) {
  const { scope, baseline, recent, yesterday, measure, percentile, recentMs, yesterdayMs, factor } = of;
  const isOwn = hasOwnPast(of);
  return (
    <tr>
      <th scope="row">
        <a class="name" href={toScope(scope, { tab: 'charts', span: '7d' })}>
          {scope === '*' ? 'All topics' : scope}
        </a>
        {!isOwn && (
          <small class="below">
            No earlier record, so it may be normal. {baseline === '*' ? 'All topics' : baseline} took{' '}
            {duration(yesterdayMs)}.
          </small>
        )}
        {serverNow() - recent.at > RECENT_MS && (
          <small class="below">
            Last recorded <Ago at={recent.at} />. A quiet topic may have recovered since.
          </small>
        )}
        {isOwn && recent.at - yesterday.at > YESTERDAY_MS && (
          <small class="below">
            Compared with its work <Ago at={yesterday.at} />
          </small>
        )}
      </th>
      <td>
        {MEASURES[measure]} <small class="below">{percentile === 50 ? 'Median' : `${percentile}th percentile`}</small>
      </td>
      <NumberCell label="Yesterday" of={isOwn ? duration(yesterdayMs) : null} />
      <NumberCell label="Today" of={duration(recentMs)} />
      <td class="number">
        {isOwn ? (
          <Badge tone="leased">{factor > MAX_FACTOR ? `over ${MAX_FACTOR}` : rate(factor)}×</Badge>
        ) : (
          <Badge tone="neutral">Unknown</Badge>
        )}
      </td>
    </tr>
  );
}
