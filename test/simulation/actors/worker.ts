import type { LeasedTask, LeaseRequest, SettleRequest } from '../../../src/api/queue.ts';
import { patchOf } from '../scenario.ts';
import { Client } from './client.ts';

/** An actor that leases tasks and settles them at random: correctly, late, twice, in conflicting ways, or never. */
export class Worker extends Client {
  async run(): Promise<void> {
    while (!this.world.quiet) {
      const request = this.#request();
      const answer = await this.lease(request);
      if (answer.kind !== 'ok' || answer.value.length === 0) {
        // Asks whether a limit blocks a topic. `limitsEnd` checks that the reported wait is no longer than the limit.
        const { limits, topics } = this.world.scenario;
        if (limits && answer.kind === 'ok') await this.why(this.random.pick(topics).name);
        await this.pause(answer.kind === 'refused' ? 200 : 20);
        continue;
      }
      await Promise.all(this.#batches(answer.value).map((tasks) => this.#work(tasks, request.leaseMs)));
    }
  }

  #request(): Omit<LeaseRequest, 'signal'> {
    const { random } = this;
    const { topics, saturated, batchFactor, profile } = this.world.scenario;
    if (saturated) return { max: random.pick([1, 1, 3]) * batchFactor, waitMs: 500, worker: this.name };
    const asked = random.weighted({ all: 5, name: 3, names: 1, prefix: 1 });
    const names =
      asked === 'all'
        ? undefined
        : asked === 'name'
          ? [random.pick(topics).name]
          : asked === 'names'
            ? topics.filter(() => random.chance(0.6)).map(({ name }) => name)
            : [`${random.pick(topics).name[0]}*`];
    const max = random.pick([1, 1, 1, 3, 10]) * batchFactor;
    const waitMs = random.pick([0, 50, 500, 3000]);
    // `ahead` of the `max` tasks are prefetched. A call with `ahead === max` only prefetches, and may skip ready tasks.
    // So keeps `ahead` below `max` in two cases:
    // - The call waits. The server refuses a long poll that only prefetches.
    // - The profile is `calm`. The history checker would then report the skipped tasks.
    const maxAhead = waitMs > 0 || profile === 'calm' ? max - 1 : max;
    return {
      ...(names === undefined ? {} : { topics: names }),
      max,
      waitMs,
      ...(random.chance(0.2) ? { ahead: random.int(0, maxAhead) } : {}),
      // Imitates the HTTP server, which makes a lease call with `precedesWait` before each long poll.
      ...(waitMs === 0 && random.chance(0.3) ? { precedesWait: true } : {}),
      ...(random.chance(0.15) ? { maxPerTopic: random.int(1, 2) } : {}),
      ...(random.chance(0.1) ? { priorities: [random.int(0, 9), random.int(0, 9), 5] } : {}),
      ...(random.chance(0.15) ? { order: 'priority' as const } : {}),
      ...(random.chance(0.3) ? { leaseMs: random.pick([100, 300, 2000]) } : {}),
      // An ordered topic gives several tasks to one call only if the call sets `maxPerTopic`.
      ...(topics.some(({ patch }) => patch.ordered) && random.chance(0.6) ? { maxPerTopic: random.int(2, 6) } : {}),
      worker: this.name,
    };
  }

