/**
 * The loader reads the rows of a cache miss from the store into memory. Calls that miss the same topic, or the front of
 * the same log, share one read.
 *
 * Only the loader can read ranges of tasks. It bounds each read of tasks or content in rows and in bytes (Q10).
 */

import { pMapIterable } from 'p-map';
import { pause, within } from '../../api/environment.ts';
import { QueueError } from '../../core/errors.ts';
import { InFlightLimit } from '../../core/in-flight-limit.ts';
import { KNOBS } from '../../core/knobs.ts';
import { parentPrefixOf } from '../../core/names.ts';
import {
  type DelayedPage,
  delayedPage,
  isRemote,
  PartitionTimeoutError,
  type Store,
  StoreUnavailableError,
} from '../../storage/store.ts';
import {
  type CheckpointRow,
  DELAYED_TIER,
  type KeyOf,
  type PrefixCountRow,
  type Table,
  type TaskRow,
  type TopicRow,
} from '../../storage/tables.ts';
import { TransferWindow } from '../../storage/transfer-window.ts';
import type { StepScheduler } from '../scheduling/step-scheduler.ts';
import { type CachedTable, ROW_BYTES } from '../state/cache-entry.ts';
import {
  type KeysRequest,
  type LoadRequest,
  type RangeRequest,
  type SizedKey,
  type TopicRequest,
  topicOf,
} from '../state/cache-miss.ts';
import { areCursorsInOrder, mayEndEarly } from '../state/invariants.ts';
import { OpenTasks, openRangesOf } from '../state/open-tasks.ts';
import { type Prefix, prefixesOf } from '../state/prefixes.ts';
import { ReadBudget, reserve, withReserved } from '../state/read-budget.ts';
import type { Owns } from '../state/row-cache.ts';
import type { State } from '../state/state.ts';
import { largeBytesAt, largeBytesOf, likelyBytesOf, rowsWithinBytes, stepSize, withinBytes } from '../state/steps.ts';
import { isOpen, isUntouched } from '../state/task-row.ts';
import { type Log, OPEN_TASK_BYTES, Topic } from '../state/topic.ts';
import { UNRECORDED } from '../util/deadlines.ts';
import { faultsOf, locateDamage } from './damaged-topics.ts';
import { type SlowLoadContext, SlowLoads } from './slow-loads.ts';
import { allLoaded, loadIsolated, TopicsUnavailableError } from './unavailable-topics.ts';

/** The row limit for reading a topic's checkpoints. No topic has this many, so one read returns them all. */
const MAX_CHECKPOINTS = 100;

/**
 * The estimated memory that one topic takes while it loads, including its reads and up to eight prefixes. It is
 * reserved in the read budget, because one call can load 1,000 topics.
 */
const LOADING_TOPIC_BYTES = 8 * 1024;

/** The estimated overhead, in memory, of a pending read of one log's open tasks. It excludes the tasks themselves. */
const LOADING_LOG_BYTES = 4 * 1024;

const TOO_MANY_LOADS = 'failed to load a topic: too many topics with many leases or retries are loading already';

/**
 * The limits of `Loader.#batchReads`:
 * - `perSlot`: at most `perSlot * KNOBS.concurrentReads` reads may be in flight.
 * - `countsMs`: after this time, the reads of a slow batch stop counting, so that they cannot block other batches.
 */
const BATCH_READS = { perSlot: 4, countsMs: 1_000 };

const PAGE_RETRY_MS = 500;

/** The rows of a topic that one read returns. */
interface StoredTopic {
  readonly name: string;
  readonly row: TopicRow | null;
  readonly checkpoints: readonly CheckpointRow[];
}

type OpenTasksByTier = ReadonlyMap<number, LoadedOpenTasks>;
const NO_OPEN_TASKS: OpenTasksByTier = new Map();

interface LoadingTopic {
  readonly topic: StoredTopic;
  /** The read of the open tasks. Null: it has not begun, or is not needed. */
  reading: Promise<OpenTasksByTier> | null;
  /** Null: the open tasks are not known yet. */
  open: OpenTasksByTier | null;
}

type RowOfPrefix = (key: KeyOf<'prefixCount'>) => PrefixCountRow | null;

/** The task ids from `from` up to, but excluding, `to`. */
type IdRange = { readonly from: number; readonly to: number };

