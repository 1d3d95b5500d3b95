/**
 * Enqueues tasks into many topics. If the caller names a producer, the call is idempotent: each shard stores its
 * results in a receipt (see `receipts.ts`).
 */

import { copyInput } from '../../api/copy-input.ts';
import { checkTaskList, refusal } from '../../api/enqueue-parts.ts';
import type { EnqueueManyOptions, EnqueueResult, TaskInput, TopicTask } from '../../api/queue.ts';
import { MESSAGE_ID_BYTES } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { jsonText, type Payload } from '../../core/json.ts';
import { KNOBS } from '../../core/knobs.ts';
import { messageIdKey, shardOf } from '../../core/message-keys.ts';
import { checkTopic } from '../../core/names.ts';
import { DEFAULT_SETTINGS } from '../../core/settings.ts';
import type { Engine } from '../engine.ts';
import { faultsOf } from '../loading/damaged-topics.ts';
import { forAll } from '../state/cache-miss.ts';
import { prefixesOf } from '../state/prefixes.ts';
import { damageError } from '../state/state.ts';
import { type Checked, check, checkRetry, countResults, enqueueOne, hasNoRoom } from './enqueue.ts';
import { checksumOf, Receipt, receiptName } from './receipts.ts';

/** A task whose topic has a valid name. */
interface Item {
  readonly topic: string;
  readonly shard: number;
  readonly input: TaskInput;
  /**
   * The task's position in the producer's original call. It differs from `index` if the cluster has split that call
   * among several servers.
   */
  readonly position: number;
  /** The index of the task's result. */
  readonly index: number;
  /** The validated task, or its error. Null: not validated yet, because validation needs the topic's settings. */
  checked: Checked | null;
  /**
   * The task's checksum for the receipt. Null: not computed yet. It is cached, because each later step needs it again,
   * and a payload can have megabytes.
   */
  checksum: number | null;
}

type Answer = ReturnType<Receipt['once']>;

const OPTIONS = new Set<keyof EnqueueManyOptions>(['producer', 'tenant', 'positions', 'firstTriedAt']);

export async function enqueueMany(
  engine: Engine,
  tasks: readonly TopicTask[],
  options: EnqueueManyOptions,
): Promise<readonly EnqueueResult[]> {
  checkTaskList(tasks);
  checkFields(options, '', 'the options of enqueueMany', OPTIONS, 'put it into each task');
  const { producer, tenant, positions, firstTriedAt } = options;
  const { state, store, env } = engine;
  const name = producer === undefined ? null : receiptName(producer, tenant);
  const results = new Array<EnqueueResult>(tasks.length);
  const items: Item[] = [];
  for (const [index, task] of tasks.entries()) {
    const item = itemOf(task, index, positions?.[index] ?? index, store.shards);
    if (item instanceof QueueError) results[index] = refusal(item);
    else items.push(item);
  }
  // The time and the uids are declared outside the decision, so that they stay the same when it reruns (see `enqueue`).
  const now = env.now();
  const isRetry = checkRetry(firstTriedAt, now);
  const uids: string[] = [];
  let wasFull: boolean | undefined;
  const isStoreFull = (): boolean => (wasFull ??= store.isFull());
  /** Maps each topic with an unreadable row to its fault. The call refuses the tasks for these topics. */
  const faults = new Map<string, string>();
  const addFaults = (error: unknown): boolean => {
    const known = faults.size;
    for (const [topic, fault] of faultsOf(error)) faults.set(topic, fault);
    return faults.size > known;
  };
  // Uses default settings for a topic with an unreadable row, because loading that topic could fail again.
  const settingsOf = (topic: string) => (faults.has(topic) ? DEFAULT_SETTINGS : state.topic(topic).settings);
  const decideOn = ({ topic: topicName, position }: Item, task: Checked, isTopicFull: boolean): EnqueueResult => {
    if (task instanceof QueueError) return refusal(task);
    const damage = faults.get(topicName) ?? state.topic(topicName).damage;
    if (damage !== null) return refusal(damageError({ name: topicName, damage }));
    const topic = state.topic(topicName);
    const call = { topic, now, uids, isStoreFull: isStoreFull(), isTopicFull, isRetry: isRetry && name === null };
    return enqueueOne(engine, call, task, position);
  };
  const decideStep = (step: readonly Item[], earlier: readonly Answer[]): readonly Answer[] => {
    // Each step overwrites the producer's receipts. So the new receipts must cover the items of all earlier steps too.
    const covered = items.slice(0, earlier.length + step.length);
    const receipts = load(engine, step, covered, faults, name, now);
    const fullTopics = new Set<string>();
    const answerOf = (item: Item, at: number): Answer => {
      const { topic, input, position } = item;
      item.checked ??= check(input, position, null, settingsOf(topic), now, engine.maxPayloadBytes);
      const { checked } = item;
      const decide = (): EnqueueResult => earlier[at]?.result ?? decideOn(item, checked, fullTopics.has(topic));
      const receipt = receipts.get(item.shard);
      if (receipt === undefined) return { result: decide(), isRepeat: false };
      const { messageId } = input;
      item.checksum ??= checksumOf(topic, messageId, checked instanceof QueueError ? textOf(input) : checked.payload);
      return receipt.once({ sequence: producer!.sequence + position, checksum: item.checksum, messageId }, decide);
    };
    const answers = forAll(covered, (item, at) => {
      const answer = answerOf(item, at);
      if (hasNoRoom(answer.result)) fullTopics.add(item.topic);
      return answer;
    });
    for (const receipt of receipts.values()) receipt.save(isStoreFull());
    return answers.slice(earlier.length);
  };
  const answers = await engine.executeInSteps(items, decideStep, addFaults, itemsPerStep(engine, items));
  for (const [at, { index }] of items.entries()) results[index] = answers[at]!.result;
  countResults(
    engine.counters,
    answers.filter(({ isRepeat }) => !isRepeat).map(({ result }) => result),
  );
  return results;
}

