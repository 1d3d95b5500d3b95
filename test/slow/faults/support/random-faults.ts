/**
 * Random faults of servers and of nodes, which overlap. One server and one node can be faulty at the same time, so
 * Cassandra always has a quorum. Each fault is printed when it begins. The simulator's actors add to the usual load.
 */
import { randomInt } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { serialize } from 'node:v8';
import type { History } from '../../../simulation/history.ts';
import { checkHistory } from '../../../simulation/history-checks/check-history.ts';
import { Facts, name as nameOf } from '../../../simulation/history-checks/facts.ts';
import { kill, untilEven } from '../../../support/server-process.ts';
import { ActorLoad } from './actor-load.ts';
import type { CassandraScenario, Rig } from './rig.ts';
import { PHASE_MS } from './scenario.ts';

/** Injects a fault into a server or node, and ends it after `ms`. */
type Fault = (rig: Rig, at: number, ms: number) => Promise<void>;

/** A fault lasts up to this long. Most outlast the six seconds after which a server is presumed dead. */
const LONGEST_FAULT_MS = 30_000;

const SERVER_FAULTS: Readonly<Record<string, Fault>> = {
  async 'server killed'(rig, at, ms) {
    await kill(rig.servers[at]!);
    await wait(ms);
    await rig.restartServer(at);
  },
  async 'server paused'(rig, at, ms) {
    const { child } = rig.servers[at]!;
    child.kill('SIGSTOP');
    await wait(ms);
    child.kill('SIGCONT');
    await untilEven(rig.servers, PHASE_MS);
  },
  async 'server stopped'(rig, at, ms) {
    const server = rig.servers[at]!;
    // A faulty node can delay the last writes beyond the server's deadline. Its journal then holds them, as after a kill.
    await rig.stopServer(at).catch((error: unknown) => {
      if (!server.out().includes('failed to stop in time')) throw error;
      console.error(`server ${at} failed to stop in time`);
    });
    await wait(ms);
    await rig.restartServer(at);
  },
};

const NODE_FAULTS: Readonly<Record<string, Fault>> = {
  async 'node killed and repaired'(rig, at, ms) {
    await rig.killNode(at);
    await wait(ms);
    await rig.restartNode(at);
    await rig.repairNode(at);
  },
  'node paused': (rig, at, ms) => rig.pauseNode(at, ms),
};

function shuffled<T>(items: readonly T[]): readonly T[] {
  const rest = [...items];
  return items.map(() => rest.splice(randomInt(rest.length), 1)[0]!);
}

/** It ends with all servers stopped, so no other scenario may share its setup. */
export const randomFaults: CassandraScenario = {
  name: 'random-faults',
  about: 'random faults of 4 servers and 3 nodes, with repairs, then an audit',
  nodes: 3,
  servers: 4,
  // Without hints, a node that returns lacks the writes of its absence until the repair.
  settings: { hinted_handoff_enabled: 'false' },
  async run(rig, measure) {
    const { minutes = 1 } = measure;
    const seed = randomInt(2 ** 31);
    const actors = new ActorLoad(rig.servers, seed);
    const result = await rig.under(this, measure, async (clients, note) => {
      await actors.start();
      const began = performance.now();
      const seconds = (): number => Math.round((performance.now() - began) / 1_000);
      const counts = new Map<string, number>();
      let hasFailed = false;
      // Goes in rounds, so that even a short run has each kind of fault.
      const inject = async (faults: Readonly<Record<string, Fault>>, targets: number): Promise<void> => {
        while (seconds() < 60 * minutes && !hasFailed) {
          for (const [name, fault] of shuffled(Object.entries(faults))) {
            const [at, ms] = [randomInt(targets), randomInt(LONGEST_FAULT_MS)];
            console.error(`${seconds()} s: ${name} (number ${at}, for ${ms} ms)`);
            counts.set(name, (counts.get(name) ?? 0) + 1);
            await fault(rig, at, ms);
            await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
          }
        }
      };
      const lanes = [inject(SERVER_FAULTS, this.servers), inject(NODE_FAULTS, this.nodes)];
      // After a failure, the other lane must end first. Otherwise it would restart a process after the rig has stopped.
      await Promise.all(lanes).catch(async (error: unknown) => {
        hasFailed = true;
        await Promise.allSettled(lanes);
        throw error;
      });
      note([...counts].map(([name, count]) => `${count} × ${name}`).join(', '));
    });
    const history = await actors.finish();
    const audit = await rig.stopAndAudit();
    return { ...result, notes: [...result.notes, checked(history, seed), `audit: ${audit}`] };
  },
};

/** Checks the actors' history. @returns a summary. @throws if it breaks a rule, after saving it for debugging */
function checked(history: History, seed: number): string {
  const violations = checkHistory(history);
  const internal = history.calls.filter(({ answer }) => answer?.kind === 'refused' && answer.code === 'internal');
  const all = [...violations, ...internal.map((call) => `${nameOf(call)} failed with an internal error`)];
  if (all.length === 0) {
    const { tasks } = new Facts(history);
    return `the simulator's checker: no violation in ${history.calls.length} calls on ${tasks.size} tasks`;
  }
  const file = join(tmpdir(), `ebbmark-history-${seed}.v8`);
  writeFileSync(file, serialize(history));
  throw new Error(`${all.length} violations in the history (${file}):\n${all.slice(0, 20).join('\n')}`);
}
