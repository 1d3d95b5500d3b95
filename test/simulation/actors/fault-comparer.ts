import type { Queue } from '../../../src/api/queue.ts';
import type { QueueError } from '../../../src/core/errors.ts';
import { CHANGES, COMPARED_PREFIX, Comparison } from '../../engine/support/comparison.ts';
import type { Deployment } from '../world/deployment.ts';
import { Client, type World } from './client.ts';
import { describeDifference, UNIT_MS } from './comparer.ts';

const MAX_CALLS = 120;
/** The error codes which promise that the call has changed nothing. */
const REFUSALS = ['store-unavailable', 'not-owner', 'shutting-down', 'busy'];
/** The calls between servers whose loss changes no task. */
const HARMLESS_RPCS = ['ping', 'ready', 'refresh', 'greet', 'status', 'topic', 'task', 'tasks'];

/** Ends a comparison when the reference queue can no longer predict the topic's state, as after a lost answer. */
class UnknownState extends Error {}

/**
 * An actor that compares the servers with the reference queue, while faults and all other actors run.
 *
 * The actor retries a call that the servers refuse, but applies it to the reference only once. So if a refused call has
 * wrongly changed a task, the comparison fails.
 *
 * The actor starts over with a new topic after a call with an unknown outcome. It also starts over before any deadline
 * of a task can pass, because faults make timers late. `comparer.ts` tests deadlines, without faults.
 */
export class FaultComparer extends Client<World> {
  readonly violations: string[] = [];
  #calls = 0;
  #isLeasing = false;

  async run(deployment: Deployment): Promise<void> {
    while (!this.#isOver) {
      await this.#compare(deployment).catch((error: unknown) => {
        if (!(error instanceof UnknownState)) this.violations.push(describeDifference(error));
      });
    }
  }

  /** Cancels the tasks that the comparisons have left. */
  async cleanUp(): Promise<void> {
    await this.world.servers.direct((queue) => queue.purge(`${COMPARED_PREFIX}*`));
  }

  get #isOver(): boolean {
    return this.world.quiet || this.#calls >= MAX_CALLS;
  }

  async #compare(deployment: Deployment): Promise<void> {
    const { random, world } = this;
    const ordered = random.chance(0.4);
    // Starts 1 ms earlier, because the servers' clocks round down to whole milliseconds.
    const startsAt = world.servers.clock - 1;
    const mayBeFull = world.scenario.store === 'cassandra' && world.scenario.knobs.unwrittenBytes !== undefined;
    const comparison = new Comparison(random, {
      ask: (invoke) => this.#ask(invoke, deployment, startsAt + UNIT_MS),
      ...{ startsAt, unitMs: UNIT_MS, prefix: `${COMPARED_PREFIX}${world.nextToken()}/`, hasFaults: true },
      mayBeFull,
      order: { ordered, stopAtDead: ordered && random.chance(0.5) },
    });
    await comparison.configure().catch((error: QueueError) => {
      throw mayBeFull && error.code === 'store-full' ? new UnknownState() : error;
    });
    for (; !this.#isOver; this.#calls++) {
      await this.sleep(5 + random.exponential(15 * world.scenario.timeScale));
      comparison.reference.goTo(world.servers.clock);
      const call = random.weighted({ ...CHANGES, compareCounts: 15, compareTasks: 4 });
      this.#isLeasing = call === 'lease';
      await comparison[call]().finally(() => (this.#isLeasing = false));
    }
    await comparison.compareTasks();
  }

  /** Retries a call while it is refused. @throws UnknownState if its effect is unknown, or `deadline` has passed */
  async #ask<T>(invoke: (queue: Queue) => Promise<T>, deployment: Deployment, deadline: number): Promise<T> {
    for (; ; await this.sleep(200)) {
      const known = deployment.unansweredRpcs?.().length;
      const answer = await this.call('other', { what: String(invoke) }, invoke);
      // Gives up if an RPC between servers got no answer. A retry may have run the call twice, so `answer` may describe
      // only the second run.
      const unanswered = deployment.unansweredRpcs?.().slice(known) ?? [];
      const mayBeRepeated = unanswered.some(({ method }) => !HARMLESS_RPCS.includes(method));
      if (answer.kind === 'lost' || mayBeRepeated || this.world.servers.clock >= deadline) throw new UnknownState();
      if (answer.kind === 'ok') return answer.value as T;
      // Also gives up on a refused lease call. It may have leased a task, which the server releases only later.
      if (answer.code === 'outcome-unknown' || this.#isLeasing) throw new UnknownState();
      if (!REFUSALS.includes(answer.code)) throw Object.assign(new Error(answer.code), { code: answer.code });
    }
  }
}
