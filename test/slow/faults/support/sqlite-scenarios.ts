/**
 * The fault scenarios on SQLite. Each one disturbs the server, a worker, the network, the disk or the clock under load.
 */
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import {
  kill,
  type ServerOptions,
  type ServerProcess,
  startAgain,
  startServer,
  until,
  untilReady,
} from '../../../support/server-process.ts';
import { type Client, Clients } from './clients.ts';
import { DoublingProxy } from './doubling-proxy.ts';
import type { Event, History } from './history.ts';
import type { LoadOptions } from './load.ts';
import { type Measure, PHASE_MS, type Result, type Scenario, shownMs, underLoad } from './scenario.ts';
import { makeSmallDisk } from './small-disk.ts';

export interface SqliteScenario extends Scenario {
  run(measure: Measure): Promise<Result>;
}

const SHIFTED_CLOCK = fileURLToPath(new URL('shifted-clock.ts', import.meta.url));
const HOUR_MS = 3_600_000;
/** A short lease, so that the tasks of a killed or paused worker return soon. */
const SHORT_LEASE_MS = 2_000;
/** A lease that outlasts a restart of the server. */
const MEDIUM_LEASE_MS = 6_000;
const SERVE_MS = 60_000;

/** A server with its SQLite file in a temporary directory. */
class SqliteServer {
  readonly #directory: string;
  readonly #store: string;
  readonly #options: ServerOptions;
  server: ServerProcess;

  private constructor(directory: string, store: string, options: ServerOptions, server: ServerProcess) {
    this.#directory = directory;
    this.#store = store;
    this.#options = options;
    this.server = server;
  }

  static async make(options: ServerOptions = {}, inDirectory?: string): Promise<SqliteServer> {
    const directory = await mkdtemp(join(tmpdir(), 'ebbmark-faults-'));
    const store = `sqlite:${join(inDirectory ?? directory, 'queue.db')}`;
    const server = await startServer(store, options);
    return new SqliteServer(directory, store, options, server);
  }

