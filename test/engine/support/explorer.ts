/**
 * Tries what can happen to a queue with few tasks, from each state that it finds: each command, and for each commit of the
 * command that the store refuses it, or that the server dies before or after it. A state is what the tables and the callers
 * know. Ids of tasks, times that are over, and what is settled make no difference to it, so the same states come again.
 *
 * A state is reached by playing its commands anew, since the memory of a server cannot be copied.
 */
import { DEAD_TIER } from '../../../src/core/bounds.ts';
import type { LeasedTask } from '../../../src/queue/api.ts';
import type { DelayedRow, LogRow, MessageRow, TaskRow, TopicRow } from '../../../src/storage/tables.ts';
import { auditStore } from './audit.ts';
import { Server, type Trouble } from './server.ts';

const LEASE_MS = 60_000;
const LATER_MS = 5_000;
/** After so long, the server has tried again what the store has refused. */
const RETRY_MS = 600;
/** Leases that somebody remembers. */
const LEASES = 2;
const TOPICS = ['a', 'b'];
const ALL = Number.POSITIVE_INFINITY;

/** What callers know of the queue. */
export class World extends Server {
  readonly mostTasks: number;
  enqueued = 0;
  leases: LeasedTask[] = [];

  constructor(mostTasks = 3) {
    super();
    this.mostTasks = mostTasks;
  }

  async begin(): Promise<this> {
    await this.start();
    for (const topic of TOPICS) await this.queue.configure(topic, { retentionMs: 300_000, maxAttempts: 1_000 });
    return this;
  }

  /** Where each task stands, by its uid. */
  tasks(): ReadonlyMap<string, string> {
    const rows = this.tables.page('task', null, ALL) as readonly TaskRow[];
    const delayed = this.tables.page('delayed', null, ALL) as readonly DelayedRow[];
    const stands = (row: TaskRow | DelayedRow): string => {
      if (row.status !== 'ready' && row.status !== 'leased') return row.status;
      if (row.status === 'leased' && row.leaseUntil! <= this.clock.now + RETRY_MS) return 'lapsing';
      const topic = this.tables.find('topic', { topic: row.topic }) as TopicRow | null;
      if (row.era < (topic?.era ?? 0)) return row.status === 'leased' ? 'leased, and purged' : 'cancelled';
      return 'tier' in row && row.tier === DEAD_TIER ? 'dead' : row.status;
    };
    return new Map(
      [...rows.filter(({ status }) => status !== 'moved'), ...delayed].map((row) => [row.uid, stands(row)]),
    );
  }

  count(...where: readonly string[]): number {
    return [...this.tasks().values()].filter((one) => where.includes(one)).length;
  }
}

interface Command {
  isPossible(world: World): boolean;
  run(world: World): Promise<unknown>;
}

const enqueue = (topic: string, task: object): Command => ({
  isPossible: ({ enqueued, mostTasks }) => enqueued < mostTasks,
  run: (world) => world.queue.enqueue(topic, { payload: ++world.enqueued, ...task }),
});

/** Settles the first lease that somebody has. Whoever gets no answer still has it. */
const settle = (kind: 'ack' | 'nack' | 'release', more: object = {}): Command => ({
  isPossible: ({ leases }) => leases.length > 0,
  async run(world) {
    await world.queue.settle({ [kind]: [{ leaseId: world.leases[0]!.leaseId, ...more }] });
    world.leases.shift();
  },
});

/** For the first task that is not settled. */
const meddle = (
  states: readonly string[],
  run: (world: World, topic: string, id: string) => Promise<unknown>,
): Command => ({
  isPossible: (world) => world.count(...states) > 0,
  async run(world) {
    for (const topic of TOPICS) {
      const { tasks } = await world.queue.tasks(topic);
      const task = tasks.find(
        ({ state }) => states.includes(state) || (state === 'delayed' && states.includes('ready')),
      );
      if (task !== undefined) return run(world, topic, task.id);
    }
  },
});

