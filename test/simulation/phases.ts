/** Runs the phases of a simulation: setup, load with faults, a drain without faults, and the final checks. */
import { DEAD_TIER, WAIT_MS } from '../../src/core/bounds.ts';
import type { CheckpointRow } from '../../src/storage/tables.ts';
import { Administrator } from './actors/administrator.ts';
import { Backlog } from './actors/backlog.ts';
import { Client, type World } from './actors/client.ts';
import { Comparer } from './actors/comparer.ts';
import { FaultComparer } from './actors/fault-comparer.ts';
import { Hoarder } from './actors/hoarder.ts';
import { IdleWorker } from './actors/idle-worker.ts';
import { Inspector } from './actors/inspector.ts';
import { Operator } from './actors/operator.ts';
import { Producer } from './actors/producer.ts';
import { ScheduleKeeper } from './actors/schedule-keeper.ts';
import { Tenant } from './actors/tenant.ts';
import { Squatter, Worker } from './actors/worker.ts';
import type { Random } from './random.ts';
import { type Deployment, LEASE_GRACE_MS } from './world/deployment.ts';
import { type Faults, NO_FAULTS } from './world/faults.ts';

/**
 * The final drain ends when its workers have got no task for this long. The value exceeds the longest time that a task
 * can stay unavailable: a delay, a lease, a back-off or `LEASE_GRACE_MS`.
 */
const DRAIN_IDLE_MS = 15_000;
/** Replaces `DRAIN_IDLE_MS` once the tables show that all tasks are settled. */
const DRAIN_SETTLED_MS = 1_000;
/** The time limit for each lease call of the drain. A slower call points to a livelock, even if it ends eventually. */
const DRAIN_LEASE_MS = 10_000;
/** Once all servers are ready, a schedule catches up within this time. It allows for a 6 s time-out and two back-offs. */
const CAUGHT_UP_MS = 15_000;
/** Replaces `CAUGHT_UP_MS` if a connection may have been dropped silently. A forwarded enqueue then times out after 30 s. */
const CAUGHT_UP_AFTER_CUT_MS = 35_000;
/** The maximum latency of a message when no faults occur. */
const MAX_LATENCY_MS = 50;
/** The mean extra run time if a `Squatter` holds a task. The leases of other workers can expire in that time. */
const SQUATTED_MS = 3_000;
/** A pause that is long enough for a failover. */
const LONG_PAUSE_MS = 12_000;
/** When no fault occurs, a waiting worker gets a new task within this time. */
const WOKEN_MS = 1_500;
/** The deadline for each call after faults have stopped, including long polls. */
const CALL_TIMEOUT_MS = 60_000;
/**
 * Each producer, worker and operator draws its API key from this list; `undefined` means no key. `limit` is so high
 * that no key reaches its lease quota, because the checkers expect no such refusal.
 */
const API_KEYS = [undefined, undefined, ...['c', 'd'].map((id) => ({ id: id.repeat(12), share: 0.5, limit: 100_000 }))];

export class Phases {
  readonly #world: World;
  readonly #random: Random;
  readonly #faults: Faults;
  readonly #deployment: Deployment;
  readonly violations: string[] = [];
  /** The sequence numbers of the calls that configured the topics initially. */
  setup: readonly number[] = [];
  quietFrom = Number.POSITIVE_INFINITY;
  /** The largest difference between server clocks up to the final reads. Drift after those reads does not count. */
  clockErrorMs = 0;

  constructor(world: World, random: Random, faults: Faults, deployment: Deployment) {
    this.#world = world;
    this.#random = random;
    this.#faults = faults;
    this.#deployment = deployment;
  }