  #batches(tasks: readonly LeasedTask[]): readonly (readonly LeasedTask[])[] {
    if (this.random.chance(0.4)) return [tasks];
    const { batchFactor } = this.world.scenario;
    return Array.from({ length: Math.ceil(tasks.length / batchFactor) }, (_, index) =>
      tasks.slice(index * batchFactor, (index + 1) * batchFactor),
    );
  }

  async #work(tasks: readonly LeasedTask[], asked: number | undefined): Promise<void> {
    const { random } = this;
    const leaseMs = asked ?? patchOf(this.world.scenario, tasks[0]!.topic).leaseMs!;
    const ids = tasks.map(({ leaseId }) => ({ leaseId }));
    const ack: SettleRequest = { ack: ids.map((one) => ({ ...one, result: { by: this.name } })) };
    const action = random.weighted({
      ack: 50,
      late: 8,
      twice: 5,
      nack: 12,
      dead: 2,
      extend: 6,
      progress: 6,
      watch: 5,
      drained: 4,
      release: 5,
      snooze: 3,
      die: 7,
      contradict: 3,
    });
    const tookMs = action === 'late' ? leaseMs * 1.5 : Math.min(30, leaseMs / 10);
    // Cap the work time: a longer one tests nothing new, and delays the end of the simulation.
    await this.sleep(Math.min(random.exponential(tookMs), leaseMs * 4));
    switch (action) {
      case 'die':
        return;
      case 'ack':
      case 'late':
        return this.#settleWithRetry(ack);
      case 'twice':
        await Promise.all([this.settle(ack), this.settle(ack)]);
        await this.settle(ack);
        return;
      case 'nack':
        return this.#settleWithRetry({ nack: ids.map((one) => ({ ...one, ...this.#nack() })) });
      case 'dead':
        return this.#settleWithRetry({ nack: ids.map((one) => ({ ...one, dead: true, reason: 'hopeless' })) });
      case 'release':
        return this.#settleWithRetry({ release: ids });
      case 'snooze':
        return this.#settleWithRetry({ release: ids.map((one) => ({ ...one, delayMs: random.pick([30, 400]) })) });
      case 'extend':
        for (let times = random.int(1, 4); times > 0 && !this.world.quiet; times--) {
          const extended = await this.settle({ extend: ids.map((one) => ({ ...one, leaseMs })) });
          if (extended.kind !== 'ok' || !extended.value.extend.some(({ ok }) => ok)) break;
          await this.sleep(random.exponential(leaseMs / 2));
        }
        return this.#settleWithRetry(ack);
      case 'watch':
        await this.call('watch', { leaseIds: tasks.map(({ leaseId }) => leaseId) }, async (queue) => {
          const { ended } = await queue.watchLeases({
            leaseIds: tasks.map(({ leaseId }) => leaseId),
            waitMs: random.pick([0, 100]),
          });
          return ended.map(({ leaseId }) => leaseId);
        });
        return this.#settleWithRetry(ack);
      case 'drained':
        // Calls `drained` while the worker holds the task. If the ack below succeeds, the history checker knows that
        // the task was still unsettled, and that `drained` had to return false.
        await this.drained(tasks[0]!.topic, 0);
        return this.#settleWithRetry(ack);
      case 'progress':
        for (let times = random.int(1, 3); times > 0; times--) {
          const position = random.pick([{ at: random.int(1, 2) }, { done: String(random.int(1, 2)).repeat(150) }]);
          await this.settle({ progress: ids.map((one) => ({ ...one, position })) });
        }
        return random.chance(0.5) ? undefined : this.#settleWithRetry(ack);
      case 'contradict':
        await Promise.all([
          this.settle(ack),
          this.settle({ nack: ids.map((one) => ({ ...one, delayMs: 0 })) }),
          this.settle({ release: ids }),
        ]);
    }
  }

  #nack() {
    const { random } = this;
    return {
      ...(random.chance(0.5) ? { delayMs: random.pick([0, 0, 30, 400]) } : {}),
      ...(random.chance(0.3) ? { reason: 'not now' } : {}),
    };
  }

  /** Tries a settlement up to three times, until the call succeeds. */
  async #settleWithRetry(request: SettleRequest): Promise<void> {
    for (let tries = 0; tries < 3; tries++) {
      const answer = await this.settle(request);
      if (answer.kind === 'ok') return;
      await this.sleep(this.random.exponential(30));
    }
  }
}

const SQUATS_MS = 300_000;

/** A worker that keeps extending the lease of one task. It tests Q5: that task must not block others. */
export class Squatter extends Worker {
  override async run(): Promise<void> {
    const { squatEveryMs } = this.world.scenario;
    const leaseMs = 4 * squatEveryMs;
    while (!this.world.quiet) {
      const answer = await this.lease({ max: 1, waitMs: 1000, leaseMs, worker: this.name });
      const task = answer.kind === 'ok' ? answer.value[0] : undefined;
      if (task === undefined) {
        await this.pause(50);
        continue;
      }
      // Holds the task for up to `SQUATS_MS`. That time is not multiplied by `timeScale`, because hours of extensions
      // would take too many simulation steps.
      for (let until = this.world.loop.now + SQUATS_MS; this.world.loop.now < until && !this.world.quiet;) {
        await this.sleep(squatEveryMs);
        const extended = await this.settle({ extend: [{ leaseId: task.leaseId, leaseMs }] });
        if (extended.kind === 'ok' && !extended.value.extend[0]!.ok) break;
      }
      await this.settle({ ack: [{ leaseId: task.leaseId }] });
    }
  }
}