export const COMMANDS: Readonly<Record<string, Command>> = {
  enqueue: enqueue('a', {}),
  named: enqueue('a', { messageId: 'm', priority: 9 }),
  replace: enqueue('a', { messageId: 'm', onDuplicate: 'replace' }),
  delayed: enqueue('b', { delayMs: LATER_MS }),
  lease: {
    isPossible: (world) => world.count('ready') > 0,
    async run(world) {
      world.leases = [...world.leases, ...(await world.queue.lease({ leaseMs: LEASE_MS }))].slice(-LEASES);
    },
  },
  ack: settle('ack'),
  nack: settle('nack', { delayMs: 0 }),
  release: settle('release'),
  promote: settle('release', { priority: 9, payload: 'new' }),
  bury: settle('nack', { dead: true }),
  cancel: meddle(['ready', 'leased', 'dead'], (world, topic, id) => world.queue.cancel(topic, id)),
  postpone: meddle(['ready'], (world, topic, id) => world.queue.reschedule(topic, id, { delayMs: LATER_MS })),
  purge: {
    isPossible: (world) => world.count('ready', 'leased', 'dead') > 0,
    run: (world) => world.queue.purge('a'),
  },
  forget: {
    isPossible: (world) => world.count('ready', 'leased', 'dead') > 0,
    run: (world) => world.queue.purge('a', { forget: true }),
  },
  redrive: {
    isPossible: (world) => world.count('dead') > 0,
    run: (world) => world.queue.redrive('a'),
  },
  lapse: {
    isPossible: (world) => world.count('leased', 'lapsing', 'leased, and purged') > 0,
    run: (world) => world.pass(LEASE_MS + 200),
  },
};

export interface Step {
  readonly command: string;
  readonly trouble: { readonly nth: number; readonly kind: Trouble } | null;
}

export const nameOf = ({ command, trouble }: Step): string =>
  trouble === null ? command : `${command} (commit ${trouble.nth}: ${trouble.kind})`;

/** Carries a step out, and starts the server again if it has died. */
export async function take(world: World, { command, trouble }: Step): Promise<void> {
  const { store } = world;
  if (trouble !== null) store.hasTrouble(trouble.nth, trouble.kind);
  const done = COMMANDS[command]!.run(world).then(
    () => false,
    (error: { readonly code?: string }) => {
      if (trouble?.kind !== 'refused' || error.code !== 'store-unavailable') throw error;
      return false;
    },
  );
  const hasDied = await Promise.race([done, store.died.then(() => true)]);
  store.hasTrouble(0);
  // Time passes without the server too. It must not run on into the next step.
  if (command === 'lapse') await done;
  if (hasDied) await world.start();
  // What nobody has called for goes on by itself, and what the store has refused of it is tried again.
  if (trouble?.kind === 'refused') await world.pass(RETRY_MS);
  else if (hasDied) await world.settle();
}

/** @returns what is wrong after a step, in words */
export async function faultsOf(
  world: World,
  before: ReadonlyMap<string, string>,
  after: ReadonlyMap<string, string> | null,
): Promise<string[]> {
  const faults = [...(await auditStore(world.store))];
  const now = world.tasks();
  for (const [uid, stood] of before) {
    const stands = now.get(uid);
    if (stood === 'lapsing' || stands === 'lapsing') continue;
    if (stands === undefined) faults.push(`task ${uid} was ${stood}, and is gone`);
    else if (after !== null && stands !== stood && stands !== after.get(uid))
      faults.push(`task ${uid} was ${stood}, was to be ${after.get(uid)}, and is ${stands}`);
  }
  return faults;
}

/** Leases run out, delayed tasks come up, and each task that is not settled is delivered once. @returns what is wrong */
export async function drain(world: World): Promise<readonly string[]> {
  await world.pass(LATER_MS + LEASE_MS + 200);
  const waiting = [...world.tasks()].filter(([, stands]) => stands === 'ready').map(([uid]) => uid);
  const faults: string[] = [];
  const tasks = await world.queue.lease({ max: 100 });
  const got = tasks.map(({ id }) => id.slice(0, 26));
  if (got.toSorted().join() !== waiting.toSorted().join()) faults.push(`${waiting} wait, and ${got} are delivered`);
  await world.queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
  const { ready, delayed, leased, dead } = world.queue.status();
  if (ready + delayed + leased > 0 || dead !== world.count('dead'))
    faults.push(`in the end it counts ${JSON.stringify({ ready, delayed, leased, dead })}`);
  return [...faults, ...(await auditStore(world.store))];
}