  async restart(): Promise<void> {
    this.server = await startAgain(this.server, this.#store, this.#options);
    await untilReady(this.server);
  }

  async remove(): Promise<void> {
    await kill(this.server);
    await rm(this.#directory, { recursive: true, force: true });
  }
}

/** Starts two clients that both produce and work. */
function twoClients(measure: Measure, url: string, options: Partial<LoadOptions> = {}): Clients {
  const clients = new Clients('load-', [url]);
  for (const name of ['one', 'two']) {
    clients.start(name, { topics: 20, workers: 2, tasksPerSecond: measure.tasksPerSecond / 2, ...options });
  }
  return clients;
}

/** Resolves with the next event that satisfies `fits`. */
function next(clients: Clients, fits: (event: Event) => boolean): Promise<Event> {
  return new Promise((resolve) => {
    const end = clients.listen((event) => {
      if (!fits(event)) return;
      end();
      resolve(event);
    });
  });
}

const serverKilled: SqliteScenario = {
  name: 'server-killed',
  about: 'server killed (-9) amid batches, started again',
  async run(measure) {
    const sqlite = await SqliteServer.make();
    try {
      const clients = twoClients(measure, sqlite.server.url, { batch: 25, keys: true, leaseMs: MEDIUM_LEASE_MS });
      return await underLoad(this, measure, clients, async (note) => {
        const tookMs: number[] = [];
        for (let index = 0; index < measure.kills; index++) {
          await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
          // Kill the server while an enqueue is in flight.
          await next(clients, ({ kind }) => kind === 'sent');
          await kill(sqlite.server);
          const at = performance.now();
          await sqlite.restart();
          tookMs.push(performance.now() - at);
        }
        note(`${measure.kills} kills; ready again ${shownMs(tookMs)}`);
      });
    } finally {
      await sqlite.remove();
    }
  },
};

const workerKilled: SqliteScenario = {
  name: 'worker-killed',
  about: 'worker killed (-9) with leased tasks',
  async run(measure) {
    const sqlite = await SqliteServer.make();
    try {
      const options = { leaseMs: SHORT_LEASE_MS };
      const clients = twoClients(measure, sqlite.server.url, options);
      return await underLoad(this, measure, clients, async (note) => {
        let held = 0;
        for (let index = 0; index < measure.kills; index++) {
          const name = `killed${index}`;
          const worker = clients.start(name, { ...options, workMs: 250 });
          const had = await leasedBy(clients, name);
          await worker.kill();
          held += had.size;
          await clients.until('settlement of the worker’s tasks', PHASE_MS, (history) =>
            [...had.values()].every((id) => history.isSettled(id)),
          );
        }
        note(`${measure.kills} kills; ${held} tasks held at the time were settled by others`);
      });
    } finally {
      await sqlite.remove();
    }
  },
};

/** Waits until the worker has leased tasks. Returns their ids by lease id. */
async function leasedBy(clients: Clients, name: string): Promise<Map<string, string>> {
  const held = new Map<string, string>();
  const end = clients.listen((event) => {
    if (event.kind === 'delivered' && event.by === name) held.set(event.lease, event.id);
    if (event.kind === 'settling') held.delete(event.lease);
  });
  await clients.until(`something leased by ${name}`, PHASE_MS, () => held.size > 0);
  end();
  return held;
}

const workerPaused: SqliteScenario = {
  name: 'worker-paused',
  about: 'worker paused (SIGSTOP) beyond its leases, then its late ack',
  async run(measure) {
    const sqlite = await SqliteServer.make();
    try {
      const options = { leaseMs: SHORT_LEASE_MS };
      const clients = twoClients(measure, sqlite.server.url, options);
      const worker = clients.start('paused', { ...options, workMs: 500 });
      return await underLoad(this, measure, clients, async (note) => {
        let [held, refused] = [0, 0];
        for (let index = 0; index < measure.kills; index++) {
          const [some, late] = await pausedBeyondItsLeases(clients, worker);
          held += some;
          refused += late;
        }
        if (refused < held) throw new Error(`${held - refused} of ${held} late settlements were not refused`);
        note(`${held} late acks, ${refused} refused`);
      });
    } finally {
      await sqlite.remove();
    }
  },
};

/** Pauses a worker until others have settled its tasks. Returns the number of its leases, and of its refused acks. */
async function pausedBeyondItsLeases(clients: Clients, worker: Client): Promise<readonly [number, number]> {
  const held = await leasedBy(clients, worker.name);
  worker.child.kill('SIGSTOP');
  const answers = new Map<string, boolean>();
  const end = clients.listen((event) => {
    if (event.kind === 'settled' && held.has(event.lease)) answers.set(event.lease, event.ok);
  });
  await clients.until('settlement of the worker’s tasks', PHASE_MS, (history) =>
    [...held.values()].every((id) => history.isSettled(id)),
  );
  worker.child.kill('SIGCONT');
  await clients.until('the worker’s late acks', PHASE_MS, () => [...held.keys()].every((lease) => answers.has(lease)));
  end();
  return [held.size, [...answers.values()].filter((ok) => !ok).length];
}

const doubled: SqliteScenario = {
  name: 'doubled',
  about: 'every HTTP request delivered twice',
  async run(measure) {
    const sqlite = await SqliteServer.make();
    const proxy = new DoublingProxy(sqlite.server.url);
    try {
      // The proxy discards one response of each lease call, so those tasks return only when their leases expire.
      // Some tasks lapse ten times in a row. With the default back-off, they would then wait for minutes.
      await sqlite.server.queue.configure('*', { backoffMs: 0 });
      const options = { keys: true, leaseMs: SHORT_LEASE_MS };
      const clients = twoClients(measure, await proxy.listen(), options);
      return await underLoad(this, measure, clients, async (note) => {
        await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
        note(`${proxy.requests} requests so far`);
      });
    } finally {
      await proxy.close();
      await sqlite.remove();
    }
  },
};

const DISK_MIB = 12;
const GROWN_MIB = 256;
/** Large payloads fill the disk quickly. */
const LARGE_BYTES = 20_000;
const REFUSALS = 10;

const fullDisk: SqliteScenario = {
  name: 'full-disk',
  about: 'disk full, then space again',
  async run(measure) {
    const directory = await mkdtemp(join(tmpdir(), 'ebbmark-disk-'));
    const disk = await makeSmallDisk(directory, DISK_MIB, GROWN_MIB);
    if (disk === null) throw new Error('neither mount nor prlimit can be used here');
    const sqlite = await SqliteServer.make({}, directory);
    const pid = sqlite.server.child.pid!;
    try {
      await disk.limit(pid);
      const clients = twoClients(measure, sqlite.server.url, { padBytes: LARGE_BYTES, batch: 20 });
      return await underLoad(this, measure, clients, async (note) => {
        const isFull = (history: History) => history.retried('store-unavailable') >= REFUSALS;
        await clients.until(`${REFUSALS} refusals`, PHASE_MS, isFull);
        const { acknowledged } = clients.history;
        await disk.grow(pid);
        const at = performance.now();
        await clients.acknowledge(1, PHASE_MS);
        const tookMs = performance.now() - at;
        note(`${disk.kind} of ${DISK_MIB} MiB, full after ${acknowledged} tasks`);
        note(`resumed ${shownMs([tookMs])} after it had space`);
      });
    } finally {
      await sqlite.remove();
      await disk.remove();
      await rm(directory, { recursive: true, force: true });
    }
  },
};

const wrongClock: SqliteScenario = {
  name: 'wrong-clock',
  about: 'server’s clock an hour ahead, then right again',
  async run(measure) {
    const sqlite = await SqliteServer.make({ preload: SHIFTED_CLOCK, env: { TEST_CLOCK_SHIFTS_MS: `${HOUR_MS},0` } });
    const { server } = sqlite;
    try {
      const clients = twoClients(measure, server.url);
      return await underLoad(this, measure, clients, async (note) => {
        const began = await clockOf(server);
        server.child.kill('SIGUSR2');
        // The server follows a clock jump only after the jump has lasted for a while.
        await until(SERVE_MS, async () => mustBe((await clockOf(server)) - began > HOUR_MS / 2));
        await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
        server.child.kill('SIGUSR2');
        await until(SERVE_MS, async () => {
          const before = await clockOf(server);
          const realMs = await longPoll(server);
          const speed = ((await clockOf(server)) - before) / realMs;
          // Reads the server's clock from the `enqueuedAt` of a new task.
          mustBe(speed > 0.49 && speed < 0.9);
        });
        note(`went an hour ahead, then ran at half speed`);
        note(`a long poll of 1 s took ${shownMs([await longPoll(server)])} meanwhile`);
      });
    } finally {
      await sqlite.remove();
    }
  },
};

/** The server's clock, as a task that is put in tells. */
async function clockOf({ queue }: ServerProcess): Promise<number> {
  const [put] = await queue.enqueue('clock', [{ payload: 0 }]);
  return (await queue.task('clock', put!.id!)).enqueuedAt;
}

function mustBe(is: boolean): void {
  if (!is) throw new Error('not yet');
}

/** Measures the real duration of an empty long poll of one second. */
async function longPoll({ queue }: ServerProcess): Promise<number> {
  const at = performance.now();
  await queue.lease({ topics: ['nothing-there'], waitMs: 1_000 });
  return performance.now() - at;
}

const restarted: SqliteScenario = {
  name: 'server-restarted',
  about: 'server stopped (SIGTERM) and started again',
  async run(measure) {
    const sqlite = await SqliteServer.make();
    try {
      const clients = twoClients(measure, sqlite.server.url, { keys: true, leaseMs: MEDIUM_LEASE_MS });
      return await underLoad(this, measure, clients, async (note) => {
        const tookMs: number[] = [];
        for (let index = 0; index < measure.kills; index++) {
          await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
          const at = performance.now();
          sqlite.server.child.kill('SIGTERM');
          await once(sqlite.server.child, 'close');
          await sqlite.restart();
          tookMs.push(performance.now() - at);
        }
        note(`${measure.kills} restarts; ready again ${shownMs(tookMs)} after the signal`);
      });
    } finally {
      await sqlite.remove();
    }
  },
};

export const SQLITE_SCENARIOS: readonly SqliteScenario[] = [
  serverKilled,
  restarted,
  workerKilled,
  workerPaused,
  doubled,
  fullDisk,
  wrongClock,
];
