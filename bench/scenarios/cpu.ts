/**
 * Measures the processor time of a task from enqueue to ack. Unlike throughput, processor time changes little when
 * other programs load the machine.
 */
import type { BenchOptions } from '../options.ts';
import { Child } from '../processes/child.ts';
import type { CpuRequest } from '../processes/cpu-meter.ts';
import { type Row, valueRow } from '../support/report.ts';
import { median } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

const LOADS = {
  'batches of 200, one topic': { callers: 8, tasksPerEnqueue: 200, tasksPerLease: 200, topics: 1 },
  'one by one, one topic': { callers: 64, tasksPerEnqueue: 1, tasksPerLease: 1, topics: 1 },
  'one by one, 2,000 topics': { callers: 64, tasksPerEnqueue: 10, tasksPerLease: 1, topics: 2_000 },
};

export async function cpu(stores: Stores, { quick, rounds, progress }: BenchOptions): Promise<readonly Row[]> {
  const rows: Row[] = [];
  for (const [name, load] of Object.entries(LOADS)) {
    const times: number[] = [];
    for (let round = 1; round <= rounds; round++) {
      progress(`cpu, round ${round}/${rounds}: ${name}`);
      // Each round gets a new process, so that it inherits no optimized code and no garbage.
      const meter = new Child<CpuRequest, number>('./cpu-meter.ts');
      const request = { ...load, store: stores.fresh(), tasks: quick ? 4_000 : 40_000 };
      times.push(await meter.ask(request).finally(() => meter.stop()));
    }
    rows.push(valueRow('cpu', name, median(times), 'µs a task'));
  }
  return rows;
}
