/** The dead letters of all topics, or of those below a prefix, grouped by reason. */
import { useContext } from 'preact/hooks';
import type { DeadLetterGroup, DeadLetterSummary, RedriveResult } from '../../api/queue.ts';
import { call, path, useLive, withQuery } from '../api.ts';
import { Action, Ago, count, MeContext, Missing, useCoversPrefix } from '../parts.tsx';
import { toTask, toTopic } from '../route.ts';
import { MANY } from './actions.tsx';

export function DeadLetters({ query }: { readonly query: URLSearchParams }) {
  const { prefixes } = useContext(MeContext);
  const prefix = query.get('prefix') ?? (prefixes?.length === 1 ? prefixes[0]! : '');
  const mayRedrive = useCoversPrefix(prefix);
  const live = useLive<DeadLetterSummary>(withQuery(path('admin', 'dead-letters'), { prefix }), 10_000);
  if (live.data === null) return <Missing live={live} />;
  const { dead, read, groups } = live.data;
  return (
    <>
      <h1>Dead letters{prefix !== '' && <> of {prefix}</>}</h1>
      {dead === 0 ? (
        <p class="quiet">None. A task that fails too often is kept here for two weeks by default.</p>
      ) : (
        <p class="quiet">
          {count(dead)} in all{read < dead && `; the groups cover the newest ${count(read)}`}
        </p>
      )}
      {groups.length > 0 && (
        <table>
          <thead>
            <tr>
              <th class="wide">Reason</th>
              <th class="number">letters</th>
              <th>topics</th>
              <th>last</th>
              <th />
            </tr>
          </thead>
          <tbody>
            {groups.map((group) => (
              <tr key={group.reason}>
                <th scope="row" class="wide reason">
                  {group.reason || 'no reason given'}
                </th>
                <td class="number" data-label="letters">
                  {count(group.count)}
                </td>
                <td>
                  <Topics of={group} />
                </td>
                <td data-label="last">
                  <a href={toTask(group.last.topic, group.last.id)}>
                    <Ago at={group.last.at} />
                  </a>
                </td>
                <td class="actions">
                  {mayRedrive && <Redrive below={`${prefix}*`} group={group} isAll={read === dead} />}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </>
  );
}

const SHOWN = 3;

const Topics = ({ of: { topics, topicCount } }: { readonly of: DeadLetterGroup }) => (
  <>
    {topics.slice(0, SHOWN).map(({ topic, count: letters }) => (
      <div key={topic}>
        <a class="name" href={toTopic(topic, { state: 'dead' })}>
          {topic}
        </a>{' '}
        <span class="quiet">{count(letters)}</span>
      </div>
    ))}
    {topicCount > SHOWN && <span class="quiet">and {count(topicCount - SHOWN)} more</span>}
  </>
);

function Redrive(props: { readonly below: string; readonly group: DeadLetterGroup; readonly isAll: boolean }) {
  const { below, group, isAll } = props;
  const { reason, topicCount, topics } = group;
  const letters = `${isAll ? '' : 'at least '}${count(group.count)} ${group.count === 1 ? 'task' : 'tasks'}`;
  const run = async (): Promise<string> => {
    const { redriven } = await call<RedriveResult>('POST', path('admin', 'topics', below, 'redrive'), { reason });
    return `${count(redriven)} ${redriven === 1 ? 'task is' : 'tasks are'} ready again.`;
  };
  const ask = (
    <p>
      Give {letters} of {topicCount === 1 ? <b>{topics[0]!.topic}</b> : `${count(topicCount)} topics`} another try, with
      new attempts? Their error: {reason || 'no reason given'}
    </p>
  );
  return (
    <Action run={run} ask={ask} typed={group.count > MANY ? below : undefined}>
      Redrive {count(group.count)}
    </Action>
  );
}
