/** Lists workers and their oldest leases. Also ends the leases of a dead worker or a revoked API key. */

import type { LeaseInfo, WorkerInfo, WorkerList } from '../../api/queue.ts';
import { mayUse } from '../../core/api-key.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { keyOfLease } from '../../core/lease-token.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { TOPICS_OF_WORKER } from '../history/activity.ts';
import { quarantineDamaged } from '../loading/damaged-topics.ts';
import { TopicsUnavailableError } from '../loading/unavailable-topics.ts';
import { first, type Lease } from '../scheduling/lease-index.ts';
import { inSteps, largeBytesOf } from '../state/steps.ts';
import { taskIdOf } from '../state/task-id.ts';
import { changed } from '../state/task-row.ts';
import { TopK } from '../util/top-k.ts';
import { mergeWorkers } from './merge-answers.ts';

const LEASES = 100;

interface Counted {
  leases: number;
  readonly topics: Set<string>;
}

/** Visits all leases, and yields to other calls in between. */
async function eachLease({ leases, topicScan }: Engine, visit: (lease: Lease) => void): Promise<void> {
  let count = 0;
  for (const lease of leases.all()) {
    visit(lease);
    if (++count % KNOBS.leasesPerStep === 0) await topicScan.pause();
  }
}

/**
 * Calls `decide` on the task row of each lease, in steps. It skips topics that are quarantined or have another owner
 * now. If a row is unreadable, it quarantines that topic.
 * @throws TopicsUnavailableError if a topic is unavailable, but only after `decide` has run for the other topics
 */
async function mapLeasedRows<A>(engine: Engine, leases: readonly Lease[], decide: (row: TaskRow) => A): Promise<A[]> {
  const { state } = engine;
  let outage: TopicsUnavailableError | undefined;
  const unavailable = new Set<string>();
  const isHealthy = ({ topic }: Lease): boolean => state.topics.get(topic)?.damage === null && !unavailable.has(topic);
  const skipUnavailable = (error: unknown): boolean => {
    if (!(error instanceof TopicsUnavailableError)) return false;
    const known = unavailable.size;
    for (const topic of error.topics) unavailable.add(topic);
    outage = error;
    return unavailable.size > known;
  };
  const rowsOf = (step: readonly Lease[]) =>
    state.all('task', step.filter(isHealthy)).filter(({ status }) => status === 'leased');
  const run = (step: readonly Lease[]): Promise<A[]> =>
    engine
      .execute(() => rowsOf(step).map(decide))
      .catch((error: unknown) =>
        quarantineDamaged(state, error) || skipUnavailable(error) ? run(step) : Promise.reject(error),
      );
  const answers: A[] = [];
  for (const step of inSteps(leases, (lease) => largeBytesOf(state.topics, lease))) answers.push(...(await run(step)));
  if (outage !== undefined) throw outage;
  return answers;
}

function infoOf(row: TaskRow): LeaseInfo {
  const { topic, messageId, attempt, worker, leasedAt, leaseUntil } = row;
  return { topic, id: taskIdOf(row), messageId, attempt, worker, leasedAt: leasedAt!, leaseUntil: leaseUntil! };
}

export const workers = (engine: Engine): Promise<WorkerList> =>
  engine.queryCache.share('workers', async () => {
    const { scheduler } = engine;
    const found = new Map<string | null, Counted>();
    const of = (name: string | null): Counted => {
      return found.getOrInsertComputed(name, () => ({ leases: 0, topics: new Set() }));
    };
    const best = new TopK<Lease>(LEASES);
    await eachLease(engine, (lease) => {
      const worker = of(lease.worker);
      worker.leases++;
      worker.topics.add(lease.topic);
      best.add(lease, -lease.leasedAt);
    });
    const oldest = await mapLeasedRows(engine, best.take(), infoOf);
    // Leaves out the lease calls that other servers have passed on, because each server lists its own waiting workers.
    const polls = [...scheduler.waiters].flatMap(({ isPeer, request }) => (isPeer ? [] : request));
    const idle = { leases: 0, topics: 0, waiting: 0, completed: 0, failed: 0 };
    const entries: readonly WorkerInfo[] = [
      ...engine.activity.workers(engine.env.now()).map((activity) => ({ ...idle, ...activity })),
      ...[...found].map(([name, { leases, topics }]) => ({
        ...{ ...idle, name, leases, topics: topics.size },
        recentTopics: [...first(topics, TOPICS_OF_WORKER)],
      })),
      ...[...polls, ...engine.waitingForPeers].map(({ worker, names, prefixes }) => ({
        ...{ ...idle, name: worker, waiting: 1 },
        recentTopics: [
          ...first(names ?? [], TOPICS_OF_WORKER),
          ...prefixes.slice(0, TOPICS_OF_WORKER).map((prefix) => `${prefix}*`),
        ],
      })),
    ];
    return mergeWorkers([{ workers: entries, leases: oldest }]);
  });

/**
 * Expires all leases of a worker now.
 * @param leasedUntil spares the leases that began after this time
 * @throws QueueError `busy` if some leases may not be loaded yet. The call still expires the loaded ones
 */
export async function endLeases(
  engine: Engine,
  worker: string,
  only: readonly string[] | null,
  leasedUntil = Number.POSITIVE_INFINITY,
): Promise<void> {
  const { isRecovering } = engine.timerReader;
  const checkRollback = engine.commits.watchForRollback();
  const leased: Lease[] = [];
  await eachLease(engine, (lease) => {
    if (lease.worker === worker && (only === null || mayUse(only, lease.topic))) leased.push(lease);
  });
  await expireLeases(engine, leased, (row) => row.worker === worker && row.leasedAt! <= leasedUntil);
  // Waits for a commit even if no lease was found. The scan above does not see a lease whose settlement is not durable
  // yet. If that settlement is rolled back, the lease exists again, and `checkRollback` fails the call.
  await engine.execute(checkRollback);
  if (isRecovering) throw new QueueError('busy', 'The server is still loading the leases of its topics. Try again.');
}

/** Expires all leases of these API keys now. */
export async function endLeasesOfKeys(engine: Engine, ids: ReadonlySet<string>): Promise<void> {
  if (![...ids].some((id) => engine.leases.countOf(id) > 0)) return;
  const isTheirs = (key: string | null): boolean => key !== null && ids.has(key);
  const leased: Lease[] = [];
  await eachLease(engine, (lease) => {
    if (isTheirs(lease.key)) leased.push(lease);
  });
  await expireLeases(engine, leased, (row) => isTheirs(keyOfLease(row.leaseId!)));
}

/** Sets the end of leases to now, in steps. The lease reaper then returns their tasks. */
async function expireLeases(
  engine: Engine,
  leased: readonly Lease[],
  isTheirs: (row: TaskRow) => boolean,
): Promise<void> {
  const { state, env } = engine;
  await mapLeasedRows(engine, leased, (row) => {
    if (isTheirs(row) && row.leaseUntil! > env.now())
      state.put('task', row, changed<TaskRow>(row, { leaseUntil: env.now() }));
  });
}
