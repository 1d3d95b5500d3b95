/** The building blocks of all pages. */
import { Check, Copy, type LucideIcon, SearchX } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useRef, useState } from 'preact/hooks';
import type { TaskState, TopicCounts } from '../../api/queue.ts';
import { type CallError, serverNow } from '../api.ts';
import { capitalized, count, roughly } from '../formatters.ts';
import type { Live } from '../live.ts';
import { toPrefix, toScope } from '../route.ts';

interface Parent {
  readonly children?: ComponentChildren;
}

/** The name of a colour in `styles/tokens.css`. */
export type Tone = TaskState | 'neutral';

export const COUNTED = ['ready', 'leased', 'delayed', 'dead'] as const;

export const Icon = ({ of: Shape }: { readonly of: LucideIcon }) => <Shape class="icon" aria-hidden="true" />;

export const PageTitle = (
  props: Parent & { readonly title: ComponentChildren; readonly about?: ComponentChildren },
) => (
  <div class="title">
    <div>
      <h1>{props.title}</h1>
      {props.about && <p class="quiet">{props.about}</p>}
    </div>
    <div class="buttons">{props.children}</div>
  </div>
);

export const Card = ({
  title,
  aside,
  note,
  children,
}: Parent & Partial<Record<'title' | 'aside' | 'note', ComponentChildren>>) => (
  <section class="card">
    {title && (
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
    )}
    {children}
    {note && <footer>{note}</footer>}
  </section>
);

/** A coloured box that shows a diagnosis, and any remedies. */
export const Callout = (props: Parent & { readonly tone: Tone; readonly icon: LucideIcon; readonly title: string }) => (
  <section class={`callout ${props.tone}`}>
    <Icon of={props.icon} />
    <div>
      <h2>{props.title}</h2>
      {props.children}
    </div>
  </section>
);

export const Badge = ({ tone, children }: Parent & { readonly tone: Tone }) => (
  <span class={`badge ${tone}`}>{children}</span>
);
export const State = ({ state }: { readonly state: TaskState }) => <Badge tone={state}>{capitalized(state)}</Badge>;

/** The placeholder for an empty list. It can show a `command` that creates the first item. */
export const Empty = (
  props: Parent & { readonly icon: LucideIcon; readonly title: string; readonly command?: string },
) => (
  <div class="empty">
    <Icon of={props.icon} />
    <strong>{props.title}</strong>
    {props.children && <p>{props.children}</p>}
    {props.command && (
      <div class="command">
        <code>{props.command}</code>
        <CopyButton text={props.command} what="the command" />
      </div>
    )}
  </div>
);

/** Attributes of a text field for numbers. `type="number"` would react to the mouse wheel, and read `1,5` as 15. */
export const NUMBER_FIELD = {
  class: 'amount',
  inputMode: 'decimal',
  autocomplete: 'off',
  pattern: ' *\\d*\\.?\\d+ *',
  title: 'A number without commas, such as 1500 or 1.5',
} as const;

export function CopyButton({ text, what }: { readonly text: string; readonly what: string }) {
  const [copied, setCopied] = useState<string | null>(null);
  const [isDenied, setDenied] = useState(false);
  // Hides the button on a remote page over plain HTTP, where browsers offer no clipboard.
  if (!window.isSecureContext) return null;
  if (isDenied) return <small role="alert">The browser denies the clipboard. Copy {what} by hand.</small>;
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setCopied(text),
      () => setDenied(true),
    );
  return (
    <button type="button" class="plain" aria-label={`Copy ${what}`} onClick={copy} onBlur={() => setCopied(null)}>
      <Icon of={copied === text ? Check : Copy} />
    </button>
  );
}

interface Tab {
  readonly title: ComponentChildren;
  readonly href: string;
  readonly isCurrent: boolean;
}

export const Tabs = (props: { readonly label: string; readonly tabs: readonly Tab[]; readonly kind?: 'segments' }) => (
  <nav class={props.kind ?? 'tabs'} aria-label={props.label}>
    {props.tabs.map(({ title, href, isCurrent }) => (
      <a key={href} href={href} aria-current={isCurrent ? 'true' : undefined}>
        {title}
      </a>
    ))}
  </nav>
);

const MEANINGS = {
  ready: 'waiting for a worker',
  leased: 'running now',
  delayed: 'due later',
  dead: 'failed for good',
};

