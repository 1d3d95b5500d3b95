/**
 * The topics that have tasks to lease now, in the order in which they are served (promise Q8).
 *
 * Some leases ask only for certain topics. The first such lease looks at all topics, and makes a view of those that it asks
 * for. After that, the view is kept up to date. So the cost of a lease does not depend on the number of other topics.
 */
import { LRUCache } from 'lru-cache';
import type { CheckedLease } from '../queue/validate.ts';
import type { Topic } from './topics.ts';

/** Which topics a lease asks for. */
export type Selection = Pick<CheckedLease, 'names' | 'prefixes' | 'tiers'>;

const FRONT_TOPICS = 256;

/**
 * Weighted round robin: each topic has as many turns in a row as it weighs. A topic that leaves amid its turns, and comes
 * back, goes on with them.
 */
class Rounds {
  /** A Map keeps the order of insertion: the first is next. */
  readonly #amid = new Map<string, Topic>();
  /** The line has two parts, because V8 finds the first entry of a Map by stepping over all that were deleted. */
  readonly #front = new Map<string, Topic>();
  readonly #back = new Map<string, Topic>();

  get(name: string): Topic | undefined {
    return this.#back.get(name) ?? this.#front.get(name) ?? this.#amid.get(name);
  }

  get size(): number {
    return this.#back.size + this.#front.size + this.#amid.size;
  }

  has(name: string): boolean {
    return this.get(name) !== undefined;
  }

  add(topic: Topic): void {
    (topic.turnsTaken === 0 ? this.#back : this.#amid).set(topic.name, topic);
  }

  delete(name: string): boolean {
    return this.#back.delete(name) || this.#front.delete(name) || this.#amid.delete(name);
  }

  *values(): Generator<Topic> {
    if (this.#front.size === 0 && this.#back.size > FRONT_TOPICS) this.#fillFront();
    if (this.#amid.size > 0) yield* this.#amid.values();
    if (this.#front.size > 0) yield* this.#front.values();
    yield* this.#back.values();
  }

  #fillFront(): void {
    for (const topic of this.#back.values()) {
      this.#back.delete(topic.name);
      if (this.#front.set(topic.name, topic).size === FRONT_TOPICS) return;
    }
  }
}

interface View {
  readonly key: string;
  readonly names: readonly string[];
  readonly prefixes: readonly string[];
  readonly tiers: ReadonlySet<number> | null;
  readonly rounds: Rounds;
}

const MOST_VIEWS = 1_000;
/** Places in views, for each topic that is ready, and besides. */
const PLACES_PER_TOPIC = 2;
const PLACES = 10_000;

export class Ring {
  readonly #all = new Rounds();
  readonly #views = new LRUCache<string, View>({
    maxSize: MOST_VIEWS,
    sizeCalculation: () => 1,
    dispose: (view) => this.#forget(view),
  });
  readonly #byName = new Map<string, Set<View>>();
  readonly #byPrefix = new Map<string, Set<View>>();
  /** How many prefixes there are of each length. */
  readonly #lengths = new Map<number, number>();
  #places = 0;
  #added = 0;

  /** The topic has something to give: it goes behind all others, unless it is there already. */
  add(topic: Topic): void {
    if (!this.#all.has(topic.name)) {
      this.#all.add(topic);
      topic.ringNth = ++this.#added;
    }
    if (this.#views.size === 0) return;
    for (const view of this.#viewsOf(topic.name)) this.#place(topic, view);
    this.#bound();
  }

  delete(topic: Topic): void {
    if (!this.#all.delete(topic.name) || this.#views.size === 0) return;
    for (const view of this.#viewsOf(topic.name)) if (view.rounds.delete(topic.name)) this.#places--;
  }

  /** A lease took tasks of the topic for so many turns. If its turns are over, the topic goes behind all others. */
  served(topic: Topic, turns: number): void {
    this.delete(topic);
    topic.turnsTaken += turns;
    if (topic.turnsTaken >= topic.settings.weight) topic.turnsTaken = 0;
    this.add(topic);
  }

  /** The next topics of a selection. */
  first(selection: Selection, count: number): readonly Topic[] {
    const topics: Topic[] = [];
    for (const topic of this.select(selection)) if (topics.push(topic) >= count) break;
    return topics;
  }

  /** Topics of a selection, next first. */
  select({ names, prefixes, tiers }: Selection): Iterable<Topic> {
    if (prefixes.includes('') && tiers === null) return this.#all.values();
    if (prefixes.length === 0 && names !== null) {
      const ready = names.flatMap((name) => this.#all.get(name) ?? []).filter((topic) => topic.hasReady(tiers));
      return ready.sort((a, b) => Number(b.turnsTaken > 0) - Number(a.turnsTaken > 0) || a.ringNth - b.ringNth);
    }
    const key = JSON.stringify([names?.toSorted(), prefixes.toSorted(), tiers && [...tiers].sort()]);
    return (this.#views.get(key) ?? this.#make({ key, names: names ?? [], prefixes, tiers })).rounds.values();
  }

  #make(selection: Omit<View, 'rounds'>): View {
    const view = { ...selection, rounds: new Rounds() };
    this.#views.set(view.key, view);
    for (const name of view.names) note(this.#byName, name, view);
    for (const prefix of view.prefixes) {
      if (!note(this.#byPrefix, prefix, view)) continue;
      this.#lengths.set(prefix.length, (this.#lengths.get(prefix.length) ?? 0) + 1);
    }
    for (const topic of this.#all.values()) if (isSelected(topic, view)) this.#place(topic, view);
    this.#bound();
    return view;
  }

  *#viewsOf(name: string): Generator<View> {
    for (const length of this.#lengths.keys()) yield* this.#byPrefix.get(name.slice(0, length)) ?? [];
    yield* this.#byName.get(name) ?? [];
  }

  #place(topic: Topic, { tiers, rounds }: View): void {
    const isThere = rounds.has(topic.name);
    if (topic.hasReady(tiers) === isThere) return;
    this.#places += isThere ? -1 : 1;
    if (isThere) rounds.delete(topic.name);
    else rounds.add(topic);
  }

  /** The view that is in use is the last to go, and stays whatever it takes. */
  #bound(): void {
    while (this.#places > PLACES_PER_TOPIC * this.#all.size + PLACES && this.#views.size > 1) this.#views.pop();
  }

  #forget(view: View): void {
    this.#places -= view.rounds.size;
    for (const name of view.names) unnote(this.#byName, name, view);
    for (const prefix of view.prefixes) {
      if (!unnote(this.#byPrefix, prefix, view)) continue;
      const left = this.#lengths.get(prefix.length)! - 1;
      if (left > 0) this.#lengths.set(prefix.length, left);
      else this.#lengths.delete(prefix.length);
    }
  }
}

/** @returns whether it is the first of its key */
export function note<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (values === undefined) index.set(key, new Set([value]));
  else values.add(value);
  return values === undefined;
}

/** @returns whether it was the last of its key */
export function unnote<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (!values?.delete(value) || values.size > 0) return false;
  return index.delete(key);
}

const isSelected = ({ name }: Topic, { names, prefixes }: View): boolean =>
  prefixes.some((prefix) => name.startsWith(prefix)) || names.includes(name);
