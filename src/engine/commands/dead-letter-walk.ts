/** Walks over dead letters for a redrive or a discard. It works in steps, so that other calls run in between. */
import { DEAD_TIER } from '../../core/bounds.ts';
import { failureKind } from '../../core/reason.ts';
import type { KeyOf, TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { ROWS_SLICE_MS } from '../queries/topic-scan.ts';
import { stepsOf } from '../state/steps.ts';
import { isPastRetention, stateOf } from '../state/transitions.ts';
import { stopIfAborted } from '../store-errors.ts';
import { acrossTopics } from './across-topics.ts';

interface WalkOptions {
  /** Selects the letters with this kind of failure. Default: all. */
  readonly reason?: string | undefined;
  /** The walk ends when it has changed this many letters. */
  readonly limit?: number;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Runs a decision on each page of the dead letters of some topics.
 * @param change changes some of the letters, and returns their number
 * @returns the number of changed letters
 * @throws QueueError `topic-damaged`, after it has walked the other topics. `outcome-unknown` if a step fails after an
 * earlier one has changed letters, or if the signal aborts
 */
export async function walkDeadLetters(
  engine: Engine,
  topics: Iterable<string> | AsyncIterable<string>,
  { reason, limit = Number.POSITIVE_INFINITY, signal }: WalkOptions,
  change: (letters: readonly TaskRow[]) => number,
): Promise<number> {
  const { state, env } = engine;
  const isLetter = (task: TaskRow): boolean =>
    stateOf(state.topic(task.topic), task, env.now()) === 'dead' && !isPastRetention(task, env.now());
  let changed = 0;
  /** The longest common prefix of the walked topics' names. It selects the cached queries to clear afterwards. */
  let begin: string | undefined;
  const walk = async (topic: string): Promise<void> => {
    begin ??= topic;
    while (!topic.startsWith(begin)) begin = begin.slice(0, -1);
    for (const page of stepsOf(await engine.execute(() => state.topic(topic).log(DEAD_TIER)), engine.steps)) {
      const places = reason === undefined ? page : await withReason(engine, page, reason);
      stopIfAborted(signal);
      changed += await engine.resumableStep(topic, () => change(state.all('task', places).filter(isLetter)));
      if (changed === limit) return;
    }
  };
  const walkAll = async (deferDamage: (error: unknown) => void): Promise<void> => {
    for await (const topic of topics) {
      await walk(topic).catch(deferDamage);
      if (changed === limit) break;
    }
  };
  try {
    await acrossTopics(engine, walkAll, () => changed > 0);
  } finally {
    if (changed > 0) engine.queryCache.clearBelow(begin!);
  }
  return changed;
}

/**
 * Returns the keys of the dead letters whose `failureKind` is `reason`. It pauses after each `ROWS_SLICE_MS`, because
 * classifying one long stack trace can take 2 ms (Q10). A letter's kind cannot change during a pause.
 */
async function withReason(engine: Engine, page: readonly KeyOf<'task'>[], reason: string) {
  const { state, env, topicScan } = engine;
  const matches: boolean[] = [];
  const examineSlice = (): readonly boolean[] => {
    const rest = page.slice(matches.length);
    state.need('task', rest);
    const slice: boolean[] = [];
    const until = env.monotonic() + ROWS_SLICE_MS;
    for (const place of rest) {
      const row = state.get('task', place);
      slice.push(row?.status === 'ready' && failureKind(row) === reason);
      if (env.monotonic() >= until) break;
    }
    return slice;
  };
  while (matches.length < page.length) {
    await topicScan.pause(page[0]!.topic);
    matches.push(...(await engine.execute(examineSlice, () => false)));
  }
  return page.filter((_, index) => matches[index]);
}
