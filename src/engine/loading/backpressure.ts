/**
 * Backpressure delays decisions that load topics, while topics with due work overfill the memory (Q10). Any call can
 * load such a topic, and eviction normally sheds the surplus (`state/residents.ts`). But eviction cannot shed a topic
 * while a service is working on it. That work may take long if a partition is failing.
 *
 * Waiting calls take turns by prefix, and each turn admits one topic. Otherwise the tenant that has filled the memory
 * would take all freed room. Another tenant's small call waits only for a few turns.
 */
import { QueueError } from '../../core/errors.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { pause, type Runtime } from '../../core/runtime.ts';
import type { CacheMiss } from '../state/cache-miss.ts';
import type { MemoryBudget } from '../state/memory-budget.ts';
import type { State } from '../state/state.ts';

/** The least time between two turns. So at most 100 topics a second enter during backpressure. */
const TURN_MS = 10;
const LONGEST_WAIT_MS = 5_000;

interface Context {
  readonly state: State;
  readonly memory: MemoryBudget;
  readonly commits: { readonly isFailing: boolean; join(): Promise<void> };
  readonly env: Pick<Runtime, 'monotonic' | 'timer'>;
  readonly steps: { turn(name?: string): Promise<void> };
  readonly scheduler: { readonly waiters: { readonly isStopped: boolean } };
}

export class Backpressure {
  readonly #engine: Context;
  readonly #turns = new FairSemaphore(1);

  constructor(engine: Context) {
    this.#engine = engine;
  }

  /**
   * Whether backpressure applies now. It is off while commits fail, because waiting would free no memory. The engine
   * then refuses loads instead.
   */
  get #isOn(): boolean {
    const { memory, commits } = this.#engine;
    return memory.isOverfullOfDueWork && !commits.isFailing;
  }

  /**
   * Whether a decision must call `untilRoomFor` before it loads the rows of a cache miss. Background loads (`maySkip`)
   * never wait, because the timers and leases of other tenants depend on them.
   */
  holdsBack(miss: CacheMiss): boolean {
    return this.#isOn && miss.topicRequests.some(({ maySkip }) => !maySkip);
  }

  /**
   * Delays a call that needs to load topics. The call waits one turn for each topic that is still not resident, or
   * until the backpressure ends. The call must not hold a cache pin, because a pin would prevent evictions.
   * @throws QueueError `busy` if the memory stays overfull; the errors of a commit
   */
  async untilRoomFor(miss: CacheMiss): Promise<void> {
    const { state, memory, env, steps } = this.#engine;
    const deadline = env.monotonic() + LONGEST_WAIT_MS;
    const topics = [...new Set(miss.topicRequests.map(({ topic }) => topic))];
    for (let turns = 0; this.#isOn; turns++) {
      const missing = topics.filter((name) => !state.topics.has(name));
      // Admits one topic for each turn that the call has waited, but none while memory is overfull.
      if (missing.length <= (memory.isOverfull() ? 0 : turns)) return;
      await this.#turns.run(missing[0]!, () => this.#takeTurn(deadline));
      // Resumes the waiting calls one by one. If all resumed at once, they would stall the server, and overfill the
      // memory further.
      await steps.turn(missing[0]);
    }
  }

  async #takeTurn(deadline: number): Promise<void> {
    const { commits, env, scheduler } = this.#engine;
    if (!this.#isOn) return;
    if (scheduler.waiters.isStopped) throw new QueueError('shutting-down');
    if (env.monotonic() > deadline)
      throw new QueueError('busy', 'Topics with due work fill the memory of the server; try again in a moment');
    // Starts a commit, because eviction runs only after commits.
    await commits.join();
    if (this.#isOn) await pause(env, TURN_MS);
  }
}
