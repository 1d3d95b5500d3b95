/** Cassandra nodes as child processes, on loopback addresses: one for most tests, three for those that take some down. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as wait } from 'node:timers/promises';
import { promisify } from 'node:util';
import cassandra from 'cassandra-driver';
import { freePort } from '../free-port.ts';
import { cassandraJars, cassandraJava } from './jars.ts';

const { RoundRobinPolicy } = cassandra.policies.loadBalancing;

export interface NodeOptions {
  /** The directory for configuration and data. It outlives the node, so that the node can restart. */
  readonly directory: string;
  /** 127.0.0.1 to 127.0.0.n; all nodes of a cluster share both ports. */
  readonly address: string;
  readonly cqlPort: number;
  readonly storagePort: number;
  /** The address of the node that the others join. */
  readonly seed: string;
  /** The loopback port for `nodetool`. Without it, the node offers no JMX. */
  readonly jmxPort?: number;
  readonly heapMb?: number;
  /** Runs Java with its default compiler and garbage collector, for benchmarks. Otherwise it gets `FRUGAL_JAVA`. */
  readonly isMeasured?: boolean;
  /** Replaces or adds lines of cassandra.yaml. */
  readonly settings?: Readonly<Record<string, string>>;
  /** Adds environment variables. */
  readonly env?: Readonly<Record<string, string>>;
}

export interface CassandraNode {
  readonly address: string;
  readonly pid: number;
  /** Resolves when the process has ended. */
  readonly ended: Promise<void>;
  kill(signal: 'SIGKILL' | 'SIGSTOP' | 'SIGCONT' | 'SIGTERM'): void;
  /** Stops the node gracefully, and waits for its exit. */
  stop(): Promise<void>;
}

const HEAP_MB = 512;
/** Test nodes live for minutes and share few cores, so optimizing compilers and concurrent collectors do not pay off. */
const FRUGAL_JAVA = ['-XX:TieredStopAtLevel=1', '-XX:ReservedCodeCacheSize=128m', '-XX:+UseSerialGC'];
/** How long a node may take until it answers. Alone it takes 10 to 20 s; beside a cluster under load on two cores, minutes. */
const START_MS = 360_000;
const STOP_MS = 20_000;
const REPAIR_MS = 600_000;
const POLL_MS = 250;
const READY = 'Starting listening for CQL clients';
/** The number of log lines in the error if a node fails to start. */
const TOLD_LINES = 15;

/** Starts a node and waits until it takes CQL. Check `jarsFault` first. */
export async function startNode(options: NodeOptions): Promise<CassandraNode> {
  const [java, jars] = [(await cassandraJava())!, await cassandraJars()];
  const conf = join(options.directory, 'conf');
  await mkdir(conf, { recursive: true });
  await writeFile(join(conf, 'cassandra.yaml'), yaml(options));
  await writeFile(join(conf, 'logback.xml'), LOGBACK);
  const env = { ...process.env, ...options.env };
  const child = spawn(java, javaArguments(options, conf, jars), { env, stdio: ['ignore', 'pipe', 'pipe'] });
  const ended = once(child, 'exit').then(() => {});
  await ready(child, options.address);
  // The node logs that it is ready just before it binds the port.
  while (!(await accepts(options))) {
    if (child.exitCode !== null)
      throw new Error(`The Cassandra node at ${options.address} ended as it began to listen`);
    await wait(POLL_MS);
  }
  const stop = async (): Promise<void> => {
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_MS);
    // A paused node must resume before it can handle another signal.
    child.kill('SIGCONT');
    child.kill('SIGTERM');
    await ended;
    clearTimeout(timer);
  };
  return { address: options.address, pid: child.pid!, ended, kill: (signal) => void child.kill(signal), stop };
}

