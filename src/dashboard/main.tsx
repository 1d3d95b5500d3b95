/** The frame around all pages: the caller's name, the menu, and the current page. */
import { type ComponentType, render } from 'preact';
import { useContext, useLayoutEffect, useState } from 'preact/hooks';
import type { Readiness } from '../api/queue.ts';
import type { Role } from '../core/api-key.ts';
import { isRefused, path, storedKey, storeKey, useLive } from './api.ts';
import { DeadLetters } from './pages/dead-letters.tsx';
import { Keys } from './pages/keys.tsx';
import { Overview } from './pages/overview.tsx';
import { Schedules } from './pages/schedules.tsx';
import { Server } from './pages/server.tsx';
import { TaskPage } from './pages/task-detail.tsx';
import { TopicPage } from './pages/topic-detail.tsx';
import { Topics } from './pages/topic-list.tsx';
import { Workers } from './pages/workers.tsx';
import { type Me, MeContext, Missing, NOBODY, Said } from './parts.tsx';
import { type Route, to, useRoute } from './route.ts';

const isFor = (me: Me, ...roles: readonly Role[]): boolean => roles.some((role) => me.roles.includes(role));
const seesTopics = (me: Me): boolean => isFor(me, 'observe', 'admin');
const seesAll = (me: Me): boolean => seesTopics(me) && me.prefixes === null;

/** The pages, each with the roles that it requires. */
const PAGES = [
  { name: '', title: 'Overview', Page: Overview, isOpen: seesTopics },
  { name: 'topics', title: 'Topics', Page: Topics, isOpen: () => true },
  { name: 'dead', title: 'Dead letters', Page: DeadLetters, isOpen: seesTopics },
  { name: 'workers', title: 'Workers', Page: Workers, isOpen: seesAll },
  { name: 'schedules', title: 'Schedules', Page: Schedules, isOpen: (me) => isFor(me, 'produce', 'observe', 'admin') },
  { name: 'server', title: 'Servers', Page: Server, isOpen: seesAll },
  { name: 'keys', title: 'Keys', Page: Keys, isOpen: (me) => me.requiresKeys && seesAll(me) && isFor(me, 'admin') },
] satisfies readonly {
  readonly name: string;
  readonly title: string;
  readonly Page: ComponentType<{ readonly query: URLSearchParams }>;
  readonly isOpen: (me: Me) => boolean;
}[];

function App() {
  const [key, setKey] = useState(storedKey);
  const route = useRoute();
  useLayoutEffect(() => {
    const follow = (): void => setKey(storedKey());
    window.addEventListener('key', follow);
    return () => window.removeEventListener('key', follow);
  }, []);
  // A new API key remounts the frame, which discards all data of the old key.
  return <Frame key={key} route={route} />;
}

function Frame({ route }: { readonly route: Route }) {
  const me = useLive<Me>(path('me'), 60_000);
  if (me.error?.code === 'unauthenticated') return <Login />;
  if (me.data === null && (me.error !== null || storedKey() !== null)) return <Missing live={me} />;
  // The page renders before /me has answered, but without buttons.
  const caller = me.data ?? NOBODY;
  const { name } = caller;
  return (
    <MeContext.Provider value={caller}>
      <header>
        <a class="brand" href="#/">
          Ebbmark
        </a>
        <nav aria-label="Pages">
          {PAGES.filter(({ isOpen }) => isOpen(caller)).map((page) => (
            <a key={page.name} href={to([page.name])} aria-current={page.name === route.path[0] ? 'page' : undefined}>
              {page.title}
            </a>
          ))}
        </nav>
        <Search />
        {name !== null && (
          <span class="me">
            {name}
            {!isFor(caller, 'admin', 'produce') && <span class="quiet"> · read-only</span>}{' '}
            <button type="button" onClick={() => storeKey(null)}>
              Log out
            </button>
          </span>
        )}
      </header>
      <Health />
      <main>
        <Page route={route} />
      </main>
      <Said />
    </MeContext.Provider>
  );
}

/** A banner on every page while the server is unreachable or not ready. */
function Health() {
  const { data, error, at } = useLive<Readiness>('readyz');
  if (error === null && data?.ready !== false) return null;
  return (
    <p class="banner" role="alert">
      {error === null
        ? `Workers get no tasks from this server: ${data!.reasons.join('; ')}.`
        : `This server does not answer.${at === 0 ? '' : ` All numbers are from ${new Date(at).toLocaleTimeString()}.`}`}
    </p>
  );
}

function Page({ route }: { readonly route: Route }) {
  const [page = '', topic, task] = route.path;
  const me = useContext(MeContext);
  useLayoutEffect(() => {
    const title = PAGES.find(({ name }) => name === page)?.title;
    document.title = `${task ?? topic ?? title} · Ebbmark`;
  }, [page, topic, task]);
  if (page === 'topics' && task !== undefined) return <TaskPage key={task} topic={topic!} id={task} />;
  if (page === 'topics' && topic !== undefined) return <TopicPage key={topic} topic={topic} query={route.query} />;
  const found = PAGES.find(({ name }) => name === page);
  if (found === undefined) return <p>There is no such page.</p>;
  // Every page is allowed until the caller's roles are known.
  if (me === NOBODY || found.isOpen(me)) return <found.Page query={route.query} />;
  return page === '' ? <Topics query={route.query} /> : <p>This key does not open this page.</p>;
}

/** The search for topics, on every page. The key `/` moves the focus here. */
function Search() {
  useLayoutEffect(() => {
    const focus = (event: KeyboardEvent): void => {
      if (event.key !== '/' || (event.target as Element).matches('input, textarea, select')) return;
      event.preventDefault();
      document.querySelector<HTMLInputElement>('#search')!.focus();
    };
    document.addEventListener('keydown', focus);
    return () => document.removeEventListener('keydown', focus);
  }, []);
  return (
    <input
      id="search"
      type="search"
      placeholder="Find a topic  ( / )"
      aria-label="Find a topic by the beginning of its name"
      autocomplete="off"
      spellcheck={false}
      onInput={({ currentTarget }) => location.replace(to(['topics'], { prefix: currentTarget.value, sort: 'name' }))}
    />
  );
}

function Login() {
  const [key, setKey] = useState('');
  return (
    <main class="login">
      <h1>Ebbmark</h1>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          storeKey(key.trim());
        }}
      >
        <label>
          API key
          <input
            type="password"
            required
            placeholder="ebb_…"
            autocomplete="current-password"
            value={key}
            onInput={({ currentTarget }) => setKey(currentTarget.value)}
          />
        </label>
        {isRefused && (
          <p class="problem" role="alert">
            The server does not accept this key. It is mistyped, revoked or expired.
          </p>
        )}
        <button type="submit" class="main">
          Log in
        </button>
        <p class="quiet">
          The key stays in this tab. <code>ebbmark keys create me --role observe</code> makes one that can only look.
        </p>
      </form>
    </main>
  );
}

render(<App />, document.body);
