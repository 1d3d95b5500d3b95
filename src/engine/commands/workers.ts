/** Lists workers, and the leases that they have held for longest. Ends the leases of a worker that is dead. */
import { keyOfLease } from '../../core/lease-token.ts';
import type { LeaseInfo, WorkerInfo, WorkerSurvey } from '../../queue/api.ts';
import type { KeyOf, TaskRow } from '../../storage/tables.ts';
import { Best } from '../best.ts';
import type { Engine } from '../engine.ts';
import { changed } from '../state.ts';
import { taskIdOf } from '../task-id.ts';
import { STEP } from '../tasks.ts';

const WORKERS = 1_000;
const LEASES = 100;

interface Counted {
  leases: number;
  waiting: number;
  readonly topics: Set<string>;
}

/** Looks at the open tasks of all logs that have leases. */
const eachOpen = ({ survey }: Engine, look: (place: KeyOf<'task'>) => void, prefix = ''): Promise<void> =>
  survey.each(({ name: topic, logs }) => {
    for (const { tier, leased, open } of logs) if (leased > 0) for (const id of open ?? []) look({ topic, tier, id });
  }, prefix);

export const workers = (engine: Engine): Promise<WorkerSurvey> =>
  engine.looks.share('workers', async () => {
    const { state, following } = engine;
    const found = new Map<string | null, Counted>();
    const of = (name: string | null): Counted => {
      const worker = found.get(name) ?? { leases: 0, waiting: 0, topics: new Set() };
      found.set(name, worker);
      return worker;
    };
    const oldest = new Best<LeaseInfo>(LEASES);
    await eachOpen(engine, (place) => {
      const row = state.peek('task', place);
      // Memory may have forgotten the row. Then the list lacks this lease, but the counts of topics stay exact.
      if (row?.status !== 'leased') return;
      const { topic, worker, attempt, messageId } = row;
      of(worker).leases++;
      of(worker).topics.add(topic);
      const [leasedAt, leaseUntil] = [row.leasedAt!, row.leaseUntil!];
      oldest.add({ topic, id: taskIdOf(row), messageId, attempt, worker, leasedAt, leaseUntil }, -leasedAt);
    });
    for (const { request } of following.waiters) of(request.worker).waiting++;
    return {
      workers: [...found]
        .map(([name, { leases, waiting, topics }]): WorkerInfo => ({ name, leases, waiting, topics: topics.size }))
        .sort((a, b) => b.leases - a.leases || b.waiting - a.waiting)
        .slice(0, WORKERS),
      leases: oldest.take(),
    };
  });

/** Lets the leases of a worker run out now. */
export async function endLeases(engine: Engine, worker: string, only: readonly string[] | null): Promise<void> {
  const leased: KeyOf<'task'>[] = [];
  const look = (place: KeyOf<'task'>): void => {
    const row = engine.state.peek('task', place);
    if (row === undefined || row?.worker === worker) leased.push(place);
  };
  for (const prefix of only ?? ['']) await eachOpen(engine, look, prefix);
  await runOut(engine, leased, (row) => row.worker === worker);
}

/** Lets the leases of API keys run out now. */
export async function endLeasesOfKeys(engine: Engine, ids: ReadonlySet<string>): Promise<void> {
  const { keyLeases } = engine.following;
  for (const key of keyLeases.keys().filter((id) => ids.has(id))) {
    const logs = keyLeases.topicsOf(key).flatMap((name) => engine.state.topics.get(name)?.logs ?? []);
    const places = logs.flatMap(({ topic, tier, open }) =>
      [...(open ?? [])].map((id) => ({ topic: topic.name, tier, id })),
    );
    await runOut(engine, places, (row) => keyOfLease(row.leaseId!) === key);
  }
}

/** Ends leases in steps. Then the same happens as if it were their time. */
async function runOut(
  engine: Engine,
  leased: readonly KeyOf<'task'>[],
  isTheirs: (row: TaskRow) => boolean,
): Promise<void> {
  const { state, env } = engine;
  for (let from = 0; from < leased.length; from += STEP) {
    await engine.execute(() => {
      const places = leased.slice(from, from + STEP).filter(({ topic }) => state.topics.has(topic));
      for (const row of state.all('task', places)) {
        if (row.status === 'leased' && isTheirs(row) && row.leaseUntil! > env.now())
          state.put('task', row, changed<TaskRow>(row, { leaseUntil: env.now() }));
      }
    });
  }
}
