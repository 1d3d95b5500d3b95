/** One to five servers that run the code of `cluster/` and `storage/cassandra/` on a simulated Cassandra. */
import type { QueueLogger } from '../../../../src/api/logger.ts';
import { auditStore } from '../../../../src/audit/audit.ts';
import type { AuditReport } from '../../../../src/audit/report.ts';
import { ClusterQueue } from '../../../../src/cluster/cluster-queue.ts';
import { KNOBS } from '../../../../src/core/knobs.ts';
import { throttledWarnings } from '../../../../src/core/throttled-warnings.ts';
import type { AuditableStore } from '../../../../src/storage/auditable-store.ts';
import { type Keyspace, startKeyspace } from '../../../../src/storage/cassandra/keyspace.ts';
import { takeKeyspace } from '../../../../src/storage/cassandra/open-store.ts';
import { ACTIVE, JOURNAL, SERVER, TIMER, wideTableOf } from '../../../../src/storage/cassandra/wide-tables.ts';
import { MemoryStore } from '../../../../src/storage/memory.ts';
import { auditStore as auditTables } from '../../../engine/support/audit.ts';
import type { AnyCall, UnansweredRpc, UnseenLease } from '../../history.ts';
import type { Random } from '../../random.ts';
import { topicsOf } from '../../scenario.ts';
import { CommitChecker } from '../../store-checks/commit-checker.ts';
import { GraceChecker } from '../../store-checks/grace-checker.ts';
import { Ledger } from '../../store-checks/ledger.ts';
import { UnseenAttempts } from '../../store-checks/unseen-attempts.ts';
import { CASSANDRA_LIMITS } from '../../wide-column/memory-database.ts';
import { ClockLags } from '../clock-lags.ts';
import type { DeploymentContext } from '../context.ts';
import {
  CLOCK_SPREAD_MS,
  DAY_MS,
  type Deployment,
  drawBudgets,
  leftovers,
  RETENTION_MS,
  WRITE_BEHIND_MS,
} from '../deployment.ts';
import { describeChange } from '../faults.ts';
import { EPOCH, type ServerProcess } from '../server-process.ts';
import type { Servers } from '../servers.ts';
import { SimulatedCassandra } from './cassandra.ts';
import { SimulatedConnection } from './connection.ts';
import { Nemesis } from './nemesis.ts';
import { Network } from './network.ts';

/**
 * How many tombstones a read may scan for each row of its page size. Healthy reads meet some too: one for each null
 * cell, and two for each deleted range.
 */
const TOMBSTONES_PER_ROW = 16;
/** The tables have all durable rows within this time, when no fault occurs. */
const WRITTEN_MS = 15_000;
/** Servers delete obsolete rows within this time. It allows for two passes of the journal cleaner. */
const GARBAGE_MS = 40_000;
/** The timers that an idle server may have: its periodic jobs, requests in flight, and a ping of each peer. */
const IDLE_TIMERS = 40;

export class KeyspaceDeployment implements Deployment {
  readonly cassandra: SimulatedCassandra;
  readonly network: Network;
  readonly clockLags = new ClockLags();
  readonly #context: DeploymentContext;
  readonly #checker = new CommitChecker(() => this.clockErrorMs);
  readonly #ledger: Ledger;
  readonly #grace: GraceChecker;
  readonly #attempts = new UnseenAttempts();
  readonly #nemesis: Nemesis;
  /**
   * The extreme errors of all servers' clocks so far. `least` is the furthest behind, and `most` the furthest ahead.
   */
  readonly #clockErrors = { least: 0, most: 0 };
  /** The error of each server's clock, when the server last read it. */
  readonly #aheadMs = new Map<ServerProcess, number>();

  constructor(context: DeploymentContext) {
    const { loop, faults, scenario, trace } = context;
    this.#context = context;
    this.#grace = new GraceChecker(scenario.shards);
    this.#ledger = new Ledger(this.#checker, scenario.shards, (shard) => this.#grace.moved(shard));
    // Scales the tombstone limit with the page size, so that a small simulation can reach it.
    const tombstones = (pageRows: number): number => TOMBSTONES_PER_ROW * pageRows;
    this.cassandra = new SimulatedCassandra(loop, faults, {
      limits: { ...CASSANDRA_LIMITS, tombstones },
      hasClockFaults: scenario.jumpEveryMs > 0,
      onApplied: (writer, mutations) => {
        const changes = this.#ledger.follow(mutations, EPOCH + loop.now);
        if (changes.length > 0) trace(() => `server ${writer.id}: commit ${changes.map(describeChange).join(', ')}`);
        this.#grace.committed(writer, changes);
        this.#attempts.committed(writer, changes, loop.now, this.#aheadMs.get(writer));
      },
    });
    this.network = new Network(loop, faults.random.fork(), trace);
    this.#nemesis = new Nemesis(context, this.cassandra, this.network);
  }

  get tables() {
    return this.#ledger.tables;
  }

  get clockErrorMs(): number {
    const { least, most } = this.#clockErrors;
    return this.cassandra.hasClockFaults ? most - least + 1 : 0;
  }

