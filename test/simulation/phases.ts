/** Runs the phases of a simulation: setup, load with faults, a drain without faults, and the final checks. */
import { Client, type World } from './actors/client.ts';
import { Operator } from './actors/operator.ts';
import { Producer } from './actors/producer.ts';
import { ScheduleKeeper } from './actors/schedule-keeper.ts';
import { Squatter, Worker } from './actors/worker.ts';
import type { Random } from './random.ts';
import type { Deployment } from './world/deployment.ts';
import { type Faults, NO_FAULTS } from './world/faults.ts';

/** The drain ends after this long without a task. It exceeds each delay, lease and back-off. */
const DRAIN_IDLE_MS = 9_000;
/** The drain ends after this long without a task if the tables show no unsettled task. */
const DRAIN_SETTLED_MS = 1_000;
/** The maximum latency of a message when no faults occur. */
const MAX_LATENCY_MS = 50;
/** Longer than any lease without an extension. */
const SQUATTED_MS = 3_000;
/** A pause that is long enough for a failover. */
const LONG_PAUSE_MS = 12_000;
/** The deadline for a graceful stop. */
const STOP_MS = 10_000;
/** The deadline for each call after faults have stopped, including long polls. */
const CALL_TIMEOUT_MS = 60_000;

export class Phases {
  readonly #world: World;
  readonly #random: Random;
  readonly #faults: Faults;
  readonly #deployment: Deployment;
  readonly violations: string[] = [];
  /** The sequence numbers of the calls that configured the topics initially. */
  setup: readonly number[] = [];
  quietFrom = Number.POSITIVE_INFINITY;

  constructor(world: World, random: Random, faults: Faults, deployment: Deployment) {
    this.#world = world;
    this.#random = random;
    this.#faults = faults;
    this.#deployment = deployment;
  }

