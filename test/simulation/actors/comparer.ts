import { AssertionError } from 'node:assert';
import { CHANGES, Comparison } from '../../engine/support/comparison.ts';
import { Client, type World } from './client.ts';

const CALLS = 60;
/** Each duration in the comparison's calls and topic settings is a multiple of this unit. */
export const UNIT_MS = 20_000;
/** The time that servers get to act on a deadline. */
const LATE_MS = 1_000;
/** The pause before each call, so that two calls never set the same deadline. */
const GAP_MS = 5;

/**
 * An actor that makes the same calls on the servers and on the reference queue, and compares the answers. It runs
 * alone, after the faults have ended, and may kill a server between two calls.
 *
 * The reference cannot predict an answer if a deadline, such as the end of a lease, passes during the call. So
 * deadlines pass only while the actor waits: all durations and waits are multiples of `UNIT_MS`, and all calls together
 * take less than one `UNIT_MS`.
 */
export class Comparer extends Client<World> {
  readonly violations: string[] = [];

  async run(): Promise<void> {
    const { servers } = this.world;
    const { random } = this;
    const ordered = random.chance(0.4);
    let unitStartsAt = servers.clock;
    const comparison = new Comparison(random, {
      ask: (invoke) => servers.direct(invoke),
      startsAt: unitStartsAt - LATE_MS,
      unitMs: UNIT_MS,
      order: { ordered, stopAtDead: ordered && random.chance(0.5) },
    });
    await comparison.configure();
    try {
      for (let count = 0; count < CALLS && servers.clock - unitStartsAt < UNIT_MS / 3; count++) {
        const call = random.weighted({ ...CHANGES, wait: 4 });
        if (call === 'wait') {
          // Crashes a server only while no task is leased. A failover extends leases, and the reference ignores that.
          await this.#wait(comparison.reference.in('leased').length === 0);
          unitStartsAt += UNIT_MS;
        }
        await this.sleep(GAP_MS);
        comparison.reference.goTo(servers.clock);
        if (call !== 'wait') await comparison[call]();
        await comparison.compareCounts();
      }
      await comparison.compareTasks();
    } catch (error) {
      this.violations.push(describeDifference(error));
    }
    await servers.direct((queue) => queue.purge(comparison.topic));
  }

  async #wait(mayKill: boolean): Promise<void> {
    const { servers } = this.world;
    const isCrash = mayKill && this.random.chance(0.5);
    await Promise.all([isCrash && servers.crash(this.random), this.sleep(UNIT_MS + LATE_MS)]);
    await servers.untilHealthy();
  }
}

/** Turns a failed comparison into a violation. @throws any other error */
export function describeDifference(error: unknown): string {
  if (!(error instanceof AssertionError)) throw error;
  const difference = `${JSON.stringify(error.actual)} instead of ${JSON.stringify(error.expected)}`;
  return `reference: ${error.generatedMessage ? difference.replace(/字+/g, '…') : error.message}`;
}