  async boot(process: ServerProcess, log: QueueLogger): Promise<ClusterQueue> {
    const { faults, scenario } = this.#context;
    const { random } = faults;
    const env = { ...process.environment, ...drawBudgets(random, scenario), hasRemoteWorkers: true };
    const context = { env, log, transport: this.network.transportOf(process) };
    const queue = await ClusterQueue.start(() => this.#open(process, log), context, random.pick([0, 5_000]));
    // A replacement often gets the address of a server that has died.
    const addresses = [1, 2, 3, process.id + 3].map((host) => `http://10.0.0.${host}`);
    const address = random.pick(addresses.filter((one) => !this.network.isInUse(one)));
    this.network.listen(address, process, queue.peers, log);
    process.onExit((how) => this.network.close(process, how));
    void queue.reachableAt(address);
    return queue;
  }

  clockOf(): number {
    return Math.floor(EPOCH + this.#context.loop.now);
  }

  injectFault(servers: Servers, random: Random): Promise<void> {
    return this.#nemesis.inject(servers, random);
  }

  compact(): void {
    this.cassandra.data.compact();
  }

  async check(): Promise<readonly string[]> {
    return (await auditTables(new MemoryStore(this.tables, () => 0))).map((fault) => `tables: ${fault}`);
  }

  /** Compares Cassandra's tables with the `Ledger`. Some runs first stop all servers and run `ebbmark audit`. */
  async checkRecovery(servers: Servers, random: Random): Promise<readonly string[]> {
    const { profile, servers: count } = this.#context.scenario;
    const jumpsMs = this.#nemesis.commonJumpsMs;
    if (this.clockErrorMs > CLOCK_SPREAD_MS + Math.max(...jumpsMs) - Math.min(...jumpsMs))
      return [`clock: the servers' clocks were ${this.clockErrorMs} ms apart`];
    if (profile === 'calm' || random.chance(0.7)) return this.#compareTables();
    const violations = await this.#stopAndAudit(servers);
    await servers.start(count);
    return violations;
  }

  async checkEnd(servers: Servers, random: Random): Promise<readonly string[]> {
    const { loop, scenario } = this.#context;
    // Purges all topics, because their dead letters would outlive `RETENTION_MS` and count as leftovers.
    for (const topic of topicsOf(scenario)) await servers.direct((queue) => queue.purge(topic));
    const violations: string[] = [];
    // Each freeze outlasts `RETENTION_MS`. A freeze of 25 days also lets Cassandra purge its tombstones.
    for (const ms of [3 * RETENTION_MS, 3 * RETENTION_MS, random.pick([1, 25]) * DAY_MS]) {
      violations.push(...(await this.#compareTables()));
      await servers.freezeAll(ms);
      await loop.sleep(2_000);
    }
    this.compact();
    // Sometimes kills a server, so that the next owner replays a journal that may be weeks old.
    if (random.chance(0.5)) servers.pick(random)?.process.exit('kill');
    await servers.untilHealthy();
    const queues = () => servers.running.map(({ queue }) => queue);
    violations.push(...(await loop.until(WRITTEN_MS + this.#timerCatchUpMs, () => leftovers(queues(), this.tables))));
    if (this.cassandra.data.rowsOf(ACTIVE).some(({ listedAt }) => listedAt === null))
      violations.push('tables: an expired marker has left a row in the active index');
    violations.push(...(await loop.until(GARBAGE_MS, () => this.#garbage())));
    for (const { process } of servers.running) {
      if (process.timers > IDLE_TIMERS) violations.push(`memory: an idle server has ${process.timers} timers`);
    }
    return [...violations, ...(await this.#stopAndAudit(servers))];
  }

  unansweredRpcs(): readonly UnansweredRpc[] {
    return this.network.unanswered;
  }

  get grantedBy(): ReadonlyMap<string, number> {
    return this.#attempts.grantedBy;
  }

  unseenLeases(calls: readonly AnyCall[]): readonly UnseenLease[] {
    return this.#attempts.leases(calls);
  }

  /** The violations that the commits alone show. Unlike `violations`, they need no history of calls. */
  get commitViolations(): readonly string[] {
    return [...this.#checker.violations, ...this.#grace.violations];
  }

  violations(calls: readonly AnyCall[]): readonly string[] {
    return [
      ...this.commitViolations,
      ...this.#nemesis.violations,
      ...this.#attempts.violations(calls),
      ...this.cassandra.data.warnings.slice(0, 1).map((warning) => `Cassandra: ${warning}`),
    ];
  }

  /** Opens the keyspace for a process, and watches the error of its clock. */
  async #open(process: ServerProcess, log: QueueLogger): Promise<Keyspace> {
    const runtime = process.environment;
    const database = new SimulatedConnection(process, this.cassandra, throttledWarnings(log, runtime.monotonic));
    const format = { shards: this.#context.scenario.shards, consistency: 'global', isNew: false };
    const keyspace = await startKeyspace({ database, runtime, log }, format);
    const [now, errors] = [keyspace.clock.now.bind(keyspace.clock), this.#clockErrors];
    keyspace.clock.now = () => {
      const time = now();
      const aheadMs = time - this.clockOf();
      this.#grace.clocks.set(process, time);
      this.#aheadMs.set(process, aheadMs);
      errors.least = Math.min(errors.least, aheadMs);
      errors.most = Math.max(errors.most, aheadMs);
      // Gives `clockLags` both the true time (`clockOf`) and the server's time. The checkers compare the servers'
      // timestamps with `Moment.clock`, which is the true time. So a lag between those two must be recorded too.
      for (const one of [this.clockOf(), time]) this.clockLags.read(this.#context.loop.now, one);
      return time;
    };
    return keyspace;
  }

  /** The stored position of each shard's timer reader. */
  get #timersFrom(): ReadonlyMap<unknown, number> {
    const roots = this.cassandra.data.rowsOf(wideTableOf('prefixCount'));
    return new Map(
      roots.flatMap(({ shard, timersFrom }) => (timersFrom === null ? [] : [[shard, timersFrom as number]])),
    );
  }

  /**
   * The extra time that the timer readers need after a freeze, if the run has shortened `timerPeriodMs`. A reader reads
   * one partition of the timer index per period. With periods of a minute instead of an hour, a frozen day costs 1,440
   * round trips instead of 24.
   */
  get #timerCatchUpMs(): number {
    const { knobs, rates } = this.#context.scenario;
    if (knobs.timerPeriodMs === undefined) return 0;
    const behindMs = this.clockOf() - Math.min(this.clockOf(), ...this.#timersFrom.values());
    return (behindMs / knobs.timerPeriodMs) * 3 * rates.delayMs;
  }

  /** Reports rows that should have been deleted, such as old journals. The ledger does not check these rows. */
  #garbage(): readonly string[] {
    const { data } = this.cassandra;
    const timersFrom = this.#timersFrom;
    // Checks for old journals only if the run has shortened `journalCleanerMs`, and left `timerPeriodMs` at its
    // default. Otherwise, waiting for the journal cleaner would take too many simulation steps.
    const { journalCleanerMs, timerPeriodMs } = this.#context.scenario.knobs;
    const isCleanerFast = journalCleanerMs !== undefined && timerPeriodMs === undefined;
    const journals = new Set(data.rowsOf(JOURNAL).map(({ server }) => server));
    const kinds = {
      'the timer index has a partition that its reader has passed': data
        .rowsOf(TIMER)
        .some(
          ({ shard, period }) =>
            ((period as number) + 1) * KNOBS.timerPeriodMs <= (timersFrom.get(shard!) ?? Number.POSITIVE_INFINITY),
        ),
      "a server's row has outlived its journal":
        isCleanerFast && data.rowsOf(SERVER).some(({ server }) => !journals.has(server)),
      'a journal remains two days after its last commit':
        isCleanerFast &&
        data
          .rowsOf(JOURNAL)
          .some(({ revision }) => revision !== null && (revision as number) / 1_000 < this.clockOf() - 2 * DAY_MS),
    };
    return Object.entries(kinds).flatMap(([what, isFound]) => (isFound ? `tables: ${what}` : []));
  }

  async #compareTables(): Promise<readonly string[]> {
    const { loop } = this.#context;
    const compare = () => this.#ledger.differences(this.cassandra.data, this.cassandra.now());
    let left = await loop.until(WRITTEN_MS, compare);
    if (left.length === 0) return [];
    // Reports only rows that differ from the ledger throughout `WRITE_BEHIND_MS`. A brief difference is normal: even
    // idle servers commit, and the tables get those rows later.
    await loop.until(WRITE_BEHIND_MS, () => {
      const subjects = new Set(compare().map(({ subject }) => subject));
      left = left.filter(({ subject }) => subjects.has(subject));
      return left;
    });
    return left.slice(0, 3).map(({ subject, fault }) => `tables: ${subject} ${fault}`);
  }

  async #stopAndAudit(servers: Servers): Promise<readonly string[]> {
    await servers.stopAll();
    const store = await takeKeyspace(await this.#open(servers.spawn(), { info() {}, warn() {}, error() {} }));
    const { rules } = await this.#audit(store).finally(() => store.close());
    const found = rules.map(({ rule, examples: [first] }) => `audit: ${rule} in ${first?.topic}: ${first?.detail}`);
    return [...found, ...(await this.#compareTables())];
  }

  /**
   * Audits the store. After a `late-timer` finding, waits until the store's clock has caught up with the highest clock
   * reading so far, and audits again. If the clocks were set back, the first finding can be false:
   * 1. A server sets the timer of a due task to the current time.
   * 2. The clocks are set back.
   * 3. The timer now lies in the future, so the audit reports it as late.
   */
  async #audit(store: AuditableStore): Promise<AuditReport> {
    const report = await auditStore(store);
    const lagMs = report.rules.some(({ rule }) => rule === 'late-timer') ? this.clockLags.lagOf(store.now()) : 0;
    if (lagMs === 0) return report;
    await this.#context.loop.sleep(lagMs);
    return auditStore(store);
  }
}