  async run(): Promise<void> {
    const { cluster, loop, scenario } = this.#world;
    const inspector = this.#client('inspector');
    cluster.startAll();
    for (const { name, patch } of scenario.topics) await inspector.configureWithRetry(name, patch);
    const keeper = scenario.schedule === null ? null : new ScheduleKeeper(scenario.schedule, this.#world);
    await keeper?.create();
    this.setup = cluster.calls.map(({ n }) => n);

    this.#faults.rates = scenario.rates;
    const actors = this.#actors(keeper);
    const stopFaults = this.#injectProcessFaults();
    await actors.produced;
    // With a squatter, wait longer, so that other leases expire behind its task.
    await loop.sleep(this.#random.exponential(scenario.squatter ? SQUATTED_MS : 500));
    await stopFaults();
    const { delayMs } = scenario.rates;
    this.#faults.rates = { ...NO_FAULTS, delayMs };
    this.#world.quiet = true;
    // Allow for actors that are still in their think time.
    if (!(await this.#within(CALL_TIMEOUT_MS + 4_000 * scenario.timeScale, actors.finished))) {
      for (const { n, kind, ended } of cluster.calls) {
        if (ended === null) this.violations.push(`liveness: ${kind} #${n} was never answered`);
      }
      if (this.violations.length === 0) this.violations.push('liveness: an actor did not finish');
      return;
    }
    while (this.#faults.late > 0) await loop.sleep(100);
    // Wait for the answers to slow commits.
    await loop.sleep(this.#faults.inFlightUntil - loop.now);
    // Wait until the servers are idle. An abandoned call could otherwise pause a topic after the resume below.
    for (let idleSince = loop.now; loop.now - idleSince < MAX_LATENCY_MS; ) {
      await loop.sleep(MAX_LATENCY_MS / 5);
      if (!cluster.idle) idleSince = loop.now;
    }
    for (const { name, patch } of scenario.topics) {
      // With `stopAtDead`, a dead letter would block the topic for ever.
      await inspector.configureWithRetry(name, { paused: false, ...(patch.stopAtDead ? { stopAtDead: false } : {}) });
    }
    await loop.sleep(this.#world.lastDueAt - loop.now);
    if (keeper !== null && !(await this.#within(CALL_TIMEOUT_MS, keeper.delete()))) {
      this.violations.push('liveness: the schedule missed a firing, or could not be deleted');
    }
    this.quietFrom = loop.now;
    await this.#drain();
    if (this.#random.chance(0.3)) {
      // Crash the server to expose state that was correct only in memory. Do it before the reads, which could repair
      // some.
      cluster.pick(this.#random)?.process.crash();
      await this.#drain(scenario.exclusive ? DRAIN_IDLE_MS : this.#deployment.takeOverMs);
    }
    await this.#readFinalState(inspector);
    this.violations.push(...(await this.#deployment.check()), ...(await this.#deployment.checkCleanup()));
    if (!(await this.#within(STOP_MS, cluster.stopAll()))) this.violations.push('liveness: a server did not stop');
  }

  #client(name: string): Client {
    return new Client(name, this.#random.fork(), this.#world);
  }

  #actors(keeper: ScheduleKeeper | null): { readonly produced: Promise<unknown>; readonly finished: Promise<unknown> } {
    const { scenario } = this.#world;
    const many = <T>(count: number, make: (index: number) => T): T[] =>
      Array.from({ length: count }, (_, index) => make(index));
    const produced = Promise.all(
      many(scenario.producers, (index) =>
        new Producer(`producer ${index}`, this.#random.fork(), this.#world).run(
          Math.ceil(scenario.tasks / scenario.producers),
        ),
      ),
    );
    const workers = many(scenario.workers, (index) =>
      new Worker(`worker ${index}`, this.#random.fork(), this.#world).run(),
    );
    const operators = many(scenario.operators, (index) =>
      new Operator(`operator ${index}`, this.#random.fork(), this.#world).run(),
    );
    const squatters = scenario.squatter ? [new Squatter('squatter', this.#random.fork(), this.#world).run()] : [];
    return { produced, finished: Promise.all([produced, ...workers, ...operators, ...squatters, keeper?.run()]) };
  }

  /** Randomly pauses servers and makes their clocks jump. Returns a function that stops these faults. */
  #injectProcessFaults(): () => Promise<void> {
    const { cluster, loop, scenario } = this.#world;
    const random = this.#random.fork();
    let stopped = false;
    const every = (meanMs: number, act: () => void): void => {
      if (meanMs === 0) return;
      loop.after(random.exponential(meanMs), () => {
        if (stopped) return;
        act();
        every(meanMs, act);
      });
    };
    let paused = 0;
    every(scenario.pauseEveryMs, () => {
      const running = cluster.pick(random);
      if (running === null || running.process.paused) return;
      this.#faults.counts.pause++;
      const { process } = running;
      process.pause();
      paused++;
      // A server that holds an exclusive store cannot be replaced, so it always resumes.
      if (scenario.exclusive || random.chance(0.5)) {
        const long = !scenario.exclusive && random.chance(0.4);
        loop.after(long ? LONG_PAUSE_MS + random.exponential(1_500) : random.exponential(scenario.pauseMs), () => {
          process.resume();
          paused--;
        });
        return;
      }
      // Make a zombie: the server is presumed dead and replaced, then resumes its work for a while, and crashes.
      const sleepMs = random.chance(0.5) ? LONG_PAUSE_MS + random.exponential(1_500) : 300 + random.exponential(1_500);
      loop.after(random.exponential(300), () => cluster.replace(process));
      loop.after(sleepMs, () => {
        process.resume();
        loop.after(random.exponential(1_000), () => {
          process.crash();
          paused--;
        });
      });
    });
    every(scenario.jumpEveryMs, () => {
      const running = cluster.pick(random);
      if (running === null) return;
      this.#faults.counts.jump++;
      if (scenario.exclusive) running.process.jump(random.pick([-5000, -1900, -500, 500, 1900, 5000]));
      else running.process.jumpTo(random.pick([-150, -50, 0, 50, 150]));
    });
    return async () => {
      stopped = true;
      while (paused > 0) await loop.sleep(100);
    };
  }

  /** Leases and acks tasks until no more appear. */
  async #drain(idleMs = DRAIN_IDLE_MS): Promise<void> {
    const { loop } = this.#world;
    let lastAt = loop.now;
    const workers = ['last worker 1', 'last worker 2'].map(async (name) => {
      const client = this.#client(name);
      while (loop.now - lastAt < idleMs) {
        const answer = await client.lease({ max: 100, maxPerTopic: 100, waitMs: DRAIN_SETTLED_MS, worker: name });
        // A failed call does not show that the queue is empty, so it restarts the wait.
        if (answer.kind !== 'ok' || answer.value.length > 0) lastAt = loop.now;
        else if (loop.now - lastAt >= DRAIN_SETTLED_MS && this.#isSettled()) break;
        if (answer.kind !== 'ok') await client.sleep(200);
        if (answer.kind !== 'ok' || answer.value.length === 0) continue;
        await client.settle({ ack: answer.value.map(({ leaseId }) => ({ leaseId, result: { by: name } })) });
      }
    });
    if (!(await this.#within(CALL_TIMEOUT_MS * 10, Promise.all(workers)))) {
      this.violations.push('liveness: the queue could not be drained');
    }
  }

  /** True if the tables have no unsettled task, and no failover is in progress. */
  #isSettled(): boolean {
    const { cluster, loop } = this.#world;
    return loop.now - cluster.lastReplacedAt >= this.#deployment.takeOverMs && this.#deployment.isSettled();
  }

  /** Reads the final state of all topics and tasks. The calls enter the history, where the checker verifies them. */
  async #readFinalState(inspector: Client): Promise<void> {
    const { scenario, enqueued: known } = this.#world;
    for (const { name } of scenario.topics) {
      await inspector.counts(name);
      await inspector.drained(name, 0);
      await inspector.cursors(name);
      const listed = await inspector.list(name, null);
      const seen = new Set(listed.kind === 'ok' ? listed.value.map(({ id }) => id) : []);
      for (const id of new Set(known.filter(({ topic }) => topic === name).map((task) => task.id))) {
        if (!seen.has(id)) await inspector.task(name, id);
      }
    }
    if (scenario.schedule !== null) await inspector.list(scenario.schedule.topic, null);
  }

  async #within(ms: number, promise: Promise<unknown>): Promise<boolean> {
    let over = false;
    await Promise.race([
      promise.then(() => {
        over = true;
      }),
      this.#world.loop.sleep(ms),
    ]);
    return over;
  }
}
