/** The dead letters of all topics, or of those below a prefix, grouped by their error. */
import { CircleCheck, RotateCcw, Trash2 } from 'lucide-preact';
import { useContext } from 'preact/hooks';
import type { DeadLetterGroup, DeadLetterSummary } from '../../api/queue.ts';
import { hasSums } from '../../core/names.ts';
import { call, path, queryText, withQuery } from '../api.ts';
import { atLeast, capitalized, count, counted, timeOfDay } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Action } from '../parts/action-button.tsx';
import { countedSoFar, MANY, redrive } from '../parts/actions.tsx';
import { Ago, Card, Empty, Missing, NumberCell, PageTitle, Table } from '../parts/basics.tsx';
import { FoundTaskList } from '../parts/found-tasks.tsx';
import { MeContext, useCoversPrefix, useMay } from '../rights.ts';
import { to, toTopic } from '../route.ts';
import { checkAction } from '../task-warnings.ts';

const TOPICS_SHOWN = 2;
/** A group's count and its list are polled at the same interval, so that they change together. */
const EVERY_MS = 15_000;
const titleOf = (reason: string): string => reason.trim() || 'No reason given';

const lettersOf = (group: DeadLetterGroup, isAll: boolean): string =>
  `${atLeast(!isAll)}${counted(group.count, 'task')} in ${atLeast(!isAll)}${counted(group.topicCount, 'topic')}`;

export function DeadLetters({ query }: { readonly query: URLSearchParams }) {
  const { prefixes } = useContext(MeContext);
  const prefix = query.get('prefix') ?? (prefixes?.length === 1 ? prefixes[0]! : '');
  const live = useLive<DeadLetterSummary>(withQuery(path('admin', 'dead-letters'), { prefix }), EVERY_MS);
  if (live.data === null) return <Missing live={live} />;
  const { at, dead, read, groups, isLowerBound } = live.data;
  const grouped = groups.reduce((sum, group) => sum + group.count, 0);
  const isSample = read < dead || isLowerBound;
  // Whether dead letters arrived after `at`, when the server chose the topics to read. If so, the groups may be
  // incomplete, because more may have arrived in other topics.
  const hasLater = groups.some(({ last }) => last.at > at);
  // Whether the groups cover every dead letter. `grouped` is less than `read` if a server left out its smaller groups.
  const isAll = !isSample && !hasLater && grouped === read;
  const coverage = isSample
    ? ` The groups count a sample of ${count(grouped)}: the newest in some topics with many or recent failures.`
    : grouped < read
      ? ` The ${groups.length} largest groups cover ${count(grouped)}.`
      : hasLater
        ? ' The groups include some later ones.'
        : '';
  const buttons = (group: DeadLetterGroup) => <Buttons prefix={prefix} group={group} isSample={isSample} />;
  if (query.has('group')) {
    const reason = query.get('reason') ?? '';
    const group = groups.find((one) => one.reason === reason);
    const about = (
      <>
        {group && capitalized(`${lettersOf(group, isAll)} · `)}
        <a href={to(['dead'], { prefix })}>All dead letters</a>
      </>
    );
    return (
      <>
        <PageTitle title={titleOf(reason)} about={about}>
          {group && buttons(group)}
        </PageTitle>
        <Letters prefix={prefix} reason={reason} />
      </>
    );
  }
  return (
    <>
      <PageTitle
        title={prefix === '' ? 'Dead letters' : `Dead letters of ${prefix}`}
        about={
          dead > 0 &&
          capitalized(
            `${atLeast(isLowerBound)}${counted(dead, 'task')} failed for good, as of ${timeOfDay(at)}.${coverage}`,
          )
        }
      />
      <Card>
        {groups.length === 0 ? (
          <Empty icon={CircleCheck} title={isAll ? 'No dead letters' : 'No dead letters in the sample'}>
            A task that fails too often is kept here, by default for two weeks.
          </Empty>
        ) : (
          <Table heads={['Error', 'Tasks#', '', 'Topics', 'Latest#', '']}>
            {groups.map((group) => (
              <tr key={group.reason}>
                <th scope="row" class="wide preview">
                  <a class="link" href={to(['dead'], { prefix, group: 1, reason: group.reason })}>
                    {titleOf(group.reason)}
                  </a>
                  {group.last.reason !== group.reason && (
                    <code title="The message of the newest one">{group.last.reason}</code>
                  )}
                </th>
                <NumberCell label="Tasks" of={isSample ? `≥ ${count(group.count)}` : group.count} />
                <td class="share">
                  <progress
                    class="dead"
                    max={read}
                    value={group.count}
                    aria-label={isAll ? 'Share of all dead letters' : 'Share of the sample'}
                  />
                </td>
                <td class="chips">
                  {group.topics.slice(0, TOPICS_SHOWN).map(({ topic }) => (
                    <a key={topic} href={toTopic(topic, { state: 'dead' })}>
                      {topic}
                    </a>
                  ))}
                  {group.topicCount > TOPICS_SHOWN && <small>+{count(group.topicCount - TOPICS_SHOWN)}</small>}
                </td>
                <td class="number quiet">
                  <Ago at={group.last.at} />
                </td>
                <td class="actions">{buttons(group)}</td>
              </tr>
            ))}
          </Table>
        )}
      </Card>
    </>
  );
}

