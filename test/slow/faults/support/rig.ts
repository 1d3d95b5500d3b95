/** The rig is the cluster on which the fault scenarios for Cassandra run. */
import { mkdtempSync, writeFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { run } from '../../../cli/support/run.ts';
import { databaseAt } from '../../../support/cassandra/database.ts';
import {
  type CassandraNode,
  type NodeOptions,
  repair,
  startCluster,
  startNode,
} from '../../../support/cassandra/node.ts';
import {
  kill,
  type ServerProcess,
  shardsOf,
  startAgain,
  startServer,
  until,
  untilEven,
  untilReady,
} from '../../../support/server-process.ts';
import { TcpProxy } from '../../../support/tcp-proxy.ts';
import { Clients } from './clients.ts';
import { Probes } from './probes.ts';
import { type Measure, PHASE_MS, type Result, type Scenario, underLoad } from './scenario.ts';

/** The size of a scenario's cluster. Scenarios of the same size share one cluster. */
export interface Setup {
  readonly nodes: number;
  readonly servers: number;
  /** Lines of cassandra.yaml. */
  readonly settings?: NodeOptions['settings'];
}

export interface CassandraScenario extends Scenario, Setup {
  run(rig: Rig, measure: Measure): Promise<Result>;
}

export const setupOf = ({ nodes, servers }: Setup): string => `${nodes} nodes, ${servers} servers`;

const CLIENTS = 2;
const TOPICS = 40;
const HEAP_MB = 512;

/** A test cluster: Cassandra nodes, and servers on a keyspace that has a replica on each node. */
export class Rig {
  readonly #directory: string;
  readonly #options: readonly NodeOptions[];
  readonly #nodes: CassandraNode[];
  readonly #address: string;
  readonly servers: ServerProcess[] = [];
  /** The proxy between the servers and the node. Null if there are several nodes. */
  readonly proxy: TcpProxy | null;
  /** A counter that makes topic names unique across scenarios. */
  #rounds = 0;

  private constructor(
    directory: string,
    nodes: readonly CassandraNode[],
    options: readonly NodeOptions[],
    address: string,
    proxy: TcpProxy | null,
  ) {
    this.#directory = directory;
    this.#address = address;
    this.#nodes = [...nodes];
    this.#options = options;
    this.proxy = proxy;
  }

  static async start(setup: Setup): Promise<Rig> {
    const directory = await mkdtemp(join(tmpdir(), 'ebbmark-faults-'));
    const { nodes, options } = await startCluster(directory, setup.nodes, {
      heapMb: HEAP_MB,
      settings: setup.settings ?? {},
    }).catch(async (error) => {
      await rm(directory, { recursive: true, force: true });
      throw error;
    });
    const hosts = options.map((one) => `${one.address}:${one.cqlPort}`);
    // A proxy works only for a single node, because the driver connects to further nodes by their own addresses.
    const proxy = setup.nodes === 1 ? new TcpProxy(hosts[0]!) : null;
    const reached = proxy === null ? hosts.join(',') : `127.0.0.1:${await proxy.listen()}`;
    const address = databaseAt(reached).newAddress(`replication=${setup.nodes}`);
    const rig = new Rig(directory, nodes, options, address, proxy);
    try {
      // Start the servers one by one, because the first creates the keyspace.
      for (let index = 0; index < setup.servers; index++) {
        rig.servers.push(await startServer(address));
        await untilReady(rig.servers[index]!, PHASE_MS);
      }
      return rig;
    } catch (error) {
      await rig.stop();
      throw error;
    }
  }

  /** Kills a node with SIGKILL, and waits for its exit. */
  async killNode(at: number): Promise<void> {
    this.#nodes[at]!.kill('SIGKILL');
    await this.#nodes[at]!.ended;
  }

  /** Restarts a node with its existing data. */
  async restartNode(at: number): Promise<void> {
    this.#nodes[at] = await startNode(this.#options[at]!);
  }

  /** Repairs all data of a node from the other replicas. */
  repairNode(at: number): Promise<void> {
    return repair(this.#options[at]!);
  }

  async pauseNode(at: number, ms: number): Promise<void> {
    this.#nodes[at]!.kill('SIGSTOP');
    await wait(ms);
    this.#nodes[at]!.kill('SIGCONT');
  }

  /** Stops a server with SIGTERM, and waits for its exit. @throws if it ends with an error */
  async stopServer(at: number): Promise<void> {
    const { child, ended } = this.servers[at]!;
    child.kill('SIGTERM');
    const { code, err } = await ended;
    if (code !== 0) throw new Error(`a server ended with ${code}: ${err}`);
  }

  /** Restarts a stopped server on its old port, and waits until the shards are balanced. */
  async restartServer(at: number, timeoutMs = PHASE_MS): Promise<void> {
    this.servers[at] = await startAgain(this.servers[at]!, this.#address);
    await untilReady(this.servers[at]!, timeoutMs);
    await untilEven(this.servers, timeoutMs);
  }

  /** Stops all servers with SIGTERM, and runs `ebbmark audit`. @returns its report. @throws if it finds a problem */
  async stopAndAudit(): Promise<string> {
    for (const { child } of this.servers) child.kill('SIGTERM');
    await Promise.all(this.servers.map(({ ended }) => ended));
    const { code, out, err } = await run(['audit', '--store', this.#address]);
    if (code !== 0) throw new Error(`the audit ended with ${code}: ${out}${err}`);
    return out.trim().replace(/^\S+: /, '');
  }

  /** Returns a new probe topic in each shard that this server owns. */
  probes(at: number): Probes {
    return new Probes(`probe-${this.#rounds++}-`, shardsOf(this.servers[at]!));
  }

  /** Waits until each server's readiness equals `ready`. */
  async untilServers(ready: boolean): Promise<void> {
    for (const server of this.servers) {
      await until(PHASE_MS, async () => {
        const now = await server.readiness();
        if (now.ready !== ready) throw new Error(`a server's readiness is ${JSON.stringify(now)}`);
      });
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.servers.map(kill));
    await this.proxy?.close();
    await Promise.all(this.#nodes.map((node) => node.stop()));
    await rm(this.#directory, { recursive: true, force: true });
  }

  /** Runs `faults` while clients load all servers. */
  async under(
    scenario: CassandraScenario,
    measure: Measure,
    faults: (clients: Clients, note: (text: string) => void) => Promise<void>,
  ): Promise<Result> {
    await this.untilServers(true);
    const urls = this.servers.map(({ url }) => url);
    const clients = new Clients(`${scenario.name}-${this.#rounds++}-`, urls);
    for (let index = 0; index < CLIENTS; index++) {
      const tasksPerSecond = measure.tasksPerSecond / CLIENTS;
      clients.start(`client${index}`, { topics: TOPICS, workers: 2, tasksPerSecond, keys: true });
    }
    const result = await underLoad(scenario, measure, clients, (note) => faults(clients, note)).catch(
      (error: Error) => {
        throw new Error(`${error.message}; the servers' logs are in ${this.#keepLogs(scenario.name)}`, {
          cause: error,
        });
      },
    );
    return result;
  }

  /** Saves the servers' logs for debugging, and returns the directory. */
  #keepLogs(name: string): string {
    const folder = mkdtempSync(join(tmpdir(), `ebbmark-${name}-`));
    for (const [at, server] of this.servers.entries()) writeFileSync(join(folder, `server-${at}.log`), server.out());
    return folder;
  }
}