/**
 * Returns the number of items for one step (Q10). Usually one step takes all items. They are split in two cases:
 * - The topics have many prefixes. Each prefix has a row of counts to load and write.
 * - Many topics are not resident. A local store blocks the event loop while it loads them, and writes their pages.
 */
function itemsPerStep({ state, commits }: Engine, items: readonly Item[]): number {
  const topics = [...new Set(items.map(({ topic }) => topic))];
  const prefixes = new Set(topics.flatMap(prefixesOf));
  const loads = commits.isRemote ? 0 : topics.filter((topic) => !state.topics.has(topic)).length;
  const steps = Math.round(Math.max(prefixes.size / KNOBS.prefixesPerEnqueue, loads / KNOBS.stepRows));
  return Math.ceil(items.length / Math.max(1, steps));
}

function itemOf(task: TopicTask, index: number, position: number, shards: number): Item | QueueError {
  try {
    const topic = checkTopic(task?.topic, `/tasks/${position}/topic`);
    const { topic: _, ...input } = copyInput(task);
    return { topic, shard: shardOf(topic, shards), input, position, index, checked: null, checksum: null };
  } catch (error) {
    if (error instanceof QueueError) return error;
    throw error;
  }
}

/**
 * Loads the topics, message ids and receipts of a step in one round of reads.
 * @param covered the items of this step and all earlier ones
 * @returns the receipts by shard. Empty: the call has no producer
 * @throws CacheMiss
 */
function load(
  { state }: Engine,
  items: readonly Item[],
  covered: readonly Item[],
  faults: ReadonlyMap<string, string>,
  name: string | null,
  now: number,
): Map<number, Receipt> {
  const receipts = new Map<number, Receipt>();
  const sound = items.filter(({ topic }) => !faults.has(topic));
  const messages = sound.flatMap(({ topic, input: { messageId } }) =>
    typeof messageId === 'string' && messageId.length <= MESSAGE_ID_BYTES
      ? [{ topic, key: messageIdKey(messageId) }]
      : [],
  );
  const shards = name === null ? [] : [...new Set(covered.map(({ shard }) => shard))];
  const reads = [
    () => forAll([...new Set(sound.map(({ topic }) => topic))], (topic) => state.topic(topic)),
    () => state.need('message', messages),
    () => forAll(shards, (shard) => receipts.set(shard, new Receipt(state, { name: name!, shard }, now))),
  ];
  forAll(reads, (read) => void read());
  return receipts;
}

/**
 * Serializes an invalid task's payload like a valid one. So the task keeps its checksum if new topic settings make it
 * valid before the producer's retry.
 */
function textOf({ payload }: TaskInput): Payload {
  try {
    return payload instanceof Uint8Array ? payload : jsonText(payload, '');
  } catch {
    return '';
  }
}
