/** Publishes the tasks of an iterable with backpressure: it stops reading while too many publishes are in flight. */
import { eventLoopYielder } from '../api/event-loop-yielder.ts';
import { invalid, type QueueError } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { abortedBy, untilAborted } from './abort.ts';
import { isRefusal } from './errors.ts';

export interface PublishManyOptions<Task> {
  /** Receives each task that the queue refuses, and the call goes on. Default: the first refusal ends the call. */
  readonly onRefused?: (error: QueueError, task: Task) => void;
}

export interface PublishCounts {
  /** The number of new tasks. */
  readonly published: number;
  /** The number of tasks whose message id the topic had already. */
  readonly deduplicated: number;
  /** The number of tasks that went to `onRefused`. */
  readonly refused: number;
}

const OPTIONS: ReadonlySet<string> = new Set<keyof PublishManyOptions<never>>(['onRefused']);
/** The limits on publishes in flight. They are high enough to keep all calls of the batcher full. */
const AHEAD = { tasks: 2_000, bytes: 16 * 1024 * 1024 } as const;

/** Calls `publish` for each task, within the limits of `AHEAD`. `batcher.bytes` is the size of the tasks in flight. */
export async function publishAll<Task>(
  tasks: Iterable<Task> | AsyncIterable<Task>,
  options: PublishManyOptions<Task>,
  publish: (task: Task) => Promise<{ readonly deduplicated: boolean }>,
  batcher: { readonly bytes: number },
  closing: AbortSignal,
): Promise<PublishCounts> {
  checkFields(options, '', 'the options of publishMany', OPTIONS, '{ onRefused: console.error }');
  if (typeof tasks !== 'object' || tasks === null || !(Symbol.iterator in tasks || Symbol.asyncIterator in tasks))
    throw invalid('/tasks', tasks, 'an iterable of tasks', '[{"topic": "mail/welcome", "payload": 1}]');
  const counts = { published: 0, deduplicated: 0, refused: 0 };
  const failures: unknown[] = [];
  const nextTurn = eventLoopYielder();
  let underWay = 0;
  let isSourceClosing = false;
  let wake = (): void => {};
  const nextResult = () => new Promise<void>((resolve) => (wake = resolve));
  const publishOne = async (task: Task): Promise<void> => {
    try {
      counts[(await publish(task)).deduplicated ? 'deduplicated' : 'published']++;
    } catch (error) {
      if (options.onRefused === undefined || !isRefusal(error)) throw error;
      counts.refused++;
      await options.onRefused(error, task);
    }
  };
  // Aborting `controller` stops the wait for `read()` after a failure or a close. Otherwise `publishAll` would hang if
  // `tasks` is a stream that never yields again.
  const { controller, unlink } = abortedBy(closing);
  const ended = (): void => {
    underWay--;
    wake();
    // After a failure, stops waiting for `read()` once all publishes have ended. `setImmediate` delays the abort, so
    // that `read()` can first exit its loop and close the `tasks` iterator.
    if (underWay === 0 && failures.length > 0) setImmediate(() => isSourceClosing || controller.abort(failures[0]));
  };
  const failed = (error: unknown): void => {
    if (failures.length === 0) failures.push(error);
    ended();
  };
  const read = async (): Promise<void> => {
    try {
      for await (const task of tasks) {
        isSourceClosing = failures.length > 0;
        if (isSourceClosing) break;
        underWay++;
        publishOne(task).then(ended, failed);
        // Yields to the event loop now and then, so that a CPU-bound iterable cannot hold up lease extensions.
        const turn = nextTurn();
        if (turn !== null) await turn;
        while (underWay >= AHEAD.tasks || (underWay > 0 && batcher.bytes >= AHEAD.bytes)) await nextResult();
      }
    } finally {
      while (underWay > 0) await nextResult();
    }
  };
  await untilAborted(read(), controller.signal).finally(unlink);
  if (failures.length > 0) throw failures[0];
  return counts;
}
