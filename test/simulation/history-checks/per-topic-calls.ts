/** Rewrites the calls that cover several topics as calls on one topic each. The rules know only those. */
import type { AnyCall, Call, History } from '../history.ts';

export function perTopicCalls({ calls, settings }: History): readonly AnyCall[] {
  const batches = new Map<string, Call<'enqueueMany'>[]>();
  for (const call of calls) {
    if (call.kind === 'enqueueMany') batches.set(call.args.batch, [...(batches.get(call.args.batch) ?? []), call]);
  }
  return calls.flatMap((call): readonly AnyCall[] => {
    if (call.kind === 'enqueueMany') {
      const tries = batches.get(call.args.batch)!;
      return call === tries[0] ? enqueuesOf(call, tries.at(-1)!) : [];
    }
    if (!('topic' in call.args) || !call.args.topic.endsWith('*')) return [call];
    const prefix = call.args.topic.slice(0, -1);
    const topics = [...settings.keys()].filter((topic) => topic.startsWith(prefix));
    return topics.map((topic) => ({ ...call, args: { ...call.args, topic } }) as AnyCall);
  });
}

/** All tries of a batch must act as one call, from the start of the first to the answer of the last. */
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