/** A text that two states share if nothing that follows can tell them apart. */
export function signatureOf(world: World): string {
  const { tables, clock } = world;
  const rows = <R>(table: 'task' | 'delayed' | 'message' | 'topic'): readonly R[] =>
    tables.page(table, null, ALL) as unknown as readonly R[];
  const left = (at: number | null): boolean | null => (at === null ? null : at > clock.now);
  const live = rows<TaskRow>('task').filter(({ status }) => status === 'ready' || status === 'leased');
  const all = [...live, ...rows<DelayedRow>('delayed')];
  const order = live.map(({ changedAt, uid }) => [changedAt, uid] as const).sort(([a], [b]) => a - b);
  const logs = TOPICS.flatMap((topic) => tables.from('log', { topic, tier: 0 }, ALL) as readonly LogRow[]);
  const eras = new Map(rows<TopicRow>('topic').map(({ topic, era, purging }) => [topic, [era, purging]] as const));
  const taskOf = (uid: string): number => all.findIndex((row) => row.uid === uid);
  return JSON.stringify([
    world.enqueued,
    // The place within what is not settled, as the absolute one only grows.
    all.map((row) => [
      ...[row.topic, 'tier' in row ? row.tier : null, row.status, row.messageId, row.taskId !== null],
      ...[row.leasedAt !== null, row.era < eras.get(row.topic)![0]!, left(row.dueAt), left(row.leaseUntil)],
    ]),
    order.map(([, uid]) => taskOf(uid)),
    logs.map((log) => [log.topic, log.tier, log.scan - log.completion, log.nextId - log.scan]),
    rows<MessageRow>('message').map(({ key, uid, settledAt }) => [key[0], taskOf(uid), settledAt !== null]),
    [...eras.values()].map(([, purging]) => purging),
    world.leases.map(({ id, leaseId }) => {
      const row = all[taskOf(id.slice(0, 26))];
      return [taskOf(id.slice(0, 26)), row?.leaseId != null && leaseId.startsWith(row.leaseId), row?.status];
    }),
  ]);
}

export interface Coverage {
  readonly states: number;
  readonly steps: number;
  /** All states that so many steps lead to were tried. */
  readonly depth: number;
  /** Nothing is left to try. */
  readonly isComplete: boolean;
}

/** @throws Error that names the steps behind which something is wrong */
export async function explore(
  mostSteps: number,
  mostTasks = 3,
  onDepth = (_sofar: Coverage): void => {},
): Promise<Coverage> {
  const seen = new Set<string>();
  let steps = 0;
  let layer: (readonly Step[])[] = [[]];
  const replay = async (path: readonly Step[]): Promise<World> => {
    const world = await new World(mostTasks).begin();
    for (const step of path) await take(world, step);
    return world;
  };
  for (let depth = 0; ; depth++) {
    const next: (readonly Step[])[] = [];
    for (const path of layer) {
      const here = await replay(path);
      for (const command of Object.keys(COMMANDS).filter((name) => COMMANDS[name]!.isPossible(here))) {
        if (steps >= mostSteps) return { states: seen.size, steps, depth, isComplete: false };
        let after: ReadonlyMap<string, string> | null = null;
        const tryOut = async (trouble: Step['trouble']): Promise<number> => {
          const way = [...path, { command, trouble }];
          const world = await replay(path);
          const [before, commits] = [world.tasks(), world.store.commits];
          steps++;
          try {
            await take(world, way.at(-1)!);
            const made = trouble === null ? world.store.commits - commits : 0;
            const faults = await faultsOf(world, before, after);
            after ??= world.tasks();
            const signature = signatureOf(world);
            if (!seen.has(signature)) {
              seen.add(signature);
              next.push(way);
              faults.push(...(await drain(world)));
            }
            if (faults.length > 0) throw new Error(faults.join('\n'));
            return made;
          } catch (error) {
            throw new Error(`after ${way.map(nameOf).join(', ')}: ${(error as Error).message}`, { cause: error });
          }
        };
        const commits = await tryOut(null);
        for (let nth = 1; nth <= commits; nth++)
          for (const kind of ['refused', 'died before', 'died after'] as const) await tryOut({ nth, kind });
      }
    }
    onDepth({ states: seen.size, steps, depth: depth + 1, isComplete: next.length === 0 });
    if (next.length === 0) return { states: seen.size, steps, depth, isComplete: true };
    layer = next;
  }
}
