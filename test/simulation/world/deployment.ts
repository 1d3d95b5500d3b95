/**
 * A deployment is the system under test: one database, and one engine at a time on it. It boots the engine, and runs
 * the checks that need access to the tables.
 */
import { DEAD_TIER } from '../../../src/core/bounds.ts';
import { EngineQueue } from '../../../src/engine/queue.ts';
import { MemoryStore } from '../../../src/storage/memory.ts';
import type { CheckpointRow, TopicRow } from '../../../src/storage/tables.ts';
import { auditStore } from '../../engine/support/audit.ts';
import type { Scenario } from '../scenario.ts';
import { CommitChecker } from '../store-checks/commit-checker.ts';
import { compareWithRestart } from '../store-checks/compare-with-restart.ts';
import type { Boot } from './cluster.ts';
import type { EventLoop } from './event-loop.ts';
import type { Faults, Trace } from './faults.ts';
import type { ServerProcess } from './server-process.ts';
import { Database, SimulatedStore } from './store.ts';

/** The retention of all topics in the simulator. */
const RETENTION_MS = 300_000;

interface Running {
  readonly process: ServerProcess;
  readonly queue: EngineQueue;
  readonly store: SimulatedStore;
}

export class Deployment {
  readonly takeOverMs = 0;
  readonly checkEveryMs = 1_000;
  readonly #loop: EventLoop;
  readonly #faults: Faults;
  readonly #trace: Trace;
  readonly #scenario: Scenario;
  readonly #checker: CommitChecker;
  readonly #database: Database;
  #running: Running | null = null;
  /** The number of commits that are scheduled but not yet sent. */
  #soon = 0;
  /** The number of comparisons with a restarted server. */
  compared = 0;

  constructor(loop: EventLoop, faults: Faults, scenario: Scenario, clockErrorMs: number, trace: Trace) {
    this.#loop = loop;
    this.#faults = faults;
    this.#trace = trace;
    this.#scenario = scenario;
    this.#checker = new CommitChecker(clockErrorMs);
    this.#database = new Database(this.#checker);
  }

  readonly boot: Boot = async (process, log) => {
    this.#running = null;
    const store = new SimulatedStore(process, this.#database, {
      loop: this.#loop,
      faults: this.#faults,
      trace: this.#trace,
      segmentSize: this.#scenario.segmentSize,
    });
    const soon = (call: () => void): void => {
      if (store.isInstant) {
        queueMicrotask(call);
        return;
      }
      this.#soon++;
      // Delay the commit by up to a millisecond, so that calls which arrive meanwhile join it.
      this.#loop.after(this.#faults.random.next(), () => {
        this.#soon--;
        process.receive(call);
      });
    };
    // Small caches force the engine to evict and reload rows.
    const cacheBytes = this.#faults.random.pick([0, 10_000, 50_000, 64 * 1024 * 1024]);
    const idleTopics = this.#faults.random.pick([0, 1, 10_000]);
    const scanner = { intervalMs: this.#faults.random.pick([300, 2_000, 10_000]) * this.#scenario.timeScale };
    const queue = await EngineQueue.start(
      store,
      { ...process.environment, soon, cacheBytes, idleTopics, scanner },
      log,
    );
    if (process.alive) this.#running = { process, queue, store };
    return queue;
  };

  get violations(): readonly string[] {
    return this.#checker.violations;
  }

  async check(): Promise<readonly string[]> {
    return [...(await this.auditTables()), ...(await this.#compare())];
  }

  /** Compares memory with the tables. Skips the check while a commit or a read is in flight. */
  async #compare(): Promise<readonly string[]> {
    const running = this.#running;
    if (running === null || this.#soon > 0 || !running.store.isIdle) return [];
    const { process, queue, store } = running;
    if (!process.alive || process.paused) return [];
    // Skip the check during a purge, because a fresh server would finish the purge first.
    const rows = this.#database.tables.page('topic', null, Number.POSITIVE_INFINITY) as readonly TopicRow[];
    if (rows.some(({ purging }) => purging === 1)) return [];
    this.compared++;
    const { segmentSize } = this.#scenario;
    store.isInstant = true;
    try {
      return await compareWithRestart(queue, process, this.#database.copy(this.#topics), segmentSize, this.#topics);
    } finally {
      store.isInstant = false;
    }
  }

  /** Waits out the retention, and checks that no task remains in memory or in the tables. */
  async checkCleanup(): Promise<readonly string[]> {
    if (this.#running === null) return ['memory: no server runs at the end'];
    this.#database.walkDelayMs = RETENTION_MS / 10;
    // Purge the dead letters, which outlive the retention.
    for (const topic of this.#topics) await this.#running.queue.purge(topic);
    // Refuse some commits, to check that the engine retries its deletions.
    const { rates } = this.#faults;
    this.#faults.rates = { ...rates, unavailable: 0.05 };
    await this.#loop.sleep(RETENTION_MS * 1.2);
    this.#faults.rates = rates;
    await this.#loop.sleep(RETENTION_MS * 2.5);
    // Read `#running` again: a pending crash may have replaced the server.
    const { activeTopics, ready, delayed, leased, dead } = this.#running.queue.status();
    const { tables } = this.#database;
    const left = {
      ...{ activeTopics, ready, delayed, leased, dead },
      tasks: tables.page('task', null, Number.POSITIVE_INFINITY).length,
      delayedRows: tables.page('delayed', null, Number.POSITIVE_INFINITY).length,
    };
    return Object.entries(left).flatMap(([what, count]) =>
      count === 0 ? [] : [`memory: ${what} is ${count}, though the retention of all tasks is over`],
    );
  }

  get #topics(): readonly string[] {
    const { topics, schedule } = this.#scenario;
    return [...topics.map(({ name }) => name), ...(schedule === null ? [] : [schedule.topic])];
  }

  async auditTables(): Promise<readonly string[]> {
    const faults = await auditStore(new MemoryStore(this.#database.tables, () => 0));
    return faults.map((fault) => `tables: ${fault}`);
  }

  isSettled(): boolean {
    const logs = this.#database.tables.page('checkpoint', null, Number.POSITIVE_INFINITY) as readonly CheckpointRow[];
    return logs.every(({ tier, ready, delayed, leased }) => tier === DEAD_TIER || ready + delayed + leased === 0);
  }
}