function Letters({ prefix, reason }: { readonly prefix: string; readonly reason: string }) {
  // Appends `reason` separately, because `queryText` drops empty values, and an empty reason is a valid filter.
  const query = `${queryText({ prefix, state: 'dead', limit: 100 })}&${new URLSearchParams({ reason })}`;
  return (
    <Card>
      <FoundTaskList
        query={query}
        everyMs={EVERY_MS}
        empty={<Empty icon={CircleCheck} title="No dead letter has this error" />}
      />
    </Card>
  );
}

/**
 * The Redrive and Discard buttons of a group. If the dialog lists all topics and counts, the request is limited to
 * them. Otherwise it covers all dead letters with this error below the prefix.
 */
function Buttons(props: { readonly prefix: string; readonly group: DeadLetterGroup; readonly isSample: boolean }) {
  const { prefix, group, isSample } = props;
  const { reason, topicCount, topics } = group;
  const below = `${prefix}*`;
  const isListed = !isSample && topics.length === topicCount;
  const bounds = isListed ? topics : [{ topic: below }];
  const typed = group.count > MANY || !isListed ? below : undefined;
  const mayRedrivePrefix = useCoversPrefix(prefix) && hasSums(prefix);
  const mayChange = useMay('admin');
  const discard = async (): Promise<string> => {
    const { discarded } = await call<{ readonly discarded: number }>('POST', path('admin', 'dead-letters', 'discard'), {
      prefix,
      reason,
      // Sends `until`, so that the server keeps dead letters that are newer than those in the confirmation dialog.
      ...(isListed && { topics, until: group.last.at }),
    });
    return `Discarded ${counted(discarded, 'task')}.`;
  };
  const letters = isListed
    ? new Intl.ListFormat('en-GB').format(topics.map(({ topic, count }) => `${counted(count, 'task')} of ${topic}`))
    : `all dead letters of ${below} with this error`;
  const ask = (question: string) => (
    <>
      <p>{question}</p>
      <p class="message">{titleOf(reason)}</p>
      {!isListed && <p>{countedSoFar(lettersOf(group, false))}</p>}
    </>
  );
  return (
    <>
      {isListed || mayRedrivePrefix ? (
        <Action
          run={() => redrive(bounds, reason)}
          check={() => checkAction('redrive', bounds)}
          icon={RotateCcw}
          typed={typed}
          ask={ask(`Give ${letters} another try, with new attempts?`)}
        >
          Redrive…
        </Action>
      ) : (
        mayChange && <small>To redrive, open a prefix or a topic.</small>
      )}
      <Action
        run={discard}
        check={() => checkAction('cancel', bounds)}
        icon={Trash2}
        kind="danger"
        typed={typed}
        ask={ask(`Discard ${letters}? They do not come back. The messages within a group can differ.`)}
      >
        Discard…
      </Action>
    </>
  );
}
