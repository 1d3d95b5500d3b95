/**
 * A model checker: searches the states of a small queue breadth-first, by trying each command in each state. It injects three
 * faults into each commit: a refusal, a crash before it, and a crash after it. `signature.ts` says which states count as the
 * same.
 *
 * The explorer cannot copy a server's memory. To restore a state, it starts a server on the tables of the last crash, and
 * replays the later steps. It tries each state twice: with the warm cache of that replay, and with a cold cache.
 */
import { commandsIn, nameOf, type Step, take } from './commands.ts';
import { signatureOf } from './signature.ts';
import { drain, faultsOf, type Snapshot, type Standings, standingsOf, World } from './world.ts';

/** The sequence of steps that leads to a state. */
interface Path {
  /** The snapshot after the last crash. */
  readonly start: Snapshot;
  /** The steps since the last crash. */
  readonly steps: readonly Step[];
  /** A description of the steps before the last crash. */
  readonly story: string;
}

interface State {
  readonly path: Path;
  readonly commands: readonly string[];
}

interface Refusal {
  readonly step: Step;
  /** The result of the command without the refusal. */
  readonly after: Standings;
}

export interface Coverage {
  /** The length up to which all sequences were tried. */
  depth: number;
  states: number;
  commands: number;
  refusals: number;
  crashes: number;
}

export class Explorer {
  readonly #mostTasks: number;
  readonly #coverage: Coverage = { depth: 0, states: 0, commands: 0, refusals: 0, crashes: 0 };
  /** The signatures of all visited states, both of running servers and after crashes. */
  readonly #seen = { running: new Set<string>(), crashed: new Set<string>() };
  /** The states in which no command was tried yet. */
  #untried: State[] = [];

  /** @param mostTasks the maximum number of unsettled tasks */
  constructor(mostTasks: number) {
    this.#mostTasks = mostTasks;
  }

  /**
   * Reports after each depth. It ends early if no state is left to try.
   * @throws Error that lists the steps that lead to a fault
   */
  async explore(mostDepth: number, onDepth = (_sofar: Coverage): void => {}): Promise<Coverage> {
    await this.#restart({ start: (await World.begin()).snapshot(), steps: [], story: 'start' });
    while (this.#coverage.depth < mostDepth && this.#untried.length > 0) {
      // The search keeps only the first path to each state. It prefers long paths, because they leave the most rows in the
      // cache.
      const states = this.#untried.sort((a, b) => b.path.steps.length - a.path.steps.length);
      this.#untried = [];
      for (const state of states) await this.#tryState(state);
      this.#coverage.depth++;
      onDepth(this.#coverage);
    }
    return this.#coverage;
  }

  async #tryState({ path, commands }: State): Promise<void> {
    const refusals: Refusal[] = [];
    for (const command of commands) refusals.push(...(await this.#tryCommand(path, command)));
    await this.#tryRefusals(path, refusals);
  }

  /** Tries a command without a fault, and with each crash. @returns the refusals still to try, one for each commit */
  async #tryCommand(from: Path, command: string): Promise<readonly Refusal[]> {
    this.#coverage.commands++;
    const world = await replay(from);
    const path = extended(from, { command, fault: null });
    const before = standingsOf(world);
    const crashes = await along(path, () => world.crashesDuring(() => take(world, path.steps.at(-1)!)));
    const after = standingsOf(world);
    await this.#arrive(world, path, before, null);
    // Drains the queue even in a visited state, because this server's memory may differ from that of the first visit.
    await check(path, () => drain(world));
    for (const [commits, start] of crashes.entries()) {
      const crash = crashed(path, start, commits);
      // The first snapshot equals the tables before the command, and the last equals those after it. Both were checked already.
      if (commits > 0 && commits < crashes.length - 1) await check(crash, () => faultsOf(start, before, after));
      await this.#restart(crash);
    }
    return crashes
      .slice(1)
      .map((_, index) => ({ step: { command, fault: { index: index + 1, kind: 'refused' } }, after }));
  }

  /**
   * Tries each refused commit from this state. While the tables stay unchanged, it reuses the server instead of replaying
   * the path.
   */
  async #tryRefusals(from: Path, refusals: Refusal[]): Promise<void> {
    while (refusals.length > 0) {
      const world = await replay(from);
      const [{ rows }, before] = [world, standingsOf(world)];
      let path = from;
      while (refusals.length > 0 && world.rows === rows) {
        this.#coverage.refusals++;
        const { step, after } = refusals.shift()!;
        path = extended(path, step);
        await along(path, () => take(world, step));
        if (world.rows !== rows) await this.#arrive(world, path, before, after);
      }
      await check(path, () => drain(world));
    }
  }

  /** Restarts a crashed server, and injects another crash into each commit of its recovery. */
  async #restart(path: Path): Promise<void> {
    this.#coverage.crashes++;
    // A restarted server knows only the tables. So it is enough to explore one crash for each signature.
    if (!isAdded(this.#seen.crashed, signatureOf(path.start))) return;
    const world = new World(path.start);
    const crashes = await along(path, () => world.crashesDuring(() => world.resume()));
    if (crashes.length > 0) await this.#arrive(world, path, standingsOf(path.start), null);
    else this.#keep(world, path);
    await check(path, () => drain(world));
    for (const [commits, start] of crashes.entries()) await this.#restart(crashed(path, start, commits));
  }

  /** Checks the tables of a running server, and keeps its state if that is new. */
  async #arrive(world: World, path: Path, before: Standings, after: Standings | null): Promise<void> {
    await check(path, () => faultsOf(world, before, after));
    if (isAdded(this.#seen.running, signatureOf(world))) this.#keep(world, path);
  }

  #keep(world: World, path: Path): void {
    this.#coverage.states++;
    this.#untried.push({ path, commands: commandsIn(world, this.#mostTasks) });
  }
}

const isAdded = (seen: Set<string>, signature: string): boolean => seen.size < seen.add(signature).size;

const storyOf = ({ story, steps }: Path): string => [story, ...steps.map(nameOf)].join(', ');

const extended = (path: Path, step: Step): Path => ({ ...path, steps: [...path.steps, step] });

const crashed = (path: Path, start: Snapshot, commits: number): Path => ({
  start,
  steps: [],
  story: `${storyOf(path)} (died after ${commits} of its commits), start`,
});

async function replay({ start, steps }: Path): Promise<World> {
  const world = new World(start);
  await world.resume();
  for (const step of steps) await take(world, step);
  return world;
}

/** Adds the path to an error. */
const along = <T>(path: Path, work: () => Promise<T>): Promise<T> =>
  work().catch((error: Error) => {
    throw new Error(`after ${storyOf(path)}: ${error.message}`, { cause: error });
  });

async function check(path: Path, findFaults: () => Promise<readonly string[]>): Promise<void> {
  const faults = await along(path, findFaults);
  if (faults.length > 0) throw new Error(`after ${storyOf(path)}: ${faults.join('\n')}`);
}
