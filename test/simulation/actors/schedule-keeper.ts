import { CATCH_UP_MS } from '../../../src/core/bounds.ts';
import { Random } from '../random.ts';
import type { PlannedSchedule } from '../scenario.ts';
import { IDLE_SCHEDULE } from './backlog.ts';
import { Client, type World } from './client.ts';

/** The name of a schedule that would fire each second, but is paused. */
const PAUSED = 'paused';

/**
 * An actor that creates a schedule, may update its payload repeatedly, and finally deletes it. It also keeps schedules
 * that must never fire.
 */
export class ScheduleKeeper extends Client<World> {
  readonly violations: string[] = [];
  readonly #plan: PlannedSchedule;
  #version = 0;
  /**
   * The names of schedules that never fire. They sort before the schedule that does fire, so a restarted server must
   * read past them to find it.
   */
  readonly #idle = Array.from({ length: this.random.int(0, 8) }, (_, index) => `idle-${index}`);

  constructor(plan: PlannedSchedule, world: World) {
    super('schedule keeper', new Random(plan.seed), world);
    this.#plan = plan;
  }

  /** Creates the schedule. Runs before faults begin. */
  async create(): Promise<void> {
    for (const name of this.#idle) await this.world.servers.direct((queue) => queue.setSchedule(name, IDLE_SCHEDULE));
    await this.#deleteIdle(this.random.int(0, 3));
    for (const change of [{}, { pattern: '* * * * * *', paused: true }])
      await this.world.servers.direct((queue) => queue.setSchedule(PAUSED, { ...IDLE_SCHEDULE, ...change }));
    await this.configureWithRetry(this.#plan.topic, this.#plan.patch);
    while ((await this.#set()).kind !== 'ok') await this.sleep(this.random.exponential(50));
  }

  async run(): Promise<void> {
    // Most runs never update the schedule. An update would restart a stalled schedule, and so hide that bug.
    if (this.random.chance(0.6)) return;
    while (!this.world.quiet) {
      // The cap keeps this actor from delaying the end of the simulation.
      await this.sleep(Math.min(this.random.exponential(1_500), 2_000) * this.world.scenario.timeScale);
      if (!this.world.quiet) await this.#set();
    }
  }

  /** Waits until all firings up to the time `due` have happened. Runs after faults have stopped. */
  async untilCaughtUp(due: number): Promise<void> {
    const { name } = this.#plan;
    for (;;) {
      const answer = await this.call('schedule', { name }, (queue) => queue.schedule(name));
      if (answer.kind === 'ok' && answer.value.nextAt! > due) return;
      await this.sleep(100);
    }
  }

  /** Checks that the paused schedule has not fired, and deletes all schedules. Runs after faults have stopped. */
  async delete(): Promise<void> {
    const { name } = this.#plan;
    const { fired } = await this.world.servers.direct((queue) => queue.schedule(PAUSED));
    if (fired > 0) this.violations.push(`schedule: a paused schedule has fired ${fired} times`);
    await this.world.servers.direct((queue) => queue.deleteSchedule(PAUSED));
    await this.#deleteIdle(0);
    for (;;) {
      const answer = await this.call('deleteSchedule', { name }, async (queue) => {
        await queue.deleteSchedule(name);
        return null;
      });
      if (answer.kind === 'ok' || (answer.kind === 'refused' && answer.code === 'schedule-not-found')) return;
      await this.sleep(100);
    }
  }

  /**
   * Keeps the first `kept` schedules of `#idle`, and deletes the rest. On Cassandra, each deletion leaves a placeholder
   * row (see `table-writer.ts`), which a read of the schedules must skip.
   */
  async #deleteIdle(kept: number): Promise<void> {
    for (const name of this.#idle.splice(kept)) await this.world.servers.direct((queue) => queue.deleteSchedule(name));
  }

  #set() {
    const { name, topic, pattern } = this.#plan;
    // With the maximum `catchUpMs`, the schedule must make up for each firing that it missed during an outage.
    const input = { topic, pattern, payload: { version: this.#version++ }, catchUpMs: CATCH_UP_MS.max };
    return this.call('setSchedule', { name, input }, (queue) => queue.setSchedule(name, input));
  }
}
