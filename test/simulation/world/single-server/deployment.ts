/** The deployment that models SQLite: only one server runs at a time, because it locks the store. */
import type { QueueLogger } from '../../../../src/api/logger.ts';
import { EngineQueue } from '../../../../src/engine/engine-queue.ts';
import { MemoryStore } from '../../../../src/storage/memory.ts';
import type { TopicRow } from '../../../../src/storage/tables.ts';
import { auditStore } from '../../../engine/support/audit.ts';
import type { Random } from '../../random.ts';
import { type Scenario, topicsOf } from '../../scenario.ts';
import { CommitChecker } from '../../store-checks/commit-checker.ts';
import { compareWithRestart } from '../../store-checks/compare-with-restart.ts';
import { ClockLags } from '../clock-lags.ts';
import type { DeploymentContext } from '../context.ts';
import { type Deployment, drawBudgets, leftovers, RETENTION_MS } from '../deployment.ts';
import type { EventLoop } from '../event-loop.ts';
import type { Faults, Trace } from '../faults.ts';
import type { ServerProcess } from '../server-process.ts';
import type { Servers } from '../servers.ts';
import { Database, SimulatedStore } from './store.ts';

interface Running {
  readonly process: ServerProcess;
  readonly queue: EngineQueue;
  readonly store: SimulatedStore;
}

/** The time within which a commit is durable when there are no faults. */
const COMMIT_MS = 1_000;

export class SingleServerDeployment implements Deployment {
  readonly clockLags = new ClockLags();
  readonly #loop: EventLoop;
  readonly #faults: Faults;
  readonly #trace: Trace;
  readonly #scenario: Scenario;
  readonly #checker: CommitChecker;
  readonly #database: Database;
  #running: Running | null = null;
  /** The number of commits that are scheduled but not yet sent. */
  #soon = 0;

  constructor({ loop, faults, scenario, trace }: DeploymentContext) {
    this.#loop = loop;
    this.#faults = faults;
    this.#trace = trace;
    this.#scenario = scenario;
    this.#checker = new CommitChecker(() => this.clockErrorMs);
    this.#database = new Database(this.#checker);
  }

  get tables() {
    return this.#database.tables;
  }

  /**
   * The most that a restart has set the clock back. Clocks differ in no other way, because only one server runs at a
   * time, and a running server's clock never goes back.
   */
  get clockErrorMs(): number {
    return this.#scenario.jumpEveryMs === 0 ? 0 : this.clockLags.mostMs + 1;
  }

  async boot(process: ServerProcess, log: QueueLogger): Promise<EngineQueue> {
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
    const budgets = drawBudgets(this.#faults.random, this.#scenario);
    const hasRemoteWorkers = this.#faults.random.chance(0.5);
    const env = { ...process.environment, ...budgets, hasRemoteWorkers, soon, now: () => this.clockOf(process) };
    const queue = await EngineQueue.start(store, env, log);
    if (process.alive) this.#running = { process, queue, store };
    return queue;
  }

  clockOf(process: ServerProcess): number {
    return this.clockLags.read(this.#loop.now, process.environment.now());
  }

  violations(): readonly string[] {
    return this.#checker.violations;
  }

  async check(): Promise<readonly string[]> {
    const faults = await auditStore(new MemoryStore(this.tables, () => 0));
    return [...faults.map((fault) => `tables: ${fault}`), ...(await this.#compare())];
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
    const { segmentSize, yields } = this.#scenario;
    // The comparison needs time to stand still.
    store.isInstant = true;
    process.yields = 0;
    try {
      // Repeats the comparison if a task changed meanwhile, which makes the copy stale. That can happen once per topic:
      // a query loads an evicted topic with a due task, and a waiting worker leases that task.
      for (let repeats = this.#topics.length; ; repeats--) {
        const [copy, { taskCommits }] = [this.#database.copy(this.#topics), store];
        const differences = await compareWithRestart(queue, process, copy, segmentSize, this.#topics);
        if (store.taskCommits === taskCommits || repeats === 0) return differences;
      }
    } finally {
      store.isInstant = false;
      process.yields = yields;
    }
  }

  async checkEnd(servers: Servers, random: Random): Promise<readonly string[]> {
    this.#database.walkDelayMs = RETENTION_MS / 10;
    // Purge the dead letters, which outlive the retention.
    for (const topic of this.#topics) await servers.direct((queue) => queue.purge(topic));
    const { rates } = this.#faults;
    const isRestarting = random.chance(0.3);
    for (let round = 0; round < 6; round++) {
      // Injects faults while the retention passes, to check that the server still deletes old tasks. The first two
      // rounds have store errors. With `isRestarting`, each round also kills the server.
      this.#faults.rates = round < 2 ? { ...rates, unavailable: 0.05 } : rates;
      if (isRestarting) servers.pick(random)?.process.exit('kill');
      await this.#loop.sleep(RETENTION_MS * 0.625);
    }
    // Waits up to `COMMIT_MS` for leftovers to go. A background job may just have loaded a topic, and only the next
    // commit evicts it.
    const violations = await this.#loop.until(COMMIT_MS, () => leftovers([this.#running!.queue], this.tables));
    await servers.stopAll();
    return violations;
  }

  get #topics(): readonly string[] {
    return topicsOf(this.#scenario);
  }
}
