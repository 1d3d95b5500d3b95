/** The nemesis injects the faults that only several servers on a shared database can have. The name is Jepsen's. */

import type { ConditionalMutation } from '../../../../src/storage/cassandra/wide-column.ts';
import { JOURNAL, SHARD, WIDE_TABLES } from '../../../../src/storage/cassandra/wide-tables.ts';
import type { Random } from '../../random.ts';
import type { KeyspaceFault } from '../../scenario.ts';
import type { DeploymentContext } from '../context.ts';
import { DAY_MS } from '../deployment.ts';
import type { ServerProcess } from '../server-process.ts';
import { FAILOVER_MS, type Running, type Servers } from '../servers.ts';
import type { SimulatedCassandra } from './cassandra.ts';
import type { LinkFault, Network } from './network.ts';

/** Each fault picks one of these durations, and scales it by 0.5 to 1.5. The longest outlasts a server's time-outs. */
const LENGTHS_MS = [300, 3_000, 3_000, 10_000, 10_000, 45_000];
/** A server must notice a cut link within this time. docs/cassandra.md says «about ten seconds». */
const NOTICED_MS = 12_000;
/** Within this time after a network cut, cut-off servers give their shards away, so at least one server is ready. */
const WITHDRAWN_MS = 35_000;
const MAX_SERVERS = 5;

export class Nemesis {
  readonly violations: string[] = [];
  /**
   * The offset of each clock jump that hit all database nodes at once. The first entry, 0, is the offset without a
   * jump.
   */
  readonly commonJumpsMs = [0];
  readonly #context: DeploymentContext;
  readonly #cassandra: SimulatedCassandra;
  readonly #network: Network;
  /**
   * The kinds of faults in progress. `inject` runs only one fault of a kind at a time. If two outages overlapped, for
   * example, the end of one would end both.
   */
  readonly #active = new Set<string>();

  constructor(context: DeploymentContext, cassandra: SimulatedCassandra, network: Network) {
    this.#context = context;
    this.#cassandra = cassandra;
    this.#network = network;
  }