/** The number of tasks in each state, each with a link to its list. */
export const Tiles = (props: {
  readonly counts: TopicCounts;
  readonly isLowerBound?: boolean;
  readonly linkTo: (state: TaskState) => string;
}) => (
  <div class="tiles">
    {COUNTED.map((state) => (
      <a key={state} class={`tile ${state}`} href={props.linkTo(state)}>
        <span class="key">{capitalized(state)}</span>
        <b>{`${props.isLowerBound ? '≥ ' : ''}${count(props.counts[state])}`}</b>
        <small>{MEANINGS[state]}</small>
      </a>
    ))}
  </div>
);

export const Facts = ({ facts }: { readonly facts: Readonly<Record<string, ComponentChildren>> }) => (
  <dl class="facts">
    {Object.entries(facts).map(
      ([name, value]) =>
        value !== null && (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ),
    )}
  </dl>
);

/** A table. A header that ends with `#` marks a numeric column. On a phone, each row becomes a block. */
export const Table = ({ heads, children }: Parent & { readonly heads: readonly ComponentChildren[] }) => (
  <table>
    <thead>
      <tr>
        {heads.map((head, index) =>
          typeof head === 'string' && head.endsWith('#') ? (
            <th key={index} class="number">
              {head.slice(0, -1)}
            </th>
          ) : head === '' ? (
            <td key={index} />
          ) : (
            <th key={index}>{head}</th>
          ),
        )}
      </tr>
    </thead>
    <tbody>{children}</tbody>
  </table>
);

/** A cell with a number, grey if it is zero. A phone shows the label in place of the column header. */
export const NumberCell = ({ label, of }: { readonly label: string; readonly of: number | string | null }) => (
  <td class={of === 0 || of === null ? 'number zero' : 'number'} data-label={label}>
    {typeof of === 'number' ? count(of) : (of ?? '–')}
  </td>
);

/** The placeholder for a poll without data. It shows "Loading…", "Not found", or the error. */
export const Missing = ({ live: { error } }: { readonly live: Live<unknown> }) =>
  error === null ? (
    <p class="loading">Loading…</p>
  ) : error.code.endsWith('-not-found') ? (
    <Card>
      <Empty icon={SearchX} title="Not found">
        {error.message}
      </Empty>
    </Card>
  ) : (
    <Problem error={error} />
  );

export const Problem = ({ error }: { readonly error: CallError }) => (
  <p class="problem" role="alert">
    {error.message}
  </p>
);

/** How long ago a time was, or how far ahead it is. */
export function Ago({ at }: { readonly at: number }) {
  const ms = serverNow() - at;
  return (
    <time dateTime={new Date(at).toISOString()} title={new Date(at).toLocaleString()}>
      {ms < 0 ? `in ${roughly(-ms)}` : ms < 1000 ? 'just now' : `${roughly(ms)} ago`}
    </time>
  );
}

/** A link to a topic, or to a prefix such as `crawl/*`. */
export const TopicLink = ({ topic }: { readonly topic: string }) => (
  <a class="name" href={toScope(topic)} title={topic}>
    {topic}
  </a>
);

/** A topic or prefix, with a link to each of its ancestors. */
export function Breadcrumbs({ name }: { readonly name: string }) {
  const steps = name.match(/[^/]*\/|[^/]+$/g) ?? [];
  if (steps.length === 0) return <>Topics</>;
  return (
    <span class="crumbs">
      {steps.map((step, index) => {
        const path = steps.slice(0, index + 1).join('');
        return index === steps.length - 1 ? (
          step
        ) : (
          <a key={path} href={toPrefix(path)}>
            {step}
          </a>
        );
      })}
    </span>
  );
}

/** A text field whose value is a part of the route. It applies on Enter, and when it loses the focus. */
export function Filter(props: {
  readonly label: string;
  readonly value: string;
  readonly to: (value: string) => string;
}) {
  const input = useRef<HTMLInputElement>(null);
  const apply = ({ currentTarget }: { readonly currentTarget: HTMLInputElement }): void => {
    // Ignores the change event that Chromium fires when a navigation removes the field.
    if (currentTarget === input.current) location.hash = props.to(currentTarget.value.trim());
  };
  // The field is uncontrolled, so a poll does not reset the user's typing.
  return (
    <input
      key={props.value}
      ref={input}
      type="search"
      placeholder={props.label}
      aria-label={props.label}
      defaultValue={props.value}
      onChange={apply}
    />
  );
}
