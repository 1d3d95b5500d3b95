/** Finds the topics with the most tasks, the longest waits or the most failures, among all or below a prefix. */
import { DEAD_TIER } from '../core/bounds.ts';
import { SURVEY_ORDERS, type SurveyOrder, type TopicCounts, type TopicFolder } from '../queue/api.ts';
import type { Clock } from '../queue/environment.ts';
import type { Workers } from '../queue/workers.ts';
import { Best } from './best.ts';
import type { Looks } from './looks.ts';
import type { Survey } from './survey.ts';
import type { Topic } from './topics.ts';

/** Topics of one order. */
export const RANKED = 100;
const FOLDERS = 100;

export interface Ranking {
  /** How many topics there are. */
  readonly count: number;
  readonly counts: TopicCounts;
  readonly first: Readonly<Record<SurveyOrder, readonly Topic[]>>;
  /** Those with most topics. */
  readonly folders: readonly TopicFolder[];
}

export class Rankings {
  readonly #survey: Survey;
  readonly #looks: Looks;
  readonly #env: Clock;
  readonly #workers: Workers;

  constructor(survey: Survey, looks: Looks, env: Clock, workers: Workers) {
    this.#survey = survey;
    this.#looks = looks;
    this.#env = env;
    this.#workers = workers;
  }

  /** @param only the topics that the caller may see begin with one of these; null: all */
  below(prefix: string, only: readonly string[] | null): Promise<Ranking> {
    return this.#looks.share(JSON.stringify([prefix, only]), () => this.#look(prefix, only));
  }

  async #look(prefix: string, only: readonly string[] | null): Promise<Ranking> {
    const first = SURVEY_ORDERS.map((order) => ({ order, rankOf: RANKS[order], best: new Best<Topic>(RANKED) }));
    const folders = new Best<TopicFolder>(FOLDERS);
    const sum = new Sum('');
    // Topics of one folder come one after the other.
    let folder = new Sum('');
    let since = Number.POSITIVE_INFINITY;
    const seen = glance();
    const areWorkersThere = this.#workers.inOrder(this.#env.now());
    /** Other topics only wait for their turn. */
    const isStuck = (topic: Topic): boolean => topic.gate(this.#env).allowed === 0 || !areWorkersThere(topic.name);
    await this.#survey.each((topic) => {
      const { name } = topic;
      if (only !== null && !only.some((one) => name.startsWith(one))) return;
      look(topic, seen);
      if (seen.readySince < since) since = seen.readySince;
      sum.add(seen);
      for (const { order, rankOf, best } of first) {
        const rank = rankOf(seen, topic);
        if (rank > 0 && best.wants(rank) && (order !== 'stuck' || isStuck(topic))) best.add(topic, rank);
      }
      if (folder.prefix === '' || !name.startsWith(folder.prefix)) {
        if (folder.topics > 0) folders.add(folder.toFolder(), folder.topics);
        folder = new Sum(name.slice(0, name.indexOf('/', prefix.length) + 1));
      }
      if (folder.prefix !== '') folder.add(seen);
    }, prefix);
    if (folder.topics > 0) folders.add(folder.toFolder(), folder.topics);
    if (prefix === '' && only === null) this.#survey.noteReadySince(since);
    const { topics: count, counts } = sum.toFolder();
    const ranked = first.map(({ order, best }) => [order, best.take()]);
    return { count, counts, folders: folders.take(), first: Object.fromEntries(ranked) as Ranking['first'] };
  }
}

/** What the orders go by. One object serves for all topics, since there may be a million of them. */
interface Glance {
  ready: number;
  delayed: number;
  leased: number;
  dead: number;
  bytes: number;
  /** Since when it has a ready task; Infinity: it has none. */
  readySince: number;
  /** When a task was handed out last; 0: never. */
  leasedAt: number;
}

const glance = (): Glance => ({ ready: 0, delayed: 0, leased: 0, dead: 0, bytes: 0, readySince: 0, leasedAt: 0 });

function look({ logs }: Topic, seen: Glance): void {
  seen.ready = seen.delayed = seen.leased = seen.dead = seen.bytes = seen.leasedAt = 0;
  seen.readySince = Number.POSITIVE_INFINITY;
  for (const log of logs) {
    if (log.tier === DEAD_TIER) {
      seen.dead += log.ready;
      continue;
    }
    seen.ready += log.ready;
    seen.delayed += log.delayed;
    seen.leased += log.leased;
    seen.bytes += log.bytes;
    if (log.readySince !== null && log.readySince < seen.readySince) seen.readySince = log.readySince;
    if (log.leasedAt !== null && log.leasedAt > seen.leasedAt) seen.leasedAt = log.leasedAt;
  }
}

class Sum {
  readonly prefix: string;
  topics = 0;
  #ready = 0;
  #delayed = 0;
  #leased = 0;
  #dead = 0;

  constructor(prefix: string) {
    this.prefix = prefix;
  }

  add({ ready, delayed, leased, dead }: Glance): void {
    this.topics++;
    this.#ready += ready;
    this.#delayed += delayed;
    this.#leased += leased;
    this.#dead += dead;
  }

  toFolder(): TopicFolder {
    const counts = { ready: this.#ready, delayed: this.#delayed, leased: this.#leased, dead: this.#dead };
    return { prefix: this.prefix, topics: this.topics, counts };
  }
}

/** Since when tasks are ready, and none is handed out. */
export function stuckSince(topic: Topic): number {
  const seen = glance();
  look(topic, seen);
  return Math.max(seen.readySince, seen.leasedAt);
}

/** What has waited since an earlier time ranks higher. */
const byAge = (since: number): number => Number.MAX_SAFE_INTEGER - since;

/** Higher comes first. 0: the topic is not in this order. */
const RANKS: Readonly<Record<SurveyOrder, (seen: Glance, topic: Topic) => number>> = {
  stuck: ({ ready, readySince, leasedAt }, { settings }) =>
    ready === 0 || settings.paused ? 0 : byAge(Math.max(readySince, leasedAt)),
  oldest: ({ ready, readySince }) => (ready === 0 ? 0 : byAge(readySince)),
  ready: ({ ready }) => ready,
  delayed: ({ delayed }) => delayed,
  leased: ({ leased }) => leased,
  dead: ({ dead }) => dead,
  bytes: ({ bytes }) => bytes,
  paused: ({ ready }, { settings }) => (settings.paused ? ready + 1 : 0),
};