  /** Injects one of the scenario's faults. Resolves when it has ended. */
  async inject(servers: Servers, random: Random): Promise<void> {
    const { faults, scenario, trace } = this.#context;
    const [fault, target] = [random.pick(scenario.keyspaceFaults), servers.pick(random)];
    const kind = fault === 'partition' || fault === 'flap' ? 'link' : fault;
    if (target === null || this.#active.has(kind)) return;
    const ms = random.pick(LENGTHS_MS) * random.between(0.5, 1.5);
    trace(() => `fault: ${fault}, server ${target.process.id}, ${ms.toFixed(0)} ms`);
    faults.count(fault);
    this.#active.add(kind);
    await this.#run(fault, { servers, random, target, ms });
    this.#active.delete(kind);
    trace(() => `fault ended: ${fault}`);
  }

  async #run(fault: KeyspaceFault, injection: Injection): Promise<void> {
    const { servers, random, target, ms } = injection;
    const { loop } = this.#context;
    const { outages, data, clockErrors, slowTables } = this.#cassandra;
    const others = servers.running.filter((server) => server !== target);
    switch (fault) {
      case 'kill':
      case 'power cut':
        return target.process.exit(fault);
      case 'stop':
        return servers.stop(target, { isReplaced: others.length === 0 || random.chance(0.7) });
      case 'join':
        if (servers.wanted < MAX_SERVERS) servers.add();
        return;
      case 'join and leave': {
        // Moves shards to a new server and back. This tests that the original owners do not serve rows that they had
        // cached before the move.
        if (servers.wanted >= MAX_SERVERS) return;
        servers.add();
        await loop.sleep(ms);
        const newest = servers.running.at(-1);
        if (newest !== undefined && servers.wanted > 1) await servers.stop(newest, { isReplaced: false });
        return;
      }
      case 'isolate':
      case 'outage': {
        const victim = fault === 'isolate' ? target.process : null;
        outages.set(victim, random.pick(['refused', 'silent'] as const));
        await loop.sleep(ms);
        return void outages.delete(victim);
      }
      case 'no quorum': {
        const [from, width] = [random.next(), random.pick([0.05, 0.3])];
        this.#cassandra.noQuorum = random.pick(['refused', 'silent'] as const);
        data.hasQuorum = (token) => (token - from + 1) % 1 >= width;
        await loop.sleep(ms);
        data.hasQuorum = () => true;
        return;
      }
      case 'slow tables':
        for (const table of WIDE_TABLES) if (random.chance(0.25)) slowTables.set(table, random.pick([0.2, 0.8]));
        await loop.sleep(ms);
        return slowTables.clear();
      case 'link':
        return this.#breakLinks(
          others.slice(0, 1).map((other) => [target, other]),
          injection,
        );
      case 'partition': {
        const [outgoing, incoming] = [
          others.map((other): Link => [target, other]),
          others.map((other): Link => [other, target]),
        ];
        return this.#breakLinks(random.pick([outgoing, incoming, [...outgoing, ...incoming]]), injection);
      }
      case 'flap':
        for (const end = loop.now + ms; loop.now < end; await loop.sleep(random.exponential(500))) {
          const links = others.map((other): Link => (random.chance(0.5) ? [target, other] : [other, target]));
          await this.#breakLinks(links, { ...injection, ms: random.exponential(500) });
        }
        return;
      case 'lost answers':
        // Drops some answers between servers. The link keeps working, so the calling server can retry at once. This
        // fault therefore adds no `link` period to `faultPeriods`: on its own, it does not excuse a lease that expires
        // without reaching its worker (`unseen-attempts.ts`).
        this.#network.lostAnswers = random.pick([0.05, 0.3]);
        await loop.sleep(ms);
        this.#network.lostAnswers = 0;
        return;
      case 'database clock': {
        // Shifts the clock of one node, which servers must ignore, or of all nodes, which servers must follow.
        const nodes = random.chance(0.5) ? [random.int(1, 2)] : [0, 1, 2];
        const jumpMs = random.pick([-1, 1]) * random.pick(nodes.length === 1 ? [90_000] : [200, 1_500, 5_000, 60_000]);
        if (nodes.length > 1) this.commonJumpsMs.push(jumpMs);
        for (const node of nodes) clockErrors[node] = jumpMs;
        await loop.sleep(ms);
        return void clockErrors.fill(0);
      }
      case 'suspend':
        return servers.freezeAll(random.between(100_000, 700_000), random.chance(0.5));
      case 'interrupt move':
        return this.#interruptMove(injection);
      case 'freeze for a day':
        return this.#freezeForADay(injection);
    }
  }

  /**
   * Causes a hand-over or a failover, and freezes a server in the middle of it. Half of the time, also freezes the next
   * server that moves a shard. A move takes milliseconds, so random faults would rarely hit one.
   */
  async #interruptMove({ servers, random, target, ms }: Injection): Promise<void> {
    if (servers.wanted < MAX_SERVERS && random.chance(0.6)) servers.add();
    else target.process.exit('kill');
    const frozen: ServerProcess[] = [];
    for (let left = random.int(1, 2); left > 0; left--) {
      const process = await this.#freezeAfter(movesShards, random.int(0, random.pick([0, 8, 30])));
      if (process !== null) frozen.push(process);
    }
    for (const process of frozen) {
      await this.#context.loop.sleep(random.between(0, Math.min(ms, FAILOVER_MS)));
      if (random.chance(0.3)) process.exit('kill');
      process.resume();
    }
  }

  /**
   * Freezes one server, the victim, while it commits new tasks. After the failover, freezes all servers for a day. The
   * victim resumes last. By then, the others may have deleted its journal, and the message ids of its calls may have
   * expired.
   */
  async #freezeForADay({ servers, random }: Injection): Promise<void> {
    const { loop } = this.#context;
    const process = await this.#freezeAfter(commitsTasks, random.int(0, 2));
    await loop.sleep(FAILOVER_MS);
    await servers.freezeAll(DAY_MS, random.chance(0.5));
    await loop.sleep(2 * FAILOVER_MS);
    process?.resume();
  }

  /**
   * Waits until a server sends a conditional write that `matches`. Freezes that server once it has sent `requests`
   * requests, counting that write. If `requests` is 0, freezes it just before that write.
   * @returns the frozen process, or null if none was frozen within `FAILOVER_MS`
   */
  async #freezeAfter(
    matches: (mutation: ConditionalMutation) => boolean,
    requests: number,
  ): Promise<ServerProcess | null> {
    const { beforeRequest, loop } = this.#cassandra;
    let [victim, left] = [null as ServerProcess | null, requests];
    return new Promise((resolve) => {
      const freeze = (process: ServerProcess): void => {
        this.#context.trace(() => `server ${process.id}: freezes`);
        process.pause();
        resolve(process);
      };
      const listener = (sender: ServerProcess, proposal?: readonly ConditionalMutation[]): void => {
        if (proposal !== undefined && !sender.paused && proposal.some(matches)) victim ??= sender;
        if (sender !== victim || --left > 0) return;
        beforeRequest.delete(listener);
        cancel();
        if (requests === 0) freeze(sender);
        else loop.after(0, () => freeze(sender));
      };
      beforeRequest.add(listener);
      const cancel = loop.after(FAILOVER_MS, () => {
        beforeRequest.delete(listener);
        resolve(null);
      });
    });
  }

  async #breakLinks(links: readonly Link[], { servers, random, ms }: Injection): Promise<void> {
    const { loop } = this.#context;
    const fault = random.pick<LinkFault>(['slow', 'overloaded', 'silent', 'silent', 'refused', 'refused']);
    const isCut = fault === 'silent' || fault === 'refused';
    // Sometimes breaks the links one by one, so that the servers notice the cut at different times.
    const gapMs = random.pick([0, 0, ms / 10]);
    const wereReady = await Promise.all(
      links.map(async (link) => (await Promise.all(link.map(isReady))).every(Boolean)),
    );
    const startedAt = loop.now;
    for (const [from, to] of links) {
      this.#network.setFault(from.process, to.process, fault);
      for (const { process } of [from, to]) process.faultPeriods.add('link', ms + links.length * gapMs);
      await loop.sleep(gapMs);
    }
    await loop.sleep(ms);
    for (const [index, link] of links.entries()) {
      const [from, to] = link;
      // Skips the check if either server also had a process or database fault, which can delay its heartbeats. Servers
      // do not ping a peer whose heartbeats are late, and without pings they cannot notice the cut.
      const isOnlyFault = link.every(
        ({ process }) => !process.faultPeriods.during(startedAt, loop.now, ['process', 'stop', 'database']),
      );
      const mustNotice = isCut && ms > NOTICED_MS && wereReady[index] && isOnlyFault;
      if (mustNotice && (await isReady(from)) && (await isReady(to))) {
        this.violations.push(
          `readiness: servers ${from.process.id} and ${to.process.id} are ready, though their link is cut`,
        );
      }
    }
    // Demands a ready server only if no crash, pause or slow database can have delayed the recovery.
    const { profile, rates } = this.#context.scenario;
    const mustServe = profile === 'links' && rates.slow === 0 && isCut && ms > WITHDRAWN_MS;
    if (mustServe && !(await Promise.all(servers.running.map(isReady))).includes(true))
      this.violations.push(`readiness: no server is ready after a cut of ${ms.toFixed(0)} ms`);
    for (const [from, to] of links) this.#network.setFault(from.process, to.process, null);
  }
}

interface Injection {
  readonly servers: Servers;
  readonly random: Random;
  readonly target: Running;
  readonly ms: number;
}

/** A directed link: the calls from the first server to the second. */
type Link = readonly [Running, Running];

/** Whether a conditional write changes the shard table, or closes a journal. */
const movesShards = (mutation: ConditionalMutation): boolean =>
  mutation.table === SHARD || (mutation.table === JOURNAL && mutation.kind === 'put' && mutation.cells.open === false);

const commitsTasks = (mutation: ConditionalMutation): boolean =>
  mutation.kind === 'put' && String(mutation.cells.record).includes('"payload"');

const isReady = async ({ process, queue }: Running): Promise<boolean> =>
  (await process.ask(() => queue.readiness()))?.ready ?? false;