/** The tasks of a range of ids. The next range begins at `to`. */
interface TaskRange {
  readonly rows: readonly TaskRow[];
  readonly to: number;
}

/** The bytes of large rows that one `load` has read so far, and its limit. */
interface LoadedBytes {
  bytes: number;
  readonly maxBytes: number;
}

/** The open tasks of a loaded log: the ids of all, and the rows of the leased ones, without their content. */
export interface LoadedOpenTasks {
  readonly open: OpenTasks;
  readonly leased: readonly TaskRow[];
  /** The number of open tasks that wait for the end of a back-off. */
  readonly delayed: number;
  /** Whether a task below the scan cursor was never leased. Only damage causes that. */
  readonly hasSkippedTask: boolean;
  /** Whether the log's last task (`nextId - 1`) is missing. Only damage causes that. See `mayEndEarly`. */
  readonly lacksLastTask: boolean;
}

interface LoaderContext extends SlowLoadContext {
  readonly store: Store;
  readonly state: State;
  readonly steps: StepScheduler;
  readonly owns: Owns;
  /** Whether calls have blocked the event loop for so long that more work must wait. */
  isTurnLong(): boolean;
  /** See `Environment.isTenantActive`. */
  isTenantActive(): boolean;
  /** Runs when a topic has become resident. */
  onLoaded(topic: Topic, open: OpenTasksByTier): void;
}

export class Loader {
  readonly #context: LoaderContext;
  /** The reads in flight, by topic name or log. */
  readonly #reads = new Map<string | Log, Promise<void>>();
  readonly #window: TransferWindow;
  /** Limits the reads in flight while topics load from a remote store, because each read takes about 6 KB of memory. */
  readonly #batchReads: InFlightLimit;
  readonly budget = new ReadBudget();
  readonly slowLoads: SlowLoads;

  constructor(context: LoaderContext) {
    this.#context = context;
    this.#window = new TransferWindow(context.timer);
    this.#batchReads = new InFlightLimit(BATCH_READS.perSlot * KNOBS.concurrentReads, BATCH_READS.countsMs, context);
    this.slowLoads = new SlowLoads(context);
  }

  /**
   * Selects which requests of a cache miss to load now. The others follow when the decision runs and misses again.
   *
   * If some topics are loading in the background (`slow-loads.ts`), the call first loads its other topics. Then it
   * waits for the slow ones, without holding memory for other rows.
   */
  nextRequests(requests: readonly LoadRequest[]): readonly LoadRequest[] {
    const slow = requests.filter((request) => this.awaitsSlowLoad(request));
    if (slow.length === 0) return requests;
    const others = requests.filter((request) => !this.awaitsSlowLoad(request));
    return others.some((request) => 'topic' in request) ? others : slow;
  }