  async run(): Promise<void> {
    const { servers, loop, scenario } = this.#world;
    const inspector = new Inspector('inspector', this.#random.fork(), this.#world);
    const administrator = new Administrator('administrator', this.#random.fork(), this.#world);
    await servers.start(scenario.servers);
    // Waits until the lease grace is over. A new owner lets no lease expire for `LEASE_GRACE_MS`, but the checks of a
    // calm run expect leases to expire on time.
    if (scenario.store === 'cassandra' && scenario.profile === 'calm') await loop.sleep(LEASE_GRACE_MS);
    await inspector.configureTopics();
    const keeper = scenario.schedule === null ? null : new ScheduleKeeper(scenario.schedule, this.#world);
    await keeper?.create();
    this.setup = servers.calls.map(({ n }) => n);
    // Configures the prefixes after `this.setup` is recorded, so that these calls do not count as setup. The rules on
    // prompt delivery skip each topic that is configured after the setup (`steadyTopics`). They must skip the topics of
    // these prefixes, because the prefixes' limits hold ready tasks back.
    for (const { name, patch } of scenario.prefixes) await inspector.configureWithRetry(name, patch);

    this.#faults.rates = scenario.rates;
    const faultComparer = new FaultComparer('fault comparer', this.#random.fork(), this.#world);
    const idleWorkers = servers.running.map(() => new IdleWorker('idle worker', this.#random.fork(), this.#world));
    const actors = this.#actors([
      keeper?.run(),
      administrator.run(),
      scenario.comparesInFaults && faultComparer.run(this.#deployment),
    ]);
    const stopFaults = this.#injectProcessFaults();
    await actors.produced;
    // Waits longer if a `Squatter` holds a task, so that the leases of later tasks expire meanwhile.
    await loop.sleep(scenario.afterLoadMs + (scenario.squatter ? this.#random.exponential(SQUATTED_MS) : 0));
    await stopFaults();
    const { delayMs } = scenario.rates;
    this.#faults.rates = { ...NO_FAULTS, delayMs };
    this.#world.quiet = true;
    const stopCalling = this.#keepCalling();
    // Allow for actors that are still in their think time.
    if (!(await loop.within(CALL_TIMEOUT_MS + 4_000 * scenario.timeScale, actors.finished))) {
      for (const { n, kind, ended } of servers.calls) {
        if (ended === null) this.violations.push(`liveness: ${kind} #${n} was never answered`);
      }
      if (this.violations.length === 0) this.violations.push('liveness: an actor did not finish');
      return;
    }
    while (this.#faults.late > 0) await loop.sleep(100);
    // Waits until all store calls with an injected fault have ended. Otherwise a later check could still hit such a
    // fault: it could share a read that is about to fail, or call a server that is about to crash.
    await loop.sleep(this.#faults.inFlightUntil - loop.now);
    await servers.untilHealthy();
    stopCalling();
    // Waits until the servers are idle. Otherwise a call whose client has disconnected could still pause a topic after
    // `prepareDrain` has resumed it.
    for (let idleSince = loop.now; loop.now - idleSince < MAX_LATENCY_MS;) {
      await loop.sleep(MAX_LATENCY_MS / 5);
      if (!servers.idle) idleSince = loop.now;
    }
    // Waits again. The last fault may have delayed a server's heartbeats, and a peer may have fenced it only now.
    await servers.untilHealthy();
    this.violations.push(...(await Promise.all(idleWorkers.map((worker) => worker.checkWakeUp()))).flat());
    await inspector.prepareDrain();
    if (keeper !== null) await this.#checkSchedules(keeper);
    this.violations.push(...((await this.#deployment.checkRecovery?.(servers, this.#random)) ?? []));
    this.quietFrom = loop.now;
    await this.#drain();
    if (this.#random.chance(0.3)) {
      // Crash a server to expose state that was correct only in memory. Do it before the final reads, which could
      // repair that state.
      await servers.crash(this.#random);
      await this.#drain();
    }
    await inspector.readFinalState();
    this.clockErrorMs = this.#deployment.clockErrorMs;
    if (scenario.comparesInFaults) await faultComparer.cleanUp();
    await this.#checkWakeUps();
    await Promise.all([administrator.checkPrefix(), administrator.checkKey()]);
    const tenant = new Tenant('tenant', this.#random.fork(), this.#world);
    if (tenant.random.chance(0.3)) await tenant.run(this.#deployment);
    const comparer = new Comparer('comparer', tenant.random.fork(), this.#world);
    // The reference queue needs clocks that do not jump.
    if (scenario.jumpEveryMs === 0 && comparer.random.chance(0.3)) await comparer.run();
    const backlog = new Backlog('backlog', tenant.random.fork(), this.#world);
    // Skips `Backlog` if the run has shortened `timerPeriodMs`. `Backlog` lets weeks pass, and servers then read one
    // partition of the timer index per period. That would take too many simulation steps.
    if (scenario.knobs.timerPeriodMs === undefined && backlog.random.chance(0.25)) await backlog.run(this.#deployment);
    this.violations.push(...tenant.violations, ...comparer.violations, ...faultComparer.violations);
    this.violations.push(...administrator.violations, ...(await this.#deployment.check()));
    this.violations.push(...(await this.#deployment.checkEnd(servers, this.#random)));
  }

  /** Reads each topic through each running server twice a second. Returns a function that stops the reads. */
  #keepCalling(): () => void {
    const { servers, loop, scenario } = this.#world;
    const call = (): void => {
      for (const { process, queue } of servers.running) {
        for (const { name } of scenario.topics) process.receive(() => void queue.topic(name).catch(() => {}));
      }
      cancel = loop.after(500, call);
    };
    let cancel = loop.after(0, call);
    return () => cancel();
  }

  /** Starts the actors. @param others the promises of actors that already run; `finished` waits for them too */
  #actors(others: readonly unknown[]): { readonly produced: Promise<unknown>; readonly finished: Promise<unknown> } {
    const { scenario } = this.#world;
    const many = <T>(count: number, make: (index: number) => T): T[] =>
      Array.from({ length: count }, (_, index) => make(index));
    const produced = Promise.all(
      many(scenario.producers, (index) =>
        new Producer(`producer ${index}`, this.#random.fork(), this.#world, this.#random.pick(API_KEYS)).run(
          Math.ceil(scenario.tasks / scenario.producers),
        ),
      ),
    );
    const workers = many(scenario.workers, (index) =>
      new Worker(`worker ${index}`, this.#random.fork(), this.#world, this.#random.pick(API_KEYS)).run(),
    );
    const operators = many(scenario.operators, (index) =>
      new Operator(`operator ${index}`, this.#random.fork(), this.#world, this.#random.pick(API_KEYS)).run(),
    );
    const squatter = scenario.squatter && new Squatter('squatter', this.#random.fork(), this.#world).run();
    const hoarder = scenario.hoarder && new Hoarder('hoarder', this.#random.fork(), this.#world).run();
    return {
      produced,
      finished: Promise.all([produced, ...workers, ...operators, squatter, hoarder, ...others]),
    };
  }

  /** Injects the faults that are not tied to a store call. Returns a function that ends them. */
  #injectProcessFaults(): () => Promise<unknown> {
    const { servers, loop, scenario } = this.#world;
    const random = this.#random.fork();
    const injected: unknown[] = [];
    let stopped = false;
    const every = (meanMs: number, inject: () => unknown): void => {
      if (meanMs === 0) return;
      // Postpones the next fault until `freezeAll` ends. Faults throughout a long freeze would kill almost all servers.
      loop.after(servers.frozenMs + random.exponential(meanMs), () => {
        if (stopped) return;
        injected.push(inject());
        every(meanMs, inject);
      });
    };
    every(scenario.pauseEveryMs, () => this.#pauseServer(random));
    every(scenario.jumpEveryMs, () => {
      this.#faults.count('jump');
      servers.pick(random)?.process.jump(random.pick([-5000, -1900, -500, 500, 1900, 5000]));
    });
    if (scenario.keyspaceFaults.length > 0) {
      every(scenario.keyspaceFaultEveryMs, () => this.#deployment.injectFault?.(servers, random));
    }
    return () => {
      stopped = true;
      return Promise.all(injected);
    };
  }

  async #pauseServer(random: Random): Promise<void> {
    const { servers, loop, scenario } = this.#world;
    const process = servers.pick(random)?.process;
    if (process === undefined || process.paused) return;
    this.#faults.count('pause');
    // A server that locks its store cannot be replaced while it is paused.
    const isShared = scenario.store === 'cassandra';
    // A zombie is a paused server that is presumed dead and replaced. It then resumes, and keeps working for a while.
    const isZombie = isShared && scenario.profile !== 'pauses' && random.chance(0.5);
    process.pause();
    if (isZombie) {
      await loop.sleep(random.exponential(300));
      process.cut();
      servers.replace(process);
    }
    await loop.sleep(random.exponential(scenario.pauseMs) + (isShared && random.chance(0.4) ? LONG_PAUSE_MS : 0));
    process.resume();
    if (!isZombie) return;
    await loop.sleep(random.exponential(3_000));
    process.exit('kill');
  }

  /**
   * Checks that no wake-up is lost: up to four workers wait, one task is enqueued for each, and each must get a task.
   * Some runs also replace a server at which no worker waits, so that shards move during the wait.
   */
  async #checkWakeUps(): Promise<void> {
    const { servers, loop, scenario } = this.#world;
    const random = this.#random;
    const topic = random.pick(scenario.topics).name;
    const limits = {
      maxInFlight: null,
      minIntervalMs: random.pick([null, 10]),
      cooldownMs: null,
      rate: null,
      blockedUntil: null,
      ordered: false,
    };
    await servers.direct((queue) => queue.configure(topic, limits));
    const replaced = servers.running.length > 1 && random.chance(0.3) ? servers.pick(random) : null;
    const staying = servers.running.filter((server) => server !== replaced);
    const workers = Array.from({ length: random.int(1, 4) }, async () => {
      const request = {
        max: random.pick([1, 10]),
        maxPerTopic: 1,
        waitMs: replaced === null ? 3 * WOKEN_MS : WAIT_MS,
        ...(random.chance(0.5) && { topics: [topic] }),
      };
      return servers.direct((queue) => queue.lease(request), random.pick(staying));
    });
    await loop.sleep(random.exponential(50));
    if (replaced !== null) {
      if (random.chance(0.5)) replaced.process.exit('kill');
      else await servers.stop(replaced, { isReplaced: true });
      await servers.untilHealthy();
    }
    await servers.direct((queue) =>
      queue.enqueue(
        topic,
        workers.map(() => ({ payload: 'wake up' })),
      ),
    );
    const leased = Promise.all(workers);
    if (!(await loop.within(WOKEN_MS, leased)) || (await leased).some((tasks) => tasks.length === 0))
      this.violations.push(`liveness: a worker sleeps beside a ready task of ${topic}`);
    // Acks only after the check, because an ack could wake a worker and so hide a lost wake-up.
    const ack = (await leased).flat().map(({ leaseId }) => ({ leaseId }));
    await servers.direct((queue) => queue.settle({ ack }));
  }

  /** Checks that the schedule makes up for its missed firings in time, and then deletes all schedules. */
  async #checkSchedules(keeper: ScheduleKeeper): Promise<void> {
    const { loop, scenario, servers } = this.#world;
    const ms = scenario.keyspaceFaults.includes('link') ? CAUGHT_UP_AFTER_CUT_MS : CAUGHT_UP_MS;
    // Reads the time from the deployment. On SQLite that is the server's own clock, which fires the schedule, and which
    // can be far from the true time after a jump.
    const due = this.#deployment.clockOf(servers.running[0]!.process);
    if (!(await loop.within(this.#withClockError(ms), keeper.untilCaughtUp(due))))
      this.violations.push('liveness: the schedule has not caught up');
    if (!(await loop.within(CALL_TIMEOUT_MS, keeper.delete())))
      this.violations.push('liveness: the schedule could not be deleted');
    this.violations.push(...keeper.violations);
  }

  /**
   * Returns the time-out `ms` plus an allowance for clock faults, because timers fire late after a clock has jumped
   * back. On SQLite, it doubles `ms`: after such a jump, the server's clock runs at half speed.
   */
  #withClockError(ms: number): number {
    const { clockErrorMs } = this.#deployment;
    return ms + (this.#world.scenario.store === 'sqlite' && clockErrorMs > 0 ? ms : clockErrorMs);
  }

  /** Leases and acks tasks until no more appear. */
  async #drain(): Promise<void> {
    const { loop } = this.#world;
    const idleMs = this.#withClockError(DRAIN_IDLE_MS);
    let lastAt = loop.now;
    const workers = ['last worker 1', 'last worker 2'].map(async (name) => {
      const client = new Client(name, this.#random.fork(), this.#world);
      while (loop.now - lastAt < idleMs) {
        const askedAt = loop.now;
        const answer = await client.lease({ max: 100, maxPerTopic: 100, waitMs: DRAIN_SETTLED_MS, worker: name });
        if (loop.now - askedAt > DRAIN_LEASE_MS)
          this.violations.push(`liveness: a lease call took from ${askedAt.toFixed(0)} to ${loop.now.toFixed(0)} ms`);
        // A failed call does not show that the queue is empty, so it restarts the wait.
        if (answer.kind !== 'ok' || answer.value.length > 0) lastAt = loop.now;
        else if (loop.now - lastAt >= DRAIN_SETTLED_MS && this.#isSettled()) break;
        if (answer.kind !== 'ok') await client.sleep(200);
        if (answer.kind !== 'ok' || answer.value.length === 0) continue;
        await client.settle({ ack: answer.value.map(({ leaseId }) => ({ leaseId, result: { by: name } })) });
      }
    });
    if (!(await loop.within(CALL_TIMEOUT_MS * 10, Promise.all(workers)))) {
      this.violations.push('liveness: the queue could not be drained');
    }
  }

  /** True if the tables have no unsettled task. */
  #isSettled(): boolean {
    const logs = this.#deployment.tables.page('checkpoint', null, Number.POSITIVE_INFINITY) as readonly CheckpointRow[];
    return logs.every(({ tier, ready, delayed, leased }) => tier === DEAD_TIER || ready + delayed + leased === 0);
  }
}
