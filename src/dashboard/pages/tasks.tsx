/** The newest tasks across topics, by prefix, state and text. */
import { Inbox } from 'lucide-preact';
import { queryText } from '../api.ts';
import { capitalized } from '../format.ts';
import { Card, Empty, Filter, PageTitle, Tabs } from '../parts/basics.tsx';
import { FoundTaskList } from '../parts/found-tasks.tsx';
import { STATES } from '../parts/topic-tasks.tsx';
import { withParams } from '../route.ts';
import { FIRST_TASK } from './overview.tsx';

export function Tasks({ query }: { readonly query: URLSearchParams }) {
  const [prefix, state, find] = [query.get('prefix') ?? '', query.get('state'), query.get('find') ?? ''];
  const filters = queryText({ prefix, state, contains: find });
  const tabs = [null, ...STATES].map((one) => ({
    title: capitalized(one ?? 'all'),
    href: withParams({ state: one }),
    isCurrent: one === state,
  }));
  return (
    <>
      <PageTitle title="Tasks" about="The latest tasks across topics." />
      <Card>
        <div class="toolbar">
          <Tabs label="State" kind="segments" tabs={tabs} />
          <Filter label="Topic prefix" value={prefix} to={(prefix) => withParams({ prefix })} />
          <Filter label="Text in payload or error" value={find} to={(find) => withParams({ find })} />
        </div>
        <FoundTaskList
          query={filters}
          everyMs={find === '' ? 5_000 : 60_000}
          empty={
            filters === '' ? (
              <Empty icon={Inbox} title="No tasks yet" command={FIRST_TASK} />
            ) : (
              <Empty icon={Inbox} title="No task matches" />
            )
          }
        />
      </Card>
    </>
  );
}
