/** The commands that the model checker (`state-space.ts`) tries in each state, and the steps that run them. */
import type { CommitFault } from './server.ts';
import { LATER_MS, LEASE_MS, RETRY_MS, standingsOf, TOPICS, uidsOf, validLeases, type World } from './world.ts';

interface Command {
  isPossible(world: World, mostTasks: number): boolean;
  run(world: World): Promise<unknown>;
}

const count = (world: World, ...where: readonly string[]): number => uidsOf(standingsOf(world), where).length;

const LEASED = ['leased', 'lapsing'];

const enqueue = (topic: string, task: object): Command => ({
  isPossible: (world, mostTasks) => count(world, 'ready', 'dead', ...LEASED) < mostTasks,
  run: (world) => world.queue.enqueue(topic, { payload: world.now, ...task }),
});

/** A settlement for each of the first three leased tasks: `ack 1`, `ack 2`, `ack 3`. */
function settle(name: string, kind: 'ack' | 'nack' | 'release', more: object = {}): Record<string, Command> {
  const forLease = (index: number): Command => ({
    isPossible: (world) => validLeases(world).length >= index,
    run: (world) => world.queue.settle({ [kind]: [{ leaseId: validLeases(world)[index - 1]!, ...more }] }),
  });
  return Object.fromEntries([1, 2, 3].map((index) => [`${name} ${index}`, forLease(index)]));
}

/** Creates a command that acts on the first task in one of the given states. */
const meddle = (
  states: readonly string[],
  run: (world: World, topic: string, id: string) => Promise<unknown>,
): Command => ({
  isPossible: (world) => count(world, ...states) > 0,
  async run(world) {
    for (const topic of TOPICS) {
      const { tasks } = await world.queue.tasks(topic);
      const task = tasks.find((task) => states.includes(task.state === 'delayed' ? 'ready' : task.state));
      if (task !== undefined) return run(world, topic, task.id);
    }
  },
});

const COMMANDS: Readonly<Record<string, Command>> = {
  enqueue: enqueue('a', {}),
  named: enqueue('a', { messageId: 'm', priority: 9 }),
  replace: enqueue('a', { messageId: 'm', onDuplicate: 'replace' }),
  delayed: enqueue('b', { delayMs: LATER_MS }),
  lease: {
    isPossible: (world) => count(world, 'ready') > 0,
    async run(world) {
      const tasks = await world.queue.lease({ leaseMs: LEASE_MS });
      world.leases = [...world.leases, ...tasks.map(({ leaseId }) => leaseId)];
    },
  },
  ...settle('ack', 'ack'),
  ...settle('nack', 'nack', { delayMs: 0 }),
  ...settle('release', 'release'),
  ...settle('promote', 'release', { priority: 9, payload: 'new' }),
  ...settle('bury', 'nack', { dead: true }),
  cancel: meddle(['ready', 'leased', 'dead'], (world, topic, id) => world.queue.cancel(topic, id)),
  postpone: meddle(['ready'], (world, topic, id) => world.queue.reschedule(topic, id, { delayMs: LATER_MS })),
  purge: {
    isPossible: (world) => count(world, 'ready', 'leased', 'dead') > 0,
    run: (world) => world.queue.purge('a'),
  },
  forget: {
    isPossible: (world) => count(world, 'ready', 'leased', 'dead') > 0,
    run: (world) => world.queue.purge('a', { forget: true }),
  },
  redrive: {
    isPossible: (world) => count(world, 'dead') > 0,
    run: (world) => world.queue.redrive('a'),
  },
  lapse: {
    isPossible: (world) => count(world, ...LEASED) > 0,
    run: (world) => world.pass(LEASE_MS + 200),
  },
};

export const commandsIn = (world: World, mostTasks: number): readonly string[] =>
  Object.keys(COMMANDS).filter((name) => COMMANDS[name]!.isPossible(world, mostTasks));

export interface Step {
  readonly command: string;
  readonly fault: { readonly index: number; readonly kind: CommitFault } | null;
}

export const nameOf = ({ command, fault }: Step): string =>
  fault === null ? command : `${command} (commit ${fault.index}: ${fault.kind})`;

/** Carries a step out, and starts the server again if it has died. */
export async function take(world: World, { command, fault }: Step): Promise<void> {
  const { store } = world;
  if (fault !== null) store.failCommit(fault.index, fault.kind);
  const done = COMMANDS[command]!.run(world).then(
    () => 'answered',
    (error: { readonly code?: string }) => {
      if (fault?.kind !== 'refused' || error.code !== 'store-unavailable') throw error;
      return 'failed';
    },
  );
  const outcome = await Promise.race([done, store.died.then(() => 'died')]);
  store.failCommit(0);
  // A crash does not stop a running advance of the clock. The advance must finish before the next step begins.
  if (command === 'lapse') await done;
  if (outcome === 'died') await world.start();
  // If the store refused background work, the server retries it within RETRY_MS.
  await world.pass(fault?.kind === 'refused' && outcome === 'answered' ? RETRY_MS : 1);
}
