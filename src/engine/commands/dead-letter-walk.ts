/** Walks over dead letters for a redrive or a discard. It works in steps, so that other calls run in between. */
import { allFinished } from '../../core/all-finished.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { failureKind } from '../../core/reason.ts';
import type { KeyOf, TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { ROWS_SLICE_MS } from '../queries/topic-scan.ts';
import { stepsOf } from '../state/steps.ts';
import { isPastRetention, stateOf } from '../state/transitions.ts';
import { isOutcomeUnknown, stopIfAborted } from '../store-errors.ts';
import { acrossTopics } from './across-topics.ts';

interface WalkOptions {
  /** Selects the letters with this kind of failure. Default: all. */
  readonly reason?: string | undefined;
  /**
   * Ends the walk when this many letters are changed. The callback `change` must itself stay within this limit. With a
   * limit, the topics are walked one at a time.
   */
  readonly limit?: number | undefined;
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
  { reason, limit, signal }: WalkOptions,
  change: (letters: readonly TaskRow[]) => number,
): Promise<number> {
  const { state, env } = engine;
  const isLetter = (task: TaskRow): boolean =>
    stateOf(state.topic(task.topic), task, env.now()) === 'dead' && !isPastRetention(task, env.now());
  let changed = 0;
  /** The longest common prefix of the walked topics' names. The walk ends by clearing cached queries below it. */
  let begin: string | undefined;
  // Limits the rows in progress, across all topics, to about one step (Q10). Several small topics still fit at once.
  const rows = new FairSemaphore(KNOBS.stepRows);
  const failures: unknown[] = [];
  const isOver = (): boolean => failures.length > 0 || changed === limit;
  const changePage = async (topic: string, page: readonly KeyOf<'task'>[]): Promise<void> => {
    if (isOver()) return;
    const places = reason === undefined ? page : await withReason(engine, page, reason);
    stopIfAborted(signal);
    const count = await engine.resumableStep(topic, () => change(state.all('task', places).filter(isLetter)));
    changed += count;
  };
  const walk = async (topic: string): Promise<void> => {
    begin ??= topic;
    while (!topic.startsWith(begin)) begin = begin.slice(0, -1);
    for (const page of stepsOf(await engine.execute(() => state.topic(topic).log(DEAD_TIER)), engine.steps)) {
      await rows.reserve(topic, page.length);
      await changePage(topic, page).finally(() => rows.release(page.length));
      if (isOver()) return;
    }
  };
  const walkAll = async (deferDamage: (error: unknown) => void): Promise<void> => {
    const shared = iterate(topics);
    const walkSome = async (): Promise<void> => {
      try {
        for await (const topic of shared) {
          await walk(topic).catch(deferDamage);
          if (isOver()) break;
        }
      } catch (error) {
        failures.push(error);
        throw error;
      }
    };
    await allFinished(Array.from({ length: limit === undefined ? KNOBS.walkedTopics : 1 }, walkSome));
  };
  try {
    // Reports a failure as `outcome-unknown` if the walk has changed letters, or may have changed them in another topic
    // that failed too.
    await acrossTopics(engine, walkAll, () => changed > 0 || failures.slice(1).some(isOutcomeUnknown));
  } finally {
    if (changed > 0) engine.queryCache.clearBelow(begin!);
  }
  return changed;
}

/** Returns an iterator that several loops can share. Each topic goes to one of them. */
async function* iterate(topics: Iterable<string> | AsyncIterable<string>): AsyncGenerator<string> {
  yield* topics;
}

/**
 * Returns the keys of the dead letters whose `failureKind` is `reason`. It pauses after each `ROWS_SLICE_MS`, because
 * classifying one long stack trace can take 2 ms (Q10). A letter's kind cannot change during a pause.
 */
async function withReason(engine: Engine, page: readonly KeyOf<'task'>[], reason: string) {
  const { state, env, steps } = engine;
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
    await steps.turn(page[0]!.topic);
    // Waits until the matching letters are durable. After a rollback, their ids could belong to other letters, which
    // the walk must not change.
    matches.push(...(await engine.execute(examineSlice, (slice) => slice.includes(true))));
  }
  return page.filter((_, index) => matches[index]);
}
