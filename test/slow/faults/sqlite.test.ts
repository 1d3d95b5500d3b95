/** Runs a short round of the fault scenarios on SQLite. `npm run faults` runs longer rounds, also on Cassandra. */
import { describe, expect, it } from 'vitest';
import { asTable } from './support/report.ts';
import { faultOf, type Measure } from './support/scenario.ts';
import { SQLITE_SCENARIOS } from './support/sqlite-scenarios.ts';

const MEASURE: Measure = { tasksPerSecond: 120, tasksPerPhase: 80, pauseMs: 0, kills: 2 };

// The scenarios run concurrently, because they mostly wait for leases to expire and processes to start.
describe.concurrent('on SQLite', () => {
  it.each(SQLITE_SCENARIOS.map((scenario) => [scenario.about, scenario] as const))('%s', async (_about, scenario) => {
    const result = await scenario.run(MEASURE);
    console.log(asTable([result]));
    expect(faultOf(result)).toBeNull();
    expect(result.settled).toBe(result.acknowledged);
  });
});
