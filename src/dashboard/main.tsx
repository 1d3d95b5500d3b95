/** The frame around all pages: the caller's name, the menu, and the current page. */
import {
  BookOpen,
  CalendarClock,
  Cpu,
  Gauge,
  KeyRound,
  Layers,
  ListChecks,
  type LucideIcon,
  MailX,
  Server as ServerIcon,
} from 'lucide-preact';
import { type ComponentType, render } from 'preact';
import { useContext, useErrorBoundary, useLayoutEffect, useState } from 'preact/hooks';
import type { Readiness } from '../api/queue.ts';
import { isRefused, path, storedKey, storeKey } from './api.ts';
import { timeOfDay } from './formatters.ts';
import { useLive, useStale } from './live.ts';
import { DeadLetters } from './pages/dead-letters.tsx';
import { Keys } from './pages/keys.tsx';
import { Overview } from './pages/overview.tsx';
import { Schedules } from './pages/schedules.tsx';
import { Search } from './pages/search.tsx';
import { Server } from './pages/server.tsx';
import { TaskPage } from './pages/task-detail.tsx';
import { Tasks } from './pages/tasks.tsx';
import { TopicPage } from './pages/topic-detail.tsx';
import { Topics } from './pages/topic-list.tsx';
import { Workers } from './pages/workers.tsx';
import { Questions } from './parts/action-button.tsx';
import { Icon, Missing } from './parts/basics.tsx';
import { SearchBox } from './parts/search-box.tsx';
import { Toasts } from './parts/toast.tsx';
import { hasRole, type Me, MeContext, NOBODY } from './rights.ts';
import { type Route, to, useRoute } from './route.ts';

const seesTopics = (me: Me): boolean => hasRole(me, 'observe', 'admin');
const seesAll = (me: Me): boolean => seesTopics(me) && me.prefixes === null;

/** The pages, each with the roles that it requires. The menu lists those with an icon. */
const PAGES: readonly {
  readonly name: string;
  readonly title: string;
  readonly icon?: LucideIcon;
  readonly Page: ComponentType<{ readonly query: URLSearchParams }>;
  readonly isOpen: (me: Me) => boolean;
}[] = [
  { name: '', title: 'Overview', icon: Gauge, Page: Overview, isOpen: seesTopics },
  { name: 'tasks', title: 'Tasks', icon: ListChecks, Page: Tasks, isOpen: seesTopics },
  { name: 'topics', title: 'Topics', icon: Layers, Page: Topics, isOpen: () => true },
  { name: 'dead', title: 'Dead letters', icon: MailX, Page: DeadLetters, isOpen: seesTopics },
  { name: 'workers', title: 'Workers', icon: Cpu, Page: Workers, isOpen: seesAll },
  {
    name: 'schedules',
    title: 'Schedules',
    icon: CalendarClock,
    Page: Schedules,
    isOpen: (me) => hasRole(me, 'produce', 'observe', 'admin'),
  },
  { name: 'server', title: 'Servers', icon: ServerIcon, Page: Server, isOpen: seesAll },
  {
    name: 'keys',
    title: 'Keys',
    icon: KeyRound,
    Page: Keys,
    isOpen: (me) => me.requiresKeys && seesAll(me) && hasRole(me, 'admin'),
  },
  { name: 'search', title: 'Search', Page: Search, isOpen: seesTopics },
];

const Brand = () => (
  <a class="brand" href="#/">
    <img src="mark.svg" alt="" /> Ebbmark
  </a>
);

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
  // Without a stored key, the page renders before /me has answered, but hides its action buttons.
  const caller = me.data ?? NOBODY;
  const { name } = caller;
  // A task's URL begins with its topic, but the menu highlights "Tasks" for it.
  const current = route.path[2] !== undefined && seesTopics(caller) ? 'tasks' : route.path[0];
  return (
    <MeContext.Provider value={caller}>
      <div class="frame">
        <nav aria-label="Home">
          <Brand />
        </nav>
        <header>
          <SearchBox route={route} />
          {name !== null && (
            <span class="me">
              {name}
              {!hasRole(caller, 'admin', 'produce') && <span class="quiet">read-only</span>}
              <button type="button" onClick={() => storeKey(null)}>
                Log out
              </button>
            </span>
          )}
        </header>
        <aside>
          <nav aria-label="Pages">
            {PAGES.filter(({ icon, isOpen }) => icon && isOpen(caller)).map(({ name, title, icon }) => (
              <a key={name} href={to([name])} aria-current={name === current ? 'page' : undefined}>
                <Icon of={icon!} />
                {title}
              </a>
            ))}
          </nav>
          <a href="../docs/">
            <Icon of={BookOpen} />
            HTTP API
          </a>
        </aside>
        <main>
          <Health />
          <GuardedPage route={route} />
        </main>
      </div>
      <Questions />
      <Toasts />
    </MeContext.Provider>
  );
}

