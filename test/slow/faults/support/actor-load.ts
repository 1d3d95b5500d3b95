/**
 * Runs the simulator's actors against real servers, over HTTP and in real time, and gives their history to the
 * simulator's checker. So the real run uses delays, limits, order, purges and redrives, and has the same rules.
 */
import { setTimeout as wait } from 'node:timers/promises';
import type { LeaseRequest } from '../../../../src/api/queue.ts';
import { ConnectionError } from '../../../../src/client/errors.ts';
import { HttpQueue } from '../../../../src/client/http-queue.ts';
import { QueueError } from '../../../../src/core/errors.ts';
import { QUIET_MS } from '../../../../src/core/throttled-warnings.ts';
import type { ActorWorld } from '../../../simulation/actors/client.ts';
import { Inspector } from '../../../simulation/actors/inspector.ts';
import { Operator } from '../../../simulation/actors/operator.ts';
import { Producer } from '../../../simulation/actors/producer.ts';
import { Squatter, Worker } from '../../../simulation/actors/worker.ts';
import type { AnyCall, Call, History, Moment, UnansweredRpc } from '../../../simulation/history.ts';
import { Random } from '../../../simulation/random.ts';
import { drawScenario, type Scenario, settingsOf, withOrder } from '../../../simulation/scenario.ts';
import type { ServerQueue } from '../../../simulation/world/servers.ts';
import type { ServerProcess } from '../../../support/server-process.ts';
import { DRAIN_MS } from './scenario.ts';

const PREFIXES = ['a/', 'b/', 'c/', 'd/'];
const TOPICS_PER_PREFIX = 4;
/** All servers run on this machine. Their clocks differ only by the latency of their readings of the database's clock. */
const CLOCK_ERROR_MS = 100;

/** Keeps the actors' lease calls away from the topics of other loads. */
class ActorQueue extends HttpQueue {
  override lease(request: LeaseRequest) {
    return super.lease({ topics: PREFIXES.map((prefix) => `${prefix}*`), ...request });
  }
}

export class ActorLoad {
  readonly #servers: readonly ServerProcess[];
  readonly #queues: readonly HttpQueue[];
  readonly #random: Random;
  readonly #world: ActorWorld;
  readonly #inspector: Inspector;
  readonly #calls: AnyCall[] = [];
  /** Each process that has received a call, including those that have ended. */
  readonly #called = new Set<ServerProcess>();
  readonly #setup: number[] = [];
  #running: Promise<unknown> = Promise.resolve();

  /** @param servers a server that restarts must keep its place in this list, and its address */
  constructor(servers: readonly ServerProcess[], seed: number) {
    this.#servers = servers;
    this.#queues = servers.map(({ url }) => new ActorQueue(url));
    this.#random = new Random(seed);
    let tokens = 0;
    this.#world = {
      loop: {
        get now() {
          return performance.now();
        },
        sleep: (ms) => wait(Math.max(0, ms)),
      },
      servers: {
        call: this.#call,
        get clock() {
          return Date.now();
        },
      },
      scenario: drawLoad(this.#random.fork()),
      ...{ quiet: false, lastDueAt: 0, enqueued: [], nextToken: () => ++tokens },
    };
    this.#inspector = new Inspector('inspector', this.#random.fork(), this.#world);
  }

