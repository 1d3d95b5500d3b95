/** Facets are the filter links beside the task list: one for each state, and for each child prefix or topic. */
import { CornerLeftUp, Folder, Layers } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import type { Overview, TopicCounts } from '../../api/queue.ts';
import { path, withQuery } from '../api.ts';
import { capitalized, count, sampleOf } from '../formatters.ts';
import { useLive } from '../live.ts';
import { toPrefix, toTopic, withParams } from '../route.ts';
import { COUNTED, Icon } from './basics.tsx';
import { STATES } from './topic-tasks.tsx';

const SHOWN = 10;

interface Props {
  readonly prefix: string;
  readonly state: string | null;
  readonly find: string;
  readonly everyMs: number;
}

export function Facets({ prefix, state, find, everyMs }: Props) {
  const top = useLive<Overview>(withQuery(path('admin', 'overview'), { prefix, limit: SHOWN }), everyMs).data;
  // Shows no count during a text search, or for done, expired and cancelled tasks. The server does not count those.
  const figure = (number: number | undefined, isLowerBound = false) =>
    find === '' && number !== undefined && `${isLowerBound ? '≥ ' : ''}${count(number)}`;
  const counted = COUNTED.find((one) => one === state);
  const sumOf = (counts: TopicCounts): number =>
    counted ? counts[counted] : COUNTED.reduce((sum, one) => sum + counts[one], 0);
  const hasCounts = find === '' && (state === null || counted !== undefined);
  const children = (top === null ? [] : childrenOf(prefix, top))
    .filter(({ counts, isLowerBound }) => counted === undefined || counts[counted] > 0 || isLowerBound)
    .sort((a, b) => sumOf(b.counts) - sumOf(a.counts))
    .slice(0, SHOWN)
    // Sorted by name, so that a changing count moves no link under the pointer.
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  const totals: Partial<Record<string, number>> = top?.counts ?? {};
  const sample = top && sampleOf(top, top.count);
  const wholePrefix = prefix.slice(0, prefix.lastIndexOf('/') + 1);
  const parent = prefix.replace(/[^/]*\/?$/, '');
  return (
    <div class="facets">
      <nav aria-label="State">
        <h2>State</h2>
        <Facet href={withParams({ state: null })} isCurrent={state === null} name="All">
          <i class="dot" />
        </Facet>
        {STATES.map((one) => (
          <Facet
            key={one}
            href={withParams({ state: one })}
            isCurrent={one === state}
            name={capitalized(one)}
            figure={figure(totals[one], top?.isLowerBound)}
          >
            <i class={`dot ${one}`} />
          </Facet>
        ))}
      </nav>
      {(children.length > 0 || prefix !== '') && (
        <nav aria-label="Prefixes and topics">
          <h2>Topics {hasCounts && <small>{counted ?? 'open and dead'} tasks</small>}</h2>
          {prefix !== '' && (
            <Facet href={withParams({ prefix: parent })} name={parent || 'All topics'}>
              <Icon of={CornerLeftUp} />
            </Facet>
          )}
          {children.map(({ name, isPrefix, counts, isLowerBound }) => (
            <Facet
              key={`${isPrefix} ${name}`}
              // Links a topic to its own page, because the prefix filter `shop-1` would also select `shop-10`.
              href={isPrefix ? withParams({ prefix: name }) : toTopic(name, { state, find })}
              name={name.slice(wholePrefix.length) || name}
              figure={hasCounts && figure(sumOf(counts), isLowerBound)}
            >
              <Icon of={isPrefix ? Folder : Layers} />
            </Facet>
          ))}
          <p>
            <small>
              {sample && `Chosen among ${sample}. `}
              <a href={toPrefix(prefix)}>More topics</a>
            </small>
          </p>
        </nav>
      )}
    </div>
  );
}

/** The prefixes and the ranked topics directly below a prefix. */
function childrenOf(prefix: string, { prefixes, topics }: Overview) {
  const ranked = new Map(COUNTED.flatMap((state) => topics[state]).map(({ topic, counts }) => [topic, counts]));
  return [
    ...prefixes.filter((one) => one.prefix !== prefix).map((one) => ({ ...one, name: one.prefix, isPrefix: true })),
    ...[...ranked]
      .filter(([name]) => !name.includes('/', prefix.length))
      .map(([name, counts]) => ({ name, counts, isPrefix: false, isLowerBound: false })),
  ];
}

const Facet = (props: {
  readonly href: string;
  readonly name: string;
  readonly figure?: string | false;
  readonly isCurrent?: boolean;
  /** The icon. */
  readonly children: ComponentChildren;
}) => (
  <a href={props.href} aria-current={props.isCurrent ? 'true' : undefined}>
    {props.children}
    <span title={props.name}>{props.name}</span>
    {props.figure && <span class="number">{props.figure}</span>}
  </a>
);
