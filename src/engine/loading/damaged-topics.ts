/**
 * A read fails if one of its rows is damaged, such as a task whose large payload is gone. This file finds the topics
 * with such rows. Lease calls and services quarantine those topics, to avoid failing at the same row for ever.
 */
import { StoreDamagedError, type TaskIdsTakenError } from '../../storage/store.ts';
import { damageError, type State } from '../state/state.ts';

class TopicsDamagedError extends StoreDamagedError {
  /** The fault of each damaged topic. */
  readonly faults: ReadonlyMap<string, string>;

  constructor(faults: ReadonlyMap<string, string>, cause: Error) {
    super(cause.message, { cause });
    this.faults = faults;
  }
}

/** The error for a damaged row whose topic is known. */
export const damageIn = (topic: string, fault: string): StoreDamagedError =>
  new TopicsDamagedError(new Map([[topic, fault]]), new StoreDamagedError(fault));

/** The damaged topics that an error names, each with its fault. Empty for other errors. */
export const faultsOf = (error: unknown): ReadonlyMap<string, string> =>
  error instanceof TopicsDamagedError ? error.faults : new Map();

/** Runs a read. If a row is damaged, rereads each topic separately, and throws an error that names the damaged ones. */
export async function locateDamage<K extends { readonly topic: string }, R>(
  keys: readonly K[],
  read: (keys: readonly K[]) => Promise<R>,
): Promise<R> {
  try {
    return await read(keys);
  } catch (cause) {
    if (!(cause instanceof StoreDamagedError)) throw cause;
    const faults = new Map<string, string>();
    for (const [topic, own] of Map.groupBy(keys, ({ topic }) => topic)) {
      await read(own).catch((error: unknown) => error instanceof StoreDamagedError && faults.set(topic, error.message));
    }
    throw new TopicsDamagedError(faults, cause);
  }
}

/** Quarantines the topics that `locateDamage` has found. @returns whether the error names a topic in quarantine */
export function quarantineDamaged(state: State, error: unknown): boolean {
  const faults = faultsOf(error);
  const topics = [...faults.keys()].flatMap((name) => state.topics.get(name) ?? []);
  for (const topic of topics) if (topic.isServed) state.quarantine(topic, faults.get(topic.name)!);
  return topics.some(({ damage }) => damage !== null);
}

/**
 * Quarantines the topics whose checkpoint is outdated: a stored task already has the checkpoint's next id. Otherwise
 * each new task of such a topic would get a taken id, and fail its commit.
 */
export function quarantineOutdated(state: State, { topics }: TaskIdsTakenError): void {
  for (const name of topics) {
    const topic = state.topics.get(name);
    if (topic?.isServed) state.quarantine(topic, 'a task already has the next id of its checkpoint');
  }
}

/** Rethrows an error. If it names a damaged topic, throws `topic-damaged` instead, with the topic and the remedy. */
export function rethrowWithTopic(error: unknown): never {
  const [fault] = faultsOf(error);
  throw fault === undefined ? error : damageError({ name: fault[0], damage: fault[1] });
}