/** A banner on every page while the server is unreachable or not ready, or the page shows old data. */
function Health() {
  const { data, error } = useLive<Readiness>('readyz');
  const stale = useStale();
  const since = stale && timeOfDay(stale.at);
  const news =
    error !== null
      ? `This server does not answer.${since ? ` All numbers are from ${since}.` : ''}`
      : data?.ready === false
        ? `Workers get no tasks from this server: ${data.reasons.join('; ')}.`
        : stale && `Some numbers are from ${since}. ${stale.error.message}`;
  return news ? (
    <p class="banner" role="alert">
      {news}
    </p>
  ) : null;
}

/** Shows an error if a page throws while rendering. Otherwise the broken page would stay, even after a navigation. */
function GuardedPage({ route }: { readonly route: Route }) {
  const [error, reset] = useErrorBoundary((error) => reportError(error));
  useLayoutEffect(() => void (error && reset()), [route]);
  return error ? (
    <p class="problem" role="alert">
      Failed to show this page. Reload it, or open another one. {String(error)}
    </p>
  ) : (
    <Page route={route} />
  );
}

function Page({ route }: { readonly route: Route }) {
  const [page = '', topic, task] = route.path;
  const me = useContext(MeContext);
  useLayoutEffect(() => {
    const title = PAGES.find(({ name }) => name === page)?.title ?? 'Not found';
    document.title = `${task === undefined ? (topic ?? title) : `Task of ${topic}`} · Ebbmark`;
  }, [page, topic, task]);
  if (page === 'topics' && task !== undefined) return <TaskPage key={task} topic={topic!} id={task} />;
  if (page === 'topics' && topic !== undefined) return <TopicPage key={topic} topic={topic} query={route.query} />;
  const found = PAGES.find(({ name }) => name === page);
  if (found === undefined) return <p>There is no such page.</p>;
  // Every page is allowed until the caller's roles are known.
  if (me === NOBODY || found.isOpen(me)) return <found.Page query={route.query} />;
  if (!me.requiresKeys) return <p>This server does not ask for API keys.</p>;
  return page === '' ? <Topics query={route.query} /> : <p>This key does not open this page.</p>;
}

function Login() {
  const [key, setKey] = useState('');
  return (
    <main class="login">
      <h1>
        <Brand />
      </h1>
      <form
        class="card"
        onSubmit={(event) => {
          event.preventDefault();
          // Refuses a key that is not printable ASCII here, because the browser may be unable to send it in a header.
          const isSendable = /^[ -~]+$/.test(key.trim());
          storeKey(isSendable ? key.trim() : null, !isSendable);
          if (!isSendable) setKey('');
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
          The key stays in this tab. An admin can make a read-only one with{' '}
          <code>ebbmark keys create me --role observe</code>.
        </p>
      </form>
    </main>
  );
}

// Ignores the second click of a double click on a button. A fast server has already answered the first click. The
// second would then run a schedule twice, or hit a new button, such as Resume after Pause.
document.addEventListener(
  'click',
  (event) => {
    if (event.detail < 2 || (event.target as Element).closest('button') === null) return;
    event.preventDefault();
    event.stopPropagation();
  },
  { capture: true },
);

// Ignores the repeats of a held Enter key on a button, so that its action runs only once.
document.addEventListener('keydown', (event) => {
  if (event.repeat && event.key === 'Enter' && (event.target as Element).matches('button')) event.preventDefault();
});

render(<App />, document.body);
