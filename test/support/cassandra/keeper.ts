/**
 * The keeper is a process that runs one Cassandra node for all test files: `keeper.ts DIRECTORY PID`. The first test
 * file that needs a node starts it. It exits when the test runner PID has ended.
 *
 * It writes the hosts to DIRECTORY/ready.json, or an error to DIRECTORY/failed.txt. It deletes DIRECTORY at the end.
 */
import { rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { dockerFault, startContainer } from './docker.ts';
import { startCluster } from './node.ts';

const POLL_MS = 500;
const [directory, runner] = [process.argv[2]!, Number(process.argv[3])];

const isRunning = (pid: number): boolean => {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
};

async function start(): Promise<{ readonly hosts: string; stop(): Promise<void> }> {
  if ((await dockerFault()) === null) return startContainer();
  // All test files share this node, and some write hundreds of megabytes.
  const { nodes, options } = await startCluster(directory, 1, { heapMb: 1_024 });
  return { hosts: `${options[0]!.address}:${options[0]!.cqlPort}`, stop: () => nodes[0]!.stop() };
}

/** Writes a file atomically. */
async function tell(name: string, text: string): Promise<void> {
  await writeFile(join(directory, `${name}.new`), text);
  await rename(join(directory, `${name}.new`), join(directory, name));
}

let database: Awaited<ReturnType<typeof start>> | null = null;
try {
  database = await start();
  await tell('ready.json', JSON.stringify({ hosts: database.hosts }));
} catch (error) {
  await tell('failed.txt', (error as Error).message);
}
const timer = setInterval(async () => {
  if (isRunning(runner)) return;
  clearInterval(timer);
  await database?.stop();
  await rm(directory, { recursive: true, force: true });
  process.exit();
}, POLL_MS);
