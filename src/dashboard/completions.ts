/** Completes the beginning of a topic's name, like a shell completes a path: up to the next slash, or to the end. */
import type { TopicCounts, TopicPage } from '../api/queue.ts';
import { TOPIC_BYTES } from '../core/bounds.ts';
import { call, path, withQuery } from './api.ts';

export interface Completion {
  readonly name: string;
  /** The topic's task counts. Null if `name` is a prefix. */
  readonly counts: TopicCounts | null;
}

export interface Completions {
  /** Sorted by name. */
  readonly names: readonly Completion[];
  readonly hasMore: boolean;
}

const SHOWN = 8;
/** A prefix with this character appended sorts after the topics below that prefix. */
const LAST_CHARACTER = '\u{10FFFF}';

/**
 * Lists the active topics and the prefixes that complete `text`. After finding a prefix, it skips the topics below it.
 * So it needs at most `SHOWN + 1` small calls.
 * @throws CallError
 */
export async function complete(text: string, signal: AbortSignal): Promise<Completions> {
  const found = new Map<string, Completion>();
  let after: string | undefined;
  for (let calls = 0; calls <= SHOWN && found.size <= SHOWN && text.length <= TOPIC_BYTES; calls++) {
    const list = withQuery(path('topics'), { prefix: text, after, limit: SHOWN + 1 });
    const page = await call<TopicPage>('GET', list, undefined, signal);
    for (const { topic, counts } of page.topics) {
      const end = topic.indexOf('/', text.length) + 1;
      const name = end === 0 ? topic : topic.slice(0, end);
      found.set(name, { name, counts: end === 0 ? counts : null });
      after = end === 0 ? topic : name + LAST_CHARACTER;
    }
    if (page.after === undefined) break;
  }
  return { names: [...found.values()].slice(0, SHOWN), hasMore: found.size > SHOWN };
}
