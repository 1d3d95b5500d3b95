import type { TopicPage, TopicSummary } from './queue.ts';

type ListTopics = (request: { prefix: string; limit: number; after?: string }) => Promise<TopicPage>;

/**
 * Lists one page of the topics below several prefixes. It reads one prefix after the other, and stops when the page is
 * full. So an API key with 100 prefixes loads no more topics than a key with one (Q10).
 * @param prefixes sorted, and none begins with another
 */
export async function listTopicsBelow(
  prefixes: readonly string[],
  list: ListTopics,
  { limit, after }: { readonly limit: number; readonly after?: string | undefined },
): Promise<TopicPage> {
  const found: TopicSummary[] = [];
  for (const prefix of prefixes) {
    // Once the page is full, the call only checks whether a next page exists.
    const isFull = found.length === limit;
    const page = await list({
      prefix,
      limit: isFull ? 1 : limit - found.length,
      ...(after !== undefined && { after }),
    });
    if (!isFull) found.push(...page.topics);
    const hasMore = isFull ? page.topics.length > 0 : page.after !== undefined;
    if (hasMore) return { topics: found, after: found.at(-1)!.topic };
  }
  return { topics: found };
}
