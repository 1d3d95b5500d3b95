/** Lists workers, and the leases that they have held for longest. Ends the leases of a worker that is dead. */
import { mayUse } from '../../core/api-key.ts';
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

export const workers = (engine: Engine): Promise<WorkerSurvey> =>
  engine.looks.share('workers', async () => {
    const { state, survey, following } = engine;
    const found = new Map<string | null, Counted>();
    const of = (name: string | null): Counted => {
      const worker = found.get(name) ?? { leases: 0, waiting: 0, topics: new Set() };
      found.set(name, worker);
      return worker;
    };
    const oldest = new Best<LeaseInfo>(LEASES);
    await survey.each(({ name: topic, logs }) => {
      for (const { tier, leased, open } of logs) {
        if (leased === 0) continue;
        for (const id of open ?? []) {
          const row = state.peek('task', { topic, tier, id });
          // Memory may have forgotten it. The counts of topics are exact, and this is a look.
          if (row?.status !== 'leased') continue;
          const worker = of(row.worker);
          worker.leases++;
          worker.topics.add(topic);
          const { attempt, messageId } = row;
          const [leasedAt, leaseUntil] = [row.leasedAt!, row.leaseUntil!];
          const lease = { topic, id: taskIdOf(row), messageId, attempt, worker: row.worker, leasedAt, leaseUntil };
          oldest.add(lease, -leasedAt);
        }
      }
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

/** Lets the leases of a worker run out now. Then the same happens as if it were their time. */
export async function endLeases(engine: Engine, worker: string, only: readonly string[] | null): Promise<void> {
  const { state, survey, env } = engine;
  const leased: KeyOf<'task'>[] = [];
  await survey.each(({ name: topic, logs }) => {
    if (only !== null && !mayUse(only, topic)) return;
    for (const { tier, leased: count, open } of logs) {
      if (count === 0) continue;
      for (const id of open ?? []) {
        const row = state.peek('task', { topic, tier, id });
        if (row === undefined || row?.worker === worker) leased.push({ topic, tier, id });
      }
    }
  });
  for (let from = 0; from < leased.length; from += STEP) {
    await engine.execute(() => {
      const places = leased.slice(from, from + STEP).filter(({ topic }) => state.topics.has(topic));
      for (const row of state.all('task', places)) {
        const isTheirs = row.status === 'leased' && row.worker === worker && row.leaseUntil! > env.now();
        if (isTheirs) state.put('task', row, changed<TaskRow>(row, { leaseUntil: env.now() }));
      }
    });
  }
}