/** Starts nodes on 127.0.0.1, 127.0.0.2, … one after the other; each waits until the one before is there. */
export async function startCluster(
  directory: string,
  count: number,
  options: Pick<NodeOptions, 'heapMb' | 'isMeasured' | 'settings' | 'env'> = {},
): Promise<{ readonly nodes: readonly CassandraNode[]; readonly options: readonly NodeOptions[] }> {
  const [cqlPort, storagePort] = [await freePort(), await freePort()];
  const shared = { ...options, cqlPort, storagePort, seed: '127.0.0.1' };
  const all: NodeOptions[] = [];
  for (let index = 1; index <= count; index++) {
    const address = `127.0.0.${index}`;
    all.push({ ...shared, directory: join(directory, address), address, jmxPort: await freePort() });
  }
  const nodes: CassandraNode[] = [];
  try {
    for (const one of all) nodes.push(await startNode(one));
    for (const one of all) await metOthers(one, count - 1);
  } catch (error) {
    await Promise.all(nodes.map((node) => node.stop()));
    throw error;
  }
  return { nodes, options: all };
}

/** Runs `nodetool repair --full` on a node of `startCluster`. @throws if the repair fails, as it does while a node is down */
export async function repair({ directory, jmxPort }: NodeOptions): Promise<void> {
  const nodetool = ['org.apache.cassandra.tools.NodeTool', '--host', '127.0.0.1', '--port', String(jmxPort)];
  const java = (await cassandraJava())!;
  const flags = ['-Xmx128m', ...FRUGAL_JAVA, ...modulesAndClassPath(join(directory, 'conf'), await cassandraJars())];
  const run = () => promisify(execFile)(java, [...flags, ...nodetool, 'repair', '--full'], { timeout: REPAIR_MS });
  await run().catch((error: Error) => {
    // Without its connection, nodetool skips the remaining keyspaces. If the node has died, the second run fails too.
    if (!error.message.includes('JMX connection closed')) throw error;
    console.error('nodetool has lost its connection; repairing again');
    return run();
  });
}

/** Waits until a node knows its peers. A driver that connects earlier would never discover them. */
async function metOthers({ address, cqlPort }: NodeOptions, others: number): Promise<void> {
  if (others === 0) return;
  const client = new cassandra.Client({
    contactPoints: [`${address}:${cqlPort}`],
    policies: {
      loadBalancing: new cassandra.policies.loadBalancing.AllowListPolicy(new RoundRobinPolicy(), [
        `${address}:${cqlPort}`,
      ]),
    },
  });
  try {
    await client.connect();
    for (const deadline = Date.now() + START_MS; ; await wait(POLL_MS)) {
      const { rows } = await client.execute('SELECT rpc_address, tokens FROM system.peers');
      if (rows.filter((row) => row.rpc_address !== null && row.tokens !== null).length === others) return;
      if (Date.now() > deadline) throw new Error(`The Cassandra node at ${address} does not know the others`);
    }
  } finally {
    await client.shutdown();
  }
}

/** Whether a node takes connections. */
const accepts = ({ address, cqlPort }: NodeOptions): Promise<boolean> =>
  new Promise((resolve) => {
    const socket = connect(cqlPort, address);
    const answer = (accepted: boolean): void => {
      socket.destroy();
      resolve(accepted);
    };
    socket.once('connect', () => answer(true)).once('error', () => answer(false));
  });

/**
 * Waits for the log line that announces CQL. Keeps draining the log afterwards, so that the node never blocks on it.
 */
async function ready(child: ChildProcess, address: string): Promise<void> {
  const last: string[] = [];
  await new Promise<void>((resolve, reject) => {
    const fail = (why: string): void => {
      child.kill('SIGKILL');
      reject(new Error(`The Cassandra node at ${address} did not start: ${why}\n${last.join('\n')}`));
    };
    const timer = setTimeout(() => fail(`not within ${START_MS / 1_000} s`), START_MS);
    child.once('error', (error) => fail(error.message));
    const onExit = (code: number | null, signal: string | null) => fail(`it ended with ${signal ?? code}`);
    child.once('exit', onExit);
    for (const stream of [child.stdout!, child.stderr!]) {
      createInterface({ input: stream }).on('line', (line) => {
        last.push(line);
        if (last.length > TOLD_LINES) last.shift();
        if (!line.includes(READY)) return;
        clearTimeout(timer);
        child.off('exit', onExit);
        resolve();
      });
    }
  });
}

