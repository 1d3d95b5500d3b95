/**
 * The run recorder copies the outcomes of a schedule's last runs into the schedule's row. Without the copy, the outcome
 * of a nightly run would be gone by morning, because settled tasks are deleted after an hour by default.
 *
 * The recorder polls the tasks of these runs, because another server may own their topic. It makes one call at a time,
 * however many schedules exist (Q10). It also reports overdue schedules to the rescuer, so that the completion scanner
 * need not read all schedules again.
 */
import { QueueError } from '../../core/errors.ts';
import { formatRuns, parseRuns, type Run } from '../../core/schedule.ts';
import { type PageRow, pagesOf } from '../../storage/store.ts';
import { getTask } from '../queries/get-task.ts';
import { isOverdue } from '../scanner-protocol.ts';
import { changed } from '../state/task-row.ts';
import type { Rescuer } from './rescuer.ts';
import type { ServiceContext } from './service.ts';

export async function recordRuns(context: ServiceContext, rescuer: Rescuer): Promise<void> {
  const { engine, run } = context;
  if (!engine.owns('schedule', {})) return;
  const pages = pagesOf(engine.store, 'schedule', engine.env);
  for (let page = await run(() => pages.next()); !page.done; page = await run(() => pages.next())) {
    for (const row of page.value) await recordRunsOf(context, row);
    const overdue = page.value.filter(({ nextAt }) => isOverdue(nextAt, engine.env.now())).map(({ name }) => name);
    if (overdue.length > 0) await run(() => rescuer.rescue([], overdue));
    await engine.topicScan.pause();
  }
}

async function recordRunsOf(context: ServiceContext, row: PageRow<'schedule'>): Promise<void> {
  const { engine, run } = context;
  const runs: Run[] = [];
  for (const one of parseRuns(row.lastTasks)) runs.push(await withOutcome(context, row.topic, one));
  const lastTasks = formatRuns(runs);
  if (lastTasks === row.lastTasks) return;
  const record = (): void => {
    const stored = engine.owns('schedule', {}) ? engine.state.get('schedule', { name: row.name }) : null;
    // Skips a schedule that is firing, because a change of its row would make the firing repeat its enqueue. The
    // recorder's next run stores the outcomes.
    const isFiring = stored?.nextAt != null && stored.nextAt <= engine.env.now();
    if (stored?.lastTasks === row.lastTasks && !isFiring)
      engine.state.put('schedule', stored, changed(stored, { lastTasks }));
  };
  await run(() => engine.execute(record));
}

/** Reads a run's outcome from its task. Returns `known` if the task cannot be read. */
async function withOutcome({ engine, run }: ServiceContext, topic: string, known: Run): Promise<Run> {
  // A recorded outcome is final, except `dead`: a dead letter can be redriven.
  if (known.outcome !== null && known.outcome !== 'dead') return known;
  try {
    const { task } = known;
    const { state } = await (engine.env.cluster?.task(topic, task) ?? run(() => getTask(engine, topic, task)));
    return { task, outcome: state === 'ready' || state === 'delayed' || state === 'leased' ? null : state };
  } catch (error) {
    if (error instanceof QueueError) return known;
    throw error;
  }
}