  async start(): Promise<void> {
    await this.#inspector.configureTopics();
    this.#setup.push(...this.#calls.map(({ n }) => n));
    const many = (count: number, role: string, run: (name: string) => Promise<void>) =>
      Array.from({ length: count }, (_, index) => run(`${role} ${index}`));
    const { producers, workers, operators, tasks } = this.#world.scenario;
    this.#running = Promise.all([
      ...many(producers, 'producer', (name) => new Producer(name, this.#random.fork(), this.#world).run(tasks)),
      ...many(workers, 'worker', (name) => new Worker(name, this.#random.fork(), this.#world).run()),
      ...many(operators, 'operator', (name) => new Operator(name, this.#random.fork(), this.#world).run()),
      new Squatter('squatter', this.#random.fork(), this.#world).run(),
    ]);
  }

  /** Stops the actors, works off all tasks, and reads the final state. Call it after the faults have ended. */
  async finish(): Promise<History> {
    this.#world.quiet = true;
    await this.#running;
    await this.#inspector.prepareDrain();
    const quietFrom = performance.now();
    await this.#drain(quietFrom + DRAIN_MS);
    await this.#inspector.readFinalState();
    for (const queue of this.#queues) queue.close();
    return {
      ...{ calls: this.#calls, setup: this.#setup, quietFrom, epoch: Date.now() - performance.now() },
      ...{ calm: false, servers: this.#servers.length, schedule: null },
      ...{ clockErrorMs: CLOCK_ERROR_MS, momentErrorMs: CLOCK_ERROR_MS },
      ...{ settings: settingsOf(this.#world.scenario), delayedLateMs: Number.POSITIVE_INFINITY },
      unansweredRpcs: [...this.#called].flatMap((server) => unansweredRpcsOf(server, this.#calls)),
    };
  }

  /** Acks tasks until all topics are drained. The checker reports the tasks that are left at the deadline. */
  async #drain(deadline: number): Promise<void> {
    const inspector = this.#inspector;
    const drainOne = async (topic: string): Promise<void> => {
      while (performance.now() < deadline) {
        const leased = await inspector.lease({ topics: [topic], max: 100, maxPerTopic: 100, waitMs: 1_000 });
        if (leased.kind === 'ok' && leased.value.length > 0) {
          await inspector.settle({ ack: leased.value.map(({ leaseId }) => ({ leaseId })) });
          // Does not ask `drained` yet. An ordered topic gives one task a lease, so each call in this loop is costly.
          continue;
        }
        const drained = await inspector.drained(topic, 0);
        if (drained.kind === 'ok' && drained.value) return;
      }
    };
    await Promise.all(this.#world.scenario.topics.map(({ name }) => drainOne(name)));
  }

  /** Calls a random server, and records the call. Returns null if that server has ended. */
  readonly #call: ActorWorld['servers']['call'] = async (actor, kind, args, invoke) => {
    const at = this.#random.int(0, this.#servers.length - 1);
    const { pid, exitCode, signalCode } = this.#servers[at]!.child;
    if (exitCode !== null || signalCode !== null) return null;
    this.#called.add(this.#servers[at]!);
    const call: Call<typeof kind> = {
      ...{ n: this.#calls.length, kind, actor, server: pid!, args },
      ...{ began: now(), ended: null, answer: null },
    };
    this.#calls.push(call as AnyCall);
    try {
      // These actors use only the calls that the HTTP API has.
      call.answer = { kind: 'ok', value: await invoke(this.#queues[at] as unknown as ServerQueue, undefined) };
    } catch (error) {
      if (error instanceof ConnectionError) call.answer = { kind: 'lost' };
      else if (error instanceof QueueError) call.answer = { kind: 'refused', code: error.code };
      else throw error;
    }
    call.ended = now();
    return call.answer;
  };
}

/**
 * Finds the calls that a server may have forwarded twice, according to its log. The server throttles its warnings, so
 * each line stands for the next QUIET_MS.
 */
function unansweredRpcsOf({ child, out }: ServerProcess, calls: readonly AnyCall[]): readonly UnansweredRpc[] {
  return [...out().matchAll(/^.*"a forwarded (\w+) got no answer.*}$/gm)].flatMap(([line, method]) => {
    const loggedAt = new Date((JSON.parse(line) as { time: string }).time).getTime();
    return calls
      .filter(({ server, kind }) => server === child.pid && kind === method)
      .filter(({ began, ended }) => began.clock <= loggedAt + QUIET_MS && ended!.clock >= loggedAt)
      .map(({ server, kind, began }) => ({ server, method: kind, at: began.at }));
  });
}

const now = (): Moment => ({ at: performance.now(), clock: Date.now() });

/** Draws a load that goes on until it is stopped. Each topic has the settings of another of the simulator's scenarios. */
function drawLoad(random: Random): Scenario {
  const draw = () => withOrder(drawScenario(random.fork(), { store: 'cassandra', profile: 'all' }), random.fork());
  const topics = PREFIXES.flatMap((prefix) =>
    Array.from({ length: TOPICS_PER_PREFIX }, (_, index) => ({ ...draw().topics[0]!, name: prefix + index })),
  );
  return {
    ...draw(),
    ...{ topics, producers: 4, workers: 8, operators: 2, tasks: Number.POSITIVE_INFINITY, limits: true },
    ...{ timeScale: 25, batchFactor: 1, saturated: false, disconnects: 0, schedule: null, comparesInFaults: false },
  };
}
