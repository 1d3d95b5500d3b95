/** The base class of all actors. An actor is a simulated program that calls the queue: producer, worker or operator. */
import type { LeaseRequest, SettingsPatch, SettleRequest, TaskInfo, TaskState } from '../../../src/api/queue.ts';
import type { Answer, CallKind, Calls } from '../history.ts';
import type { Random } from '../random.ts';
import { type Scenario, topicsOf } from '../scenario.ts';
import type { EventLoop } from '../world/event-loop.ts';
import type { ServerQueue, Servers } from '../world/servers.ts';

/** The state that all actors share. `slow/faults/support/actor-load.ts` implements it for real servers. */
export interface ActorWorld {
  readonly loop: Readonly<Pick<EventLoop, 'now' | 'sleep'>>;
  readonly servers: Pick<Servers, 'call' | 'clock'>;
  readonly scenario: Scenario;
  /** True once faults have stopped. Each actor then finishes its current call and exits. */
  quiet: boolean;
  /** The simulation time at which the last delay of a task, or the last block of a topic, ends. */
  lastDueAt: number;
  /** The tasks whose enqueue was acknowledged. */
  readonly enqueued: { readonly topic: string; readonly id: string }[];
  nextToken(): number;
}

/** The world of a simulation, for actors that also look inside the servers. */
export interface World extends ActorWorld {
  readonly loop: EventLoop;
  readonly servers: Servers;
}

const abortedBy = (signal: AbortSignal | undefined): { signal?: AbortSignal } =>
  signal === undefined ? {} : { signal };

export class Client<W extends ActorWorld = ActorWorld> {
  readonly name: string;
  readonly random: Random;
  readonly world: W;
  /** The API key of the actor's calls. */
  readonly key: LeaseRequest['key'];

  constructor(name: string, random: Random, world: W, key?: LeaseRequest['key']) {
    this.key = key;
    this.name = name;
    this.random = random;
    this.world = world;
  }

  sleep(ms: number): Promise<void> {
    return this.world.loop.sleep(ms);
  }

  /** Waits for a random think time between two calls. */
  pause(meanMs: number): Promise<void> {
    return this.sleep(this.random.exponential(meanMs * (this.world.quiet ? 1 : this.world.scenario.timeScale)));
  }

  async call<K extends CallKind>(
    kind: K,
    args: Calls[K]['args'],
    invoke: (queue: ServerQueue, signal: AbortSignal | undefined) => Promise<Calls[K]['value']>,
  ): Promise<Answer<Calls[K]['value']>> {
    const withKey: typeof invoke = (queue, signal) =>
      invoke(((this.key && queue.onBehalfOf?.(this.key)) ?? queue) as ServerQueue, signal);
    for (;;) {
      const { disconnects } = this.world.scenario;
      const disconnectAfterMs =
        !this.world.quiet && this.random.chance(disconnects) ? this.random.exponential(5) : undefined;
      const answer = await this.world.servers.call(this.name, kind, args, withKey, disconnectAfterMs);
      if (answer !== null) return answer;
      await this.sleep(this.random.exponential(20));
    }
  }

  lease(request: Omit<LeaseRequest, 'signal'>) {
    const { scenario } = this.world;
    // If a request names no topics, restricts it to the scenario's topics. Otherwise it would take tasks from the
    // private topics of `FaultComparer`.
    const others = scenario.comparesInFaults && {
      topics: [...new Set(topicsOf(scenario).map(([first]) => `${first}*`))],
    };
    return this.call('lease', request, (queue, signal) =>
      queue.lease({ ...others, ...(this.key && { key: this.key }), ...request, ...abortedBy(signal) }),
    );
  }

  settle(request: SettleRequest) {
    return this.call('settle', request, (queue) => queue.settle(request));
  }

  task(topic: string, id: string) {
    return this.call('task', { topic, id }, (queue) => queue.task(topic, id));
  }

  counts(topic: string) {
    return this.call('counts', { topic }, async (queue) => (await queue.topic(topic)).counts);
  }

  cursors(topic: string) {
    return this.call('cursors', { topic }, (queue) => queue.cursors(topic));
  }

  why(topic: string) {
    return this.call('why', { topic }, async (queue) => (await queue.why(topic)).blockers);
  }

  drained(topic: string, timeoutMs: number) {
    return this.call('drained', { topic, timeoutMs }, (queue, signal) =>
      queue.drained(topic, { timeoutMs, ...abortedBy(signal) }),
    );
  }

  list(topic: string, state: TaskState | null) {
    return this.call('list', { topic, state }, async (queue) => {
      const tasks: TaskInfo[] = [];
      for (let after: string | undefined; ;) {
        const page = await queue.tasks(topic, {
          limit: this.world.quiet ? 200 : 20,
          ...(state === null ? {} : { state }),
          ...(after === undefined ? {} : { after }),
        });
        tasks.push(...page.tasks);
        if (page.after === undefined) return tasks;
        after = page.after;
      }
    });
  }

  configure(topic: string, patch: SettingsPatch) {
    return this.call('configure', { topic, patch }, async (queue) => {
      await queue.configure(topic, patch);
      return null;
    });
  }

  /** Retries until the server accepts the settings. */
  async configureWithRetry(topic: string, patch: SettingsPatch): Promise<void> {
    while ((await this.configure(topic, patch)).kind !== 'ok') await this.sleep(this.random.exponential(50));
  }
}