  /**
   * Loads the rows of a cache miss.
   * @param requests the result of `nextRequests`
   * @param maxBytes the limit for large rows that are read by key. Rows beyond it cause another cache miss
   * @returns the bytes of the large rows that were read
   */
  async load(requests: readonly LoadRequest[], maxBytes = Number.POSITIVE_INFINITY): Promise<number> {
    const loaded = { bytes: 0, maxBytes };
    const isShared = requests.some((request) => this.#isShared(request));
    const topics = requests.filter((request) => 'topic' in request);
    const others = mergedByTable(requests).map((request) => this.#load(request, loaded));
    await Promise.all(topics.length === 0 ? others : [this.#loadRequested(topics), ...others]);
    // Yields after a shared load. All calls that share it resume at once, and running their decisions without a break
    // would stall the server (Q10).
    if (isShared) await this.yieldIfTurnIsLong(topicOf(requests));
    return loaded.bytes;
  }

  /** If calls have blocked the event loop for too long, waits for a turn in the step scheduler. Else returns null. */
  yieldIfTurnIsLong(topic: string): Promise<void> | null {
    return this.#context.isTurnLong() ? this.#turn(topic) : null;
  }

  /** Makes the root prefix of a shard resident, unless the shard goes to another server meanwhile. */
  async loadRoot(shard: number): Promise<void> {
    const { store, state, owns } = this.#context;
    const key = { prefix: '*', shard };
    while (owns('prefixCount', key) && state.prefixes.find(key) === undefined) {
      await this.#read(
        'prefixCount',
        [key],
        () => store.read('prefixCount', [key]),
        ([row]) => state.prefixes.adopt(key, row ?? null),
      );
    }
  }

  /**
   * Reads the tasks of a log from an id on, bypassing the cache. It reads at most `count` ids, and fewer if their rows
   * are large.
   */
  readTasks(log: CheckpointRow, from: number, count: number, pool = this.budget.rows): Promise<TaskRange> {
    const { topic, tier } = log;
    const to = from + Math.min(count, rowsWithinBytes(log, from));
    const bytes = likelyBytesOf(log, from, to - from);
    return withReserved(pool, topic, (to - from) * largeBytesAt(log, from), async () => {
      const read = () => this.#context.store.readRange('task', { topic, tier, id: from }, to - from, to);
      const rows = await this.#readPage(topic, bytes, () => locateDamage([log], read));
      return { rows: rows.filter(({ id }) => id < to), to };
    });
  }

  /** Reads at most `count` delayed tasks of a topic, bypassing the cache. It reads fewer if their rows are large. */
  readDelayed(log: Log | CheckpointRow, from: KeyOf<'delayed'>, count: number): Promise<DelayedPage> {
    const limit = Math.min(count, rowsWithinBytes(log, 0));
    const read = () => locateDamage([from], () => delayedPage(this.#context.store, from, limit));
    const transfer = () => this.#readPage(from.topic, likelyBytesOf(log, 0, limit), read);
    return withReserved(this.budget.rows, from.topic, limit * largeBytesAt(log, 0), transfer);
  }

  /**
   * Returns one page of keys of a topic's delayed tasks, as many as one step handles. `next` is the start of the
   * following page, or null at the end. It also caches the rows, unless they are large.
   */
  async readDelayedKeys(log: Log, from: KeyOf<'delayed'>) {
    const { store, state, steps } = this.#context;
    this.#checkOwner('delayed', from);
    const limit = stepSize(log, 0, steps);
    const isLarge = likelyBytesOf(log, 0, Math.min(limit, log.delayed)) >= KNOBS.leastReservedBytes;
    const adopt = (page: DelayedPage): void => {
      for (const row of page.rows) state.residents.cache.adopt('delayed', row, row);
    };
    const read = () => this.readDelayed(log, from, limit);
    const readKeys = store.readDelayed ? () => locateDamage([from], () => store.readDelayed!(from, limit, true)) : read;
    const { rows, next } = await (isLarge ? readKeys() : this.#read('delayed', [from], read, adopt));
    return { keys: rows.map(({ dueAt, uid }) => ({ topic: from.topic, dueAt, uid })), next };
  }

  /** An upper bound for the size of the large rows that these requests will load. */
  largeBytesOf(requests: readonly LoadRequest[]): number {
    let bytes = 0;
    for (const request of requests) {
      if ('log' in request) bytes += this.#countToRead(request) * largeBytesAt(request.log, request.from);
      else if ('table' in request) for (const key of request.keys) bytes += this.#largeBytesOfKey(request.table, key);
    }
    return bytes;
  }

  /** The estimated memory of the topics and small tasks that these requests will load. One call can name thousands. */
  smallBytesOf(requests: readonly LoadRequest[]): number {
    let bytes = 0;
    for (const request of requests) {
      if ('topic' in request) bytes += this.awaitsSlowLoad(request) ? 0 : LOADING_TOPIC_BYTES;
      else if ('table' in request && (request.table === 'task' || request.table === 'delayed'))
        bytes += request.keys.length * KNOBS.largeRowBytes;
    }
    return bytes;
  }

  /**
   * Whether a request waits for a read or write that another call has started. If so, `load` may yield the event loop
   * afterwards. While no tenant is active, only slow loads count, because yielding can reorder a publisher's calls.
   */
  #isShared(request: LoadRequest): boolean {
    if (this.awaitsSlowLoad(request)) return true;
    if ('table' in request || !this.#context.isTenantActive()) return false;
    return 'written' in request ? !request.isOwn : this.#reads.has('log' in request ? request.log : request.topic);
  }

  /** Whether a request waits for a slow load that has begun. */
  awaitsSlowLoad(request: LoadRequest): boolean {
    return 'topic' in request && this.slowLoads.has(request.topic);
  }

  #largeBytesOfKey(table: CachedTable, key: object): number {
    const { topics } = this.#context.state;
    if (table === 'task') return largeBytesOf(topics, key as KeyOf<'task'>);
    if (table === 'content' || table === 'schedule') return (key as Partial<SizedKey<typeof table>>).bytes ?? 0;
    if (table !== 'delayed') return 0;
    return largeBytesOf(topics, { topic: (key as KeyOf<'delayed'>).topic, tier: DELAYED_TIER, id: 0 });
  }

  async #load(request: LoadRequest, loaded: LoadedBytes): Promise<unknown> {
    if ('written' in request) return request.written;
    if ('table' in request) return this.#loadKeys(request, loaded);
    if (!('log' in request)) return;
    const { log } = request;
    const load = () => locateDamage([{ topic: log.topic.name }], () => this.#loadRange(request, loaded));
    return this.#share(log, () => loadIsolated([log], ({ topic }) => topic.name, load));
  }

  #loadRequested(requests: readonly TopicRequest[]): Promise<unknown> {
    const [names, first] = [[...new Set(requests.map(({ topic }) => topic))], requests[0]!];
    return this.awaitsSlowLoad(first)
      ? this.slowLoads.waitFor(names, first.maySkip ?? false)
      : this.#shareTopics(names);
  }

  /**
   * Loads topics in batches. If another call is already reading a topic, this method waits for that read. If two reads
   * of one topic ran at once, the older result could end up in memory.
   */
  #shareTopics(names: readonly string[]): Promise<unknown> {
    const ignoreOtherTopics = (error: unknown): void => {
      const failed = error instanceof TopicsUnavailableError ? error.topics : faultsOf(error);
      if (failed.size === 0 || names.some((name) => failed.has(name))) throw error;
    };
    const shared = new Set(names.flatMap((name) => this.#reads.get(name) ?? []));
    const inFlight = [...shared].map((read) => read.catch(ignoreOtherTopics));
    const batches = this.#batchesOf(names.filter((name) => !this.#reads.has(name)));
    return allLoaded([...batches.map((batch) => this.#startBatch(batch)), ...inFlight]);
  }

  /**
   * Splits topics into batches. On a remote store, each parent prefix gets its own batch while a tenant is active. One
   * tenant's reads can queue for seconds, and a shared batch would delay the topics of other tenants (Q10).
   */
  #batchesOf(names: readonly string[]): readonly (readonly string[])[] {
    const { store, isTenantActive } = this.#context;
    if (isRemote(store) && isTenantActive()) return [...Map.groupBy(names, parentPrefixOf).values()];
    return names.length === 0 ? [] : [names];
  }

  #startBatch(names: readonly string[]): Promise<void> {
    const refused: string[] = [];
    const load = () => loadIsolated(names, String, (some) => this.#loadTopics(some, refused));
    const reads = Math.min(KNOBS.prefixesPerStep, names.length * (1 + prefixesOf(names[0]!).length));
    const loading = (isRemote(this.#context.store) ? this.#batchReads.run(names[0]!, reads, load) : load())
      .then(() => {
        if (refused.length > 0) throw new TopicsUnavailableError(refused, new StoreUnavailableError(TOO_MANY_LOADS));
      })
      .finally(() => {
        for (const name of names) this.#reads.delete(name);
      });
    for (const name of names) this.#reads.set(name, loading);
    return loading;
  }

  /** Caches rows by their keys, in reads of bounded size. Starts no further read once `loaded.maxBytes` is reached. */
  async #loadKeys(request: KeysRequest, loaded: LoadedBytes): Promise<void> {
    const { store, state } = this.#context;
    const { table, keys } = request as { readonly table: CachedTable; readonly keys: readonly never[] };
    const read = (some: readonly never[]) => {
      const requests = [{ table, keys: some }];
      return this.#transfer(topicOf(requests), this.largeBytesOf(requests), () => store.read(table, some));
    };
    const load = (some: readonly never[]): Promise<unknown> =>
      this.#read(
        table,
        some,
        () => read(some),
        (rows) => {
          for (const [index, key] of some.entries())
            loaded.bytes += sizeIfLarge(state.residents.cache.adopt(table, key, rows[index] ?? null));
        },
      );
    const maxBytes = Math.min(loaded.maxBytes, KNOBS.stepBytes, isRemote(store) ? KNOBS.transferBytes : Infinity);
    const loadOfTopics = (some: readonly never[]) => locateDamage(some, load);
    for (let from = 0; from < keys.length && (from === 0 || loaded.bytes < loaded.maxBytes);) {
      const step = withinBytes(keys.slice(from), (key) => this.#largeBytesOfKey(table, key), maxBytes);
      from += step.length;
      await ('topic' in step[0]! ? loadIsolated(step, ({ topic }) => topic, loadOfTopics) : load(step));
    }
  }

  /**
   * Joins a read that is in flight, or starts one. If the shared read lacks some rows, the decision gets another cache
   * miss.
   */
  #share(key: Log, load: () => Promise<void>): Promise<void> {
    const inFlight = this.#reads.get(key);
    if (inFlight !== undefined) return inFlight;
    const loading = load().finally(() => this.#reads.delete(key));
    this.#reads.set(key, loading);
    return loading;
  }

  /**
   * Runs `read`, and passes the result to `adopt`, which puts it into memory. Skips `adopt` if the result may be stale:
   * - This server has handed over shards during the read.
   * - The cache may have evicted a newer version during the read (`Pin.isBroken`).
   * @param keys the keys of the rows, or of their topics
   * @throws QueueError `not-owner` if this server no longer owns one of the keys
   */
  async #read<T>(
    table: Table,
    keys: readonly object[],
    read: () => Promise<T>,
    adopt: (result: T) => void,
  ): Promise<T> {
    for (const key of keys) this.#checkOwner(table, key);
    const { residents } = this.#context.state;
    const { handovers } = residents;
    const pin = residents.cache.pin();
    try {
      const result = await read();
      if (handovers === residents.handovers && !pin.isBroken) adopt(result);
      return result;
    } finally {
      pin.end();
    }
  }

  /**
   * Runs a read of about `bytes` of large rows. On a remote store, a large read first waits for room in the transfer
   * window, which limits the bytes in flight.
   */
  #transfer<T>(topic: string, bytes: number, read: () => Promise<T>): Promise<T> {
    if (!isRemote(this.#context.store) || bytes < KNOBS.leastReservedBytes) return read();
    return this.#window.run(topic, bytes, read);
  }

  /**
   * Runs the read of one page of tasks. A read of a local store blocks the event loop. So if the loop has been blocked
   * for too long, the read first waits for a turn in the step scheduler (Q10).
   */
  #readPage<T>(topic: string, bytes: number, read: () => Promise<T>): Promise<T> {
    if (isRemote(this.#context.store)) return this.#transfer(topic, bytes, read);
    return this.yieldIfTurnIsLong(topic)?.then(read) ?? read();
  }

  /**
   * Throws `not-owner` for a row of another server's shard. Reading it could return an old version, because the latest
   * changes may still be in that server's journal.
   */
  #checkOwner(table: Table, key: object): void {
    if (!this.#context.owns(table, key)) throw new QueueError('not-owner');
  }

  #countToRead({ log, from, limit }: RangeRequest): number {
    const { cache, usedCount } = this.#context.state.residents;
    const rowBytes = ROW_BYTES + (largeBytesAt(log, from) || log.bytes / (log.ready + 1));
    const share = Math.floor(cache.maxBytes / 2 / Math.max(1, usedCount) / rowBytes);
    // No read-ahead for a parked topic, because it is usually evicted before its next turn.
    const readAhead = log.topic.isParked ? 0 : Math.min(KNOBS.readAheadTasks, share);
    return Math.min(Math.max(limit, readAhead), rowsWithinBytes(log, from), log.nextId - from);
  }

  async #loadRange(request: RangeRequest, loaded: LoadedBytes): Promise<void> {
    const { store, state } = this.#context;
    const { log, from } = request;
    const [topic, tier, count] = [log.topic.name, log.tier, this.#countToRead(request)];
    const read = () => store.readRange('task', { topic, tier, id: from }, count, from + count);
    await this.#read(
      'topic',
      [{ topic }],
      () => this.#transfer(topic, likelyBytesOf(log, from, count), read),
      (rows) => {
        const byId = new Map(rows.map((row) => [row.id, row]));
        for (let id = from; id < from + count; id++)
          loaded.bytes += sizeIfLarge(state.residents.cache.adopt('task', { topic, tier, id }, byId.get(id) ?? null));
      },
    );
  }

  /**
   * Loads a batch of topics with their checkpoints, prefixes and open task ids. A batch can mix tenants, so no topic
   * may delay the others. If a topic's open tasks are many or slow to read, it goes on loading in the background
   * (`slow-loads.ts`).
   * @param refused receives the topics that cannot load now, because too many slow loads are pending
   */
  async #loadTopics(names: readonly string[], refused: string[]): Promise<void> {
    const readQuickly = async (): Promise<readonly LoadingTopic[]> => {
      const loads = (await this.readTopics(names)).map((topic) => this.#beginLoad(topic));
      const reads = loads.flatMap(({ reading }) => reading ?? []);
      if (reads.length > 0) await within(this.#context, KNOBS.slowLoadMs, Promise.all(reads), null);
      return loads;
    };
    await this.#read(
      'topic',
      names.map((topic) => ({ topic })),
      () => Promise.all([readQuickly(), this.#readPrefixes(names)]),
      ([loads, rowOfPrefix]) => {
        for (const load of loads) {
          if (load.open !== null) this.#adoptTopic(load.topic, load.open, rowOfPrefix);
          else if (!this.#startSlowLoad(load)) refused.push(load.topic.name);
        }
      },
    );
  }

  /** Begins to read the open tasks of a topic, if they are few and there is memory for them. */
  #beginLoad(topic: StoredTopic): LoadingTopic {
    const logs = topic.checkpoints.filter(needsTaskReads);
    const load: LoadingTopic = { topic, reading: null, open: logs.length === 0 ? NO_OPEN_TASKS : null };
    if (logs.length === 0 || logs.some((log) => pagesOfOpenTasks(log) > KNOBS.quickPages)) return load;
    const bytes = logs.reduce((sum, log) => sum + loadingBytesOf(log), 0);
    const release = this.budget.quickLoads.tryReserve(topic.name, bytes);
    if (release !== null)
      load.reading = this.#readOpen(topic)
        .then((open) => (load.open = open))
        .finally(release);
    return load;
  }

  /**
   * Continues a topic's load in the background. Each such load reserves memory, because one call can start a thousand
   * of them (Q10).
   * @returns false if there is no memory for another slow load
   */
  #startSlowLoad(load: LoadingTopic): boolean {
    const release = this.budget.pendingLoads.tryReserve(load.topic.name, LOADING_TOPIC_BYTES);
    if (release !== null) this.slowLoads.start(load.topic.name, this.#loadSlowly(load).finally(release));
    return release !== null;
  }

  /**
   * Reads a topic's open tasks, and then makes the topic resident. The tasks cannot go stale during this long read,
   * because decisions change only resident topics. So the read needs no cache pin.
   * @returns false if shards have moved meanwhile
   */
  async #loadSlowly({ topic, reading }: LoadingTopic): Promise<boolean> {
    const { residents } = this.#context.state;
    const { handovers } = residents;
    const bytes = topic.checkpoints.reduce((sum, { leased }) => sum + leased, KNOBS.retriesInPlace) * OPEN_TASK_BYTES;
    let isLoaded = false;
    const load = async (): Promise<void> => {
      const open = await (reading ?? this.#readOpen(topic));
      const adopt = (rowOfPrefix: RowOfPrefix): void => {
        this.#adoptTopic(topic, open, rowOfPrefix);
        isLoaded = true;
      };
      while (!isLoaded && handovers === residents.handovers)
        await this.#read('topic', [{ topic: topic.name }], () => this.#readPrefixes([topic.name]), adopt);
    };
    const release = reading === null ? await reserve(this.budget.slowLoads, topic.name, bytes) : null;
    await loadIsolated([topic.name], String, load).finally(release);
    return isLoaded;
  }

  #adoptTopic({ name, row, checkpoints }: StoredTopic, open: OpenTasksByTier, rowOfPrefix: RowOfPrefix): void {
    const { state, onLoaded } = this.#context;
    if (state.topics.has(name)) return;
    // Reuses the topic's row if it is still cached, because `State.put` compares rows by identity.
    const cached = state.peek('topic', { topic: name });
    const prefix = state.prefixes.addTopic(name, rowOfPrefix);
    const topic = new Topic(name, prefix, cached === undefined ? row : cached, checkpoints);
    state.residents.add(topic);
    onLoaded(topic, open);
  }

  /** Reads the settings and the checkpoints of topics, bypassing the cache. */
  async readTopics(names: readonly string[]): Promise<readonly StoredTopic[]> {
    const { store } = this.#context;
    const keys = names.map((topic) => ({ topic, tier: 0 }));
    const [rows, checkpoints] = await Promise.all([
      store.read('topic', keys),
      Promise.all(keys.map((key) => store.readRange('checkpoint', key, MAX_CHECKPOINTS))),
    ]);
    return names.map((name, index) => ({ name, row: rows[index] ?? null, checkpoints: checkpoints[index] ?? [] }));
  }

  /**
   * Reads the prefix rows of topics. It does not make the prefixes resident, because they would never be evicted if
   * their topics then failed to load.
   * @returns a lookup for the row of a prefix that is not resident. It returns null if there is no such row
   */
  async #readPrefixes(names: readonly string[]): Promise<RowOfPrefix> {
    const { state } = this.#context;
    const idOf = ({ shard, prefix }: KeyOf<'prefixCount'>): string => `${shard}/${prefix}`;
    const resident = new Map<string, Prefix>();
    const absent = new Map<string, KeyOf<'prefixCount'>>();
    for (const key of names.flatMap((name) => state.prefixes.keysOf(name))) {
      const prefix = state.prefixes.find(key);
      if (prefix === undefined) absent.set(idOf(key), key);
      else resident.set(idOf(key), prefix);
    }
    const rows = absent.size === 0 ? [] : await this.#readInSteps([...absent.values()]);
    const stored = new Map(rows.filter((row) => row !== null).map((row) => [idOf(row), row]));
    // An object in `resident` stays up to date: the caller's cache pin keeps a changed prefix from being evicted.
    return (key) => {
      const prefix = resident.get(idOf(key));
      if (prefix === undefined) return stored.get(idOf(key)) ?? null;
      return prefix.isNew ? null : prefix.toRow();
    };
  }

  /** Reads the rows of prefixes. A remote store needs a request for each, so it is read in steps (Q10). */
  async #readInSteps(keys: readonly KeyOf<'prefixCount'>[]): Promise<readonly (PrefixCountRow | null)[]> {
    const { store } = this.#context;
    const size = isRemote(store) ? KNOBS.prefixesPerStep : keys.length;
    const rows: (PrefixCountRow | null)[] = [];
    while (rows.length < keys.length) {
      if (rows.length > 0) await this.#turn(keys[rows.length]!.prefix);
      rows.push(...(await store.read('prefixCount', keys.slice(rows.length, rows.length + size))));
    }
    return rows;
  }

  /**
   * Waits until the step scheduler lets a load run its next step. The leading slash gives loads a queue of their own,
   * because a waiting load may hold a cache pin, which blocks eviction.
   */
  #turn(topicOrPrefix: string): Promise<void> {
    return this.#context.steps.turn(`/${topicOrPrefix}`);
  }

  async #readOpen({ checkpoints }: StoredTopic): Promise<OpenTasksByTier> {
    const logs = checkpoints
      .filter(needsTaskReads)
      .map(async (log) => [log.tier, await this.#readOpenOf(log)] as const);
    return new Map(await Promise.all(logs));
  }

  async #readOpenOf(checkpoint: CheckpointRow): Promise<LoadedOpenTasks> {
    const [open, leased] = [new OpenTasks(), [] as TaskRow[]];
    let [delayed, hasSkippedTask, lacksLastTask] = [0, false, mayEndEarly(checkpoint)];
    const visit = (row: TaskRow): void => {
      if (row.id >= checkpoint.scanCursor) return;
      if (isOpen(row)) open.track(null, row, false, UNRECORDED);
      hasSkippedTask ||= isUntouched(row);
      if (row.status === 'leased') leased.push({ ...row, ...NO_CONTENT });
      else if (isOpen(row) && row.dueAt !== null) delayed++;
    };
    const hasHeads = this.#context.store.readTaskHeads !== undefined;
    const visitPages = (hasHeads ? this.#visitHeads : this.#visitRows).bind(this, checkpoint);
    const lastTask = { from: checkpoint.nextId - 1, to: checkpoint.nextId };
    if (lacksLastTask) await visitPages([lastTask], () => (lacksLastTask = false));
    if (!lacksLastTask) await visitPages(openPagesOf(checkpoint), visit);
    return { open, leased, delayed, hasSkippedTask, lacksLastTask };
  }

  /** Visits the rows of some pages of a log. Each page is a step, as many logs may be loading at once (Q10). */
  async #visitRows(log: CheckpointRow, pages: Iterable<IdRange>, visit: (row: TaskRow) => void): Promise<void> {
    const isLongWork = log.scanCursor - log.completionCursor > KNOBS.fewOpenTasks;
    for (const page of pages) {
      for (let id = page.from; id < page.to;) {
        if (isLongWork) await this.#turn(log.topic);
        const { rows, to } = await this.readTasks(log, id, page.to - id, this.budget.topics);
        rows.forEach(visit);
        id = to;
      }
    }
  }

  /**
   * Like `#visitRows`, for a remote store. It reads only the heads of tasks: their rows without the long columns. It
   * reads pages in parallel, and retries a timed-out page, so that one time-out does not restart a long load.
   */
  async #visitHeads(log: CheckpointRow, pages: Iterable<IdRange>, visit: (row: TaskRow) => void): Promise<void> {
    const [{ topic, tier }, { store }] = [log, this.#context];
    const read = async ({ from, to }: IdRange): Promise<readonly TaskRow[]> => {
      this.#checkOwner('topic', { topic });
      const heads = await locateDamage([log], () => store.readTaskHeads!({ topic, tier, id: from }, to - from));
      return heads.filter(({ id }) => id < to);
    };
    const readOrRetry = (page: IdRange, index: number) =>
      read(page).catch((error: unknown) => {
        // Retries a timed-out page once, so that the pages read so far are not wasted. The first pages get no retry:
        // little is lost yet, and a quick failure lets callers skip the topic sooner.
        if (index < KNOBS.parallelPages || !(error instanceof PartitionTimeoutError)) throw error;
        return pause(this.#context, PAGE_RETRY_MS).then(() => read(page));
      });
    for await (const rows of pMapIterable(pages, readOrRetry, { concurrency: KNOBS.parallelPages }))
      rows.forEach(visit);
  }
}

/** Splits the id ranges that contain a log's open tasks into pages. */
function* openPagesOf(log: CheckpointRow): Generator<IdRange> {
  for (const range of openRangesOf(log)) {
    for (let { from } = range; from < range.to; from += KNOBS.readAheadTasks)
      yield { from, to: Math.min(range.to, from + KNOBS.readAheadTasks) };
  }
}

/**
 * Whether loading a topic must read tasks of this log: to find its open tasks, or to check that its last task exists.
 * False if damage has left the cursors out of order, because the read could then be endless.
 */
const needsTaskReads = (log: CheckpointRow): boolean =>
  (log.completionCursor < log.scanCursor || mayEndEarly(log)) && areCursorsInOrder(log);

const pagesOfOpenTasks = (log: CheckpointRow): number =>
  openRangesOf(log).reduce((pages, { from, to }) => pages + Math.ceil((to - from) / KNOBS.readAheadTasks), 0);

/** An upper bound for the memory that the open tasks of a log take while they load. */
const loadingBytesOf = (log: CheckpointRow): number =>
  openRangesOf(log).reduce((bytes, { from, to }) => bytes + (to - from) * OPEN_TASK_BYTES, LOADING_LOG_BYTES);

const sizeIfLarge = (entry: { readonly bytes: number } | null): number =>
  entry !== null && entry.bytes > ROW_BYTES + KNOBS.largeRowBytes ? entry.bytes : 0;

const NO_CONTENT = {
  payload: 'null',
  metadata: null,
  messageId: null,
  history: null,
  progress: null,
  reason: null,
} as const;

/** Joins all requests for keys of one table, so that the store can read them together. */
function mergedByTable(requests: readonly LoadRequest[]): readonly LoadRequest[] {
  const byKeys = requests.filter((request) => 'table' in request);
  const keysOf = (table: CachedTable) =>
    byKeys.flatMap((request): readonly object[] => (request.table === table ? request.keys : []));
  const tables = [...new Set(byKeys.map(({ table }) => table))];
  const merged = tables.map((table) => ({ table, keys: keysOf(table) }) as KeysRequest);
  return [...merged, ...requests.filter((request) => !('table' in request))];
}
