/** A simulated cluster without faults and actors, for tests that measure its servers. */
import { Random } from '../random.ts';
import { drawScenario, type Scenario } from '../scenario.ts';
import { EventLoop } from './event-loop.ts';
import { Faults, NO_FAULTS } from './faults.ts';
import { KeyspaceDeployment } from './keyspace/deployment.ts';
import { Servers } from './servers.ts';

/** The parts of the scenario that a test can choose. To choose knobs, a test calls `setKnobs` instead. */
export type Fixed = Partial<Omit<Scenario, 'knobs'>>;

const SEED = 1;
const MAX_STEPS = 5_000_000;

/**
 * Starts the servers, and runs the simulation until `measure` has ended.
 * @throws the first violation that `Servers` or the commit checker has found, or the first warning of the database
 */
export async function inCalmCluster<T>(
  fixed: Fixed,
  measure: (loop: EventLoop, servers: Servers, deployment: KeyspaceDeployment) => Promise<T>,
): Promise<T> {
  const [loop, random] = [new EventLoop(), new Random(SEED)];
  const scenario = { ...drawScenario(random.fork(), { store: 'cassandra', profile: 'calm' }), yields: 0, ...fixed };
  const context = { loop, faults: new Faults(loop, random.fork(), NO_FAULTS), scenario, trace() {} };
  const deployment = new KeyspaceDeployment(context);
  const servers = new Servers(context, deployment, random.fork());
  let isOver = false;
  const measuring = servers
    .start(scenario.servers)
    .then(() => measure(loop, servers, deployment))
    .finally(() => {
      isOver = true;
    });
  measuring.catch(() => {});
  await loop.run(() => isOver, MAX_STEPS);
  const [violation] = [...servers.violations, ...deployment.commitViolations, ...deployment.cassandra.data.warnings];
  if (!isOver || violation !== undefined) throw new Error(violation ?? 'the run did not finish');
  return measuring;
}
