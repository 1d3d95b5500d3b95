/** The API keys of the store. */
import { useRef, useState } from 'preact/hooks';
import { type ApiKey, endOf, isUsable, ROLES } from '../../core/api-key.ts';
import { CallError, call, path, serverNow, storedKey, withQuery } from '../api.ts';
import { refresh, useLive } from '../live.ts';
import { Action } from '../parts/action-button.tsx';
import { Ago, Card, CopyButton, Missing, PageTitle, Problem, Table } from '../parts/basics.tsx';
import { say } from '../parts/toast.tsx';
import { to, withoutStar } from '../route.ts';

interface Page {
  readonly keys: readonly ApiKey[];
  readonly after?: string;
}

export function Keys({ query }: { readonly query: URLSearchParams }) {
  const live = useLive<Page>(withQuery(path('admin', 'keys'), { after: query.get('after') }));
  const [made, setMade] = useState<string | null>(null);
  return (
    <>
      <PageTitle title="API keys" about="Who may do what, and in which topics." />
      {live.data === null ? (
        <Missing live={live} />
      ) : (
        <>
          <Card title="New key">
            <Create onMade={setMade} />
          </Card>
          {made !== null && (
            <p class="made">
              Copy it now, it is shown only here: <code>{made}</code>
              <CopyButton text={made} what="the key" />
            </p>
          )}
          <Card>
            <List keys={live.data.keys} onMade={setMade} />
          </Card>
          {live.data.after !== undefined && <a href={to(['keys'], { after: live.data.after })}>Next page</a>}
        </>
      )}
    </>
  );
}

/** Receives the secret of a new key. */
type OnMade = (key: string) => void;

const List = ({ keys, onMade }: { readonly keys: readonly ApiKey[]; readonly onMade: OnMade }) => (
  <Table heads={['Key', 'Roles', 'Topics', 'Created', 'Ends', '']}>
    {keys.map((key) => (
      <tr key={key.id} class={isUsable(key, serverNow()) ? undefined : 'over'}>
        <th scope="row">
          {key.name} <span class="quiet">{key.id}</span>
        </th>
        <td>{key.roles.join(', ')}</td>
        <td data-label="topics">{key.prefixes?.map((prefix) => `${prefix}*`).join(', ') ?? 'all'}</td>
        <td data-label="created">
          <Ago at={key.createdAt} />
        </td>
        <td data-label="ends">
          {key.revokedAt !== null && 'revoked '}
          {endOf(key) === null ? 'never' : <Ago at={endOf(key)!} />}
        </td>
        <td class="actions">{isUsable(key, serverNow()) ? <Revoke {...key} /> : <Renew of={key} onMade={onMade} />}</td>
      </tr>
    ))}
  </Table>
);

/** A button that replaces a revoked or expired key. The new key has the same rights, and never expires. */
function Renew({ of, onMade }: { readonly of: ApiKey; readonly onMade: OnMade }) {
  const { name, description, roles, prefixes, rate } = of;
  const run = async (): Promise<string> => {
    const set = Object.entries({ description, prefixes, rate }).filter(([, value]) => value !== null);
    onMade((await create({ name, roles, ...Object.fromEntries(set) })).key);
    return `Created a new key ${name}. It never expires.`;
  };
  const ask = (
    <p>
      Create a new key <b>{name}</b> with the same rights ({roles.join(', ')})? It never expires.
    </p>
  );
  return (
    <Action run={run} ask={ask}>
      Replace…
    </Action>
  );
}

const create = (body: object) =>
  call<{ readonly key: string; readonly name: string }>('POST', path('admin', 'keys'), body);

const OWN_KEY = 'You are logged in with this key. Without another admin key, only the command line can make a new one.';

function Revoke({ id, name }: ApiKey) {
  const run = async (): Promise<string> => {
    await call('DELETE', path('admin', 'keys', id));
    return `Revoked the key ${name}.`;
  };
  const ask = (
    <p>
      Revoke the key <b>{name}</b> ({id})? The server refuses its calls from now on.
    </p>
  );
  return (
    <Action run={run} ask={ask} check={() => (storedKey()?.includes(id) ? [OWN_KEY] : [])} kind="danger">
      Revoke…
    </Action>
  );
}

function Create({ onMade }: { readonly onMade: OnMade }) {
  const [error, setError] = useState<CallError | null>(null);
  const isBusy = useRef(false);
  const submit = async (form: HTMLFormElement): Promise<void> => {
    if (isBusy.current) return;
    const fields = new FormData(form);
    if (!fields.has('role')) return setError(new CallError('invalid-input', 'Tick at least one role.'));
    isBusy.current = true;
    const prefix = withoutStar(String(fields.get('prefix')));
    const body = {
      name: fields.get('name'),
      roles: fields.getAll('role'),
      ...(prefix !== '' && { prefixes: [prefix] }),
    };
    try {
      const { key, name } = await create(body);
      onMade(key);
      setError(null);
      form.reset();
      say(`Created the key ${name}.`);
      refresh();
    } catch (error) {
      setError(error as CallError);
    }
    isBusy.current = false;
  };
  return (
    <form
      class="toolbar"
      onSubmit={(event) => {
        event.preventDefault();
        void submit(event.currentTarget);
      }}
    >
      <input name="name" required placeholder="Name" aria-label="Name" autocomplete="off" />
      {ROLES.map((role) => (
        <label key={role}>
          <input type="checkbox" name="role" value={role} /> {role}
        </label>
      ))}
      <input
        name="prefix"
        pattern="[^\s,]([^,]*[^\s,])?"
        title="One prefix, without commas, and without spaces at its ends"
        placeholder="Prefix, such as mail/"
        aria-label="Topic prefix"
        autocomplete="off"
      />
      <button type="submit" class="main">
        Create
      </button>
      {error !== null && <Problem error={error} />}
    </form>
  );
}
