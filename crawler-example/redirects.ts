/**
 * Redirects that lead nowhere. A page that redirects counts as done, and the queue drops a known target as a duplicate.
 * So pages would be missing without a failure if they redirect in a loop, or to a maintenance page during an outage.
 *
 * A temporary redirect therefore leaves a note in the queue, which all crawlers share. When no page waits, the crawler
 * fetches the noted pages once more. A redirect that stays is reported: only a person can tell whether it is an outage.
 */
import { type Publisher, QueueError } from '../src/client/index.ts';
import type { Queue } from '../src/index.ts';
import type { Results } from './results.ts';
import { type Link, topicOf } from './scope.ts';

const LOOP = 'redirects in a loop; the site may want cookies';
/** The topics of the notes: before the second fetch of their page, and after it. */
const [ONCE, TWICE] = ['redirected/once', 'redirected/twice'];
const NOTES_PER_MOVE = 100;
const GONE = ['topic-not-found', 'task-not-found', 'task-settled'];

type Note = { readonly link: Link; readonly target: string };

/** The pages whose last answer was a temporary redirect. */
export interface Redirected {
  readonly pages: number;
  readonly example: Note;
}

/** The error of a page whose redirect closes a loop. Null: it closes none. */
export function loopError(results: Results, { url, via, isRecheck }: Link, location: string | null): string | null {
  // One failure for each loop is enough: that of the page which has closed it.
  if (isRecheck && results.find(url)?.location === location) return null;
  // A row is newer than `via`. But another crawler may have the row.
  const leadsBack = (target: string): boolean => target === url || (via.includes(target) && !results.find(target));
  return results.redirectsOf(location).some(leadsBack) ? LOOP : null;
}

/** Resolves to undefined if the topic or task of a call does not exist, or has ended. */
export const unlessGone = <T>(call: Promise<T>): Promise<T | undefined> =>
  call.catch((error: unknown) => {
    if (error instanceof QueueError && GONE.includes(error.code)) return undefined;
    throw error;
  });

/** Null: no page has a temporary redirect. */
export async function readRedirected(queue: Queue): Promise<Redirected | null> {
  const { ready, leased } = (await queue.topic('redirected/*')).counts;
  for (const topic of [TWICE, ONCE]) {
    const task = (await unlessGone(queue.tasks(topic, { state: 'ready', limit: 1 })))?.tasks[0];
    if (task) return { pages: ready + leased, example: task.payload as Note };
  }
  return null;
}

export class Redirects {
  readonly #queue: Queue;
  readonly #publisher: Publisher;

  constructor(queue: Queue, publisher: Publisher) {
    this.#queue = queue;
    this.#publisher = publisher;
  }

  /** Notes that a page redirects temporarily. */
  async note(link: Link, target: string): Promise<void> {
    await this.#put(link.isRecheck ? TWICE : ONCE, { link, target });
  }

  /** Removes the notes of a page that has got another answer, or has failed. */
  async forget(url: string): Promise<void> {
    for (const topic of [ONCE, TWICE]) {
      const task = await unlessGone(this.#queue.taskByMessageId(topic, url));
      if (task) await unlessGone(this.#queue.cancel(topic, task.id));
    }
  }

  /** Enqueues the pages again that have redirected once. @returns whether there were any */
  recheck(): Promise<boolean> {
    return this.#move(ONCE, ({ link }) => this.#enqueueAgain({ ...link, isRecheck: true }));
  }

  /** Lets the next `recheck` also take the pages whose redirect has stayed. */
  async retry(): Promise<void> {
    await this.#move(TWICE, (note) => this.#put(ONCE, note));
  }

  /** Enqueues pages again that count as done, such as those that redirect to a failed page. */
  async reopen(urls: readonly string[]): Promise<void> {
    for (const url of urls) {
      const { payload } = await this.#queue.taskByMessageId(topicOf(url), url);
      await this.#enqueueAgain({ ...(payload as Link), isRecheck: false });
    }
  }

  #put(topic: string, note: Note): Promise<unknown> {
    return this.#publisher.publish(topic, note, { messageId: note.link.url, onDuplicate: 'debounce' });
  }

  #enqueueAgain(link: Link): Promise<unknown> {
    return this.#publisher.publish(topicOf(link.url), link, { messageId: link.url, onDuplicate: 'again' });
  }

  /** Passes on the notes of a topic. @returns whether it had any, even if another crawler has leased them */
  async #move(topic: string, pass: (note: Note) => Promise<unknown>): Promise<boolean> {
    const { ready = 0, leased = 0 } = (await unlessGone(this.#queue.topic(topic)))?.counts ?? {};
    for (let left = ready + leased; left > 0; left -= NOTES_PER_MOVE) {
      const tasks = await this.#queue.lease({ topics: [topic], max: NOTES_PER_MOVE, waitMs: 1_000 });
      if (tasks.length === 0) break;
      await Promise.all(tasks.map(({ payload }) => pass(payload as Note)));
      await this.#queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
    }
    return ready + leased > 0;
  }
}
