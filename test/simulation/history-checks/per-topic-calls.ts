/** Splits each call on several topics into one call for each topic, because the rules check only single-topic calls. */
import type { AnyCall, Call, History } from '../history.ts';

/** How long servers recognize the retry of a batch (docs/http.md). A later retry may enqueue the tasks again. */
const RETRY_MS = 12 * 3_600_000;

export function perTopicCalls({ calls, settings }: History): readonly AnyCall[] {
  const batches = new Map<string, Call<'enqueueMany'>[]>();
  for (const call of calls) {
    if (call.kind === 'enqueueMany') batches.set(call.args.batch, [...(batches.get(call.args.batch) ?? []), call]);
  }
  return calls.flatMap((call): readonly AnyCall[] => {
    if (call.kind === 'enqueueMany') {
      const tries = batches.get(call.args.batch)!;
      const [first, last] = [tries[0]!, tries.at(-1)!];
      if (call !== first) return [];
      const isLate = last !== first && (last.ended?.at ?? 0) - first.began.at > RETRY_MS;
      return [...(isLate ? enqueuesOf(first, { ...last, answer: null }) : []), ...enqueuesOf(first, last)];
    }
    if (!('topic' in call.args) || !call.args.topic.endsWith('*')) return [call];
    const prefix = call.args.topic;
    const topics = [...settings.keys()].filter((topic) => topic.startsWith(prefix.slice(0, -1)));
    return topics.map((topic) => ({ ...call, args: { ...call.args, topic, prefix } }) as AnyCall);
  });
}

/**
 * Turns a batch and its retries into one enqueue call for each topic. Each call begins with the first try, and ends
 * with the answer to the last try.
 */
function enqueuesOf(first: Call<'enqueueMany'>, { ended, answer }: Call<'enqueueMany'>): readonly AnyCall[] {
  const { tasks } = first.args;
  return [...new Set(tasks.map(({ topic }) => topic))].map((topic) => {
    const ofTopic = <T>(all: readonly T[]): T[] => all.filter((_, index) => tasks[index]!.topic === topic);
    return {
      ...{ ...first, ended, kind: 'enqueue', args: { topic, tasks: ofTopic(tasks) } },
      answer: answer?.kind === 'ok' ? { kind: 'ok', value: ofTopic(answer.value) } : { kind: 'lost' },
    };
  });
}