/** As in docker-compose.yml where it matters: Paxos v2 and a commit log that is synced before a write is answered. */
function yaml({ address, cqlPort, storagePort, seed, directory, settings = {} }: NodeOptions): string {
  const data = (name: string): string => JSON.stringify(join(directory, 'data', name));
  const lines: Record<string, string> = {
    cluster_name: 'ebbmark-test',
    num_tokens: '1',
    allocate_tokens_for_local_replication_factor: '3',
    partitioner: 'org.apache.cassandra.dht.Murmur3Partitioner',
    endpoint_snitch: 'SimpleSnitch',
    listen_address: address,
    rpc_address: address,
    native_transport_port: String(cqlPort),
    storage_port: String(storagePort),
    commitlog_sync: 'group',
    commitlog_sync_group_window: '2ms',
    paxos_variant: 'v2',
    auto_snapshot: 'false',
    seed_provider: `[{class_name: org.apache.cassandra.locator.SimpleSeedProvider, parameters: [{seeds: "${seed}:${storagePort}"}]}]`,
    data_file_directories: `[${data('data')}]`,
    commitlog_directory: data('commitlog'),
    saved_caches_directory: data('saved_caches'),
    hints_directory: data('hints'),
    cdc_raw_directory: data('cdc_raw'),
    ...settings,
  };
  return Object.entries(lines)
    .map(([name, value]) => `${name}: ${value}\n`)
    .join('');
}

const LOGBACK = `<configuration><appender name="OUT" class="ch.qos.logback.core.ConsoleAppender"><encoder>
<pattern>%-5level %date{HH:mm:ss.SSS} %logger{20}: %msg%n</pattern></encoder></appender>
<root level="INFO"><appender-ref ref="OUT"/></root></configuration>
`;

/** The JDK packages that Cassandra needs opened, from its conf/jvm17-server.options. */
const OPENS = [
  'java.base/java.io',
  'java.base/java.lang',
  'java.base/java.lang.module',
  'java.base/java.net',
  'java.base/java.nio',
  'java.base/java.util',
  'java.base/java.util.concurrent',
  'java.base/java.util.concurrent.atomic',
  'java.base/jdk.internal.loader',
  'java.base/jdk.internal.math',
  'java.base/jdk.internal.module',
  'java.base/jdk.internal.ref',
  'java.base/jdk.internal.reflect',
  'java.base/jdk.internal.util.jar',
  'java.base/sun.nio.ch',
  'jdk.management/com.sun.management.internal',
];
const EXPORTS = [
  'java.base/java.lang.ref',
  'java.base/jdk.internal.misc',
  'java.base/jdk.internal.ref',
  'java.base/sun.nio.ch',
  'java.management.rmi/com.sun.jmx.remote.internal.rmi',
  'java.rmi/sun.rmi.registry',
  'java.rmi/sun.rmi.server',
  'java.rmi/sun.rmi.transport.tcp',
  'java.sql/java.sql',
  'jdk.unsupported/sun.misc',
];

const modulesAndClassPath = (conf: string, jars: string): readonly string[] => [
  ...OPENS.flatMap((name) => ['--add-opens', `${name}=ALL-UNNAMED`]),
  ...EXPORTS.flatMap((name) => ['--add-exports', `${name}=ALL-UNNAMED`]),
  '-cp',
  `${conf}:${join(jars, '*')}`,
];

function javaArguments(
  { directory, jmxPort, heapMb = HEAP_MB, isMeasured = false }: NodeOptions,
  conf: string,
  jars: string,
): readonly string[] {
  const properties = {
    'jdk.attach.allowAttachSelf': 'true',
    'cassandra.config': `file://${join(conf, 'cassandra.yaml')}`,
    'logback.configurationFile': join(conf, 'logback.xml'),
    'cassandra.storagedir': join(directory, 'data'),
    'cassandra-foreground': 'yes',
    // Gossip on one machine needs only a short delay.
    'cassandra.ring_delay_ms': '2000',
    'cassandra.skip_wait_for_gossip_to_settle': '0',
    ...(jmxPort !== undefined && { 'cassandra.jmx.local.port': jmxPort }),
  };
  return [
    `-Xms${heapMb}m`,
    `-Xmx${heapMb}m`,
    ...(isMeasured ? [] : FRUGAL_JAVA),
    ...Object.entries(properties).map(([name, value]) => `-D${name}=${value}`),
    ...modulesAndClassPath(conf, jars),
    'org.apache.cassandra.service.CassandraDaemon',
  ];
}
