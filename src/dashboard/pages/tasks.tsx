/** The newest tasks across topics, by prefix, state and text. */
import { Inbox } from 'lucide-preact';
import { queryText } from '../api.ts';
import { Card, Empty, Filter, PageTitle } from '../parts/basics.tsx';
import { Facets } from '../parts/facets.tsx';
import { FoundTaskList } from '../parts/found-tasks.tsx';
import { PrefixFilter } from '../parts/topic-input.tsx';
import { withParams } from '../route.ts';
import { FIRST_TASK } from './overview.tsx';

export function Tasks({ query }: { readonly query: URLSearchParams }) {
  const [prefix, state, find] = [query.get('prefix') ?? '', query.get('state'), query.get('find') ?? ''];
  const filters = queryText({ prefix, state, contains: find });
  const everyMs = find === '' ? 5_000 : 60_000;
  return (
    <>
      <PageTitle title="Tasks" about="The latest tasks across topics." />
      <div class="faceted">
        <Facets prefix={prefix} state={state} find={find} everyMs={everyMs} />
        <Card>
          <div class="toolbar fields">
            <PrefixFilter prefix={prefix} />
            <Filter label="Text in payload or error" value={find} to={(find) => withParams({ find })} />
          </div>
          <FoundTaskList
            query={filters}
            everyMs={everyMs}
            empty={
              filters === '' ? (
                <Empty icon={Inbox} title="No tasks yet" command={FIRST_TASK} />
              ) : (
                <Empty icon={Inbox} title="No task matches" />
              )
            }
          />
        </Card>
      </div>
    </>
  );
}
