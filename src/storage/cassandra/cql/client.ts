/**
 * The client for a Cassandra cluster. It gives each request a consistency level and a time-out, and limits their
 * concurrency. Reads and plain writes use a quorum. Conditional writes use the matching serial level.
 *
 * The driver must never retry a request. A repeated conditional write could be refused although the first attempt was
 * applied. So the retry policy passes each error up, and no statement is marked as idempotent.
 */
import cassandra, { type Client, type Host, type QueryOptions } from 'cassandra-driver';
import { withTimeout } from '../../../core/runtime.ts';
import { Semaphore } from '../../../core/semaphore.ts';
import { throttledWarnings, type Warn } from '../../../core/throttled-warnings.ts';
import { StoreUnavailableError } from '../../store.ts';
import { type Access, type CassandraAddress, describeAddress } from './address.ts';
import { keepHosts, onKeyspaceAltered, serializeRefreshes } from './control-connection.ts';
import { datacentersOf, RingOrderPolicy } from './coordinator-policy.ts';
import { coordinatorOf, isWorthAnotherTry, storeError, wasSilent } from './driver-errors.ts';
import { closeOnFrameErrors } from './frame-errors.ts';
import { systemRuntime } from './system-runtime.ts';

/**
 * The driver's request time-out. It exceeds Cassandra's own time-outs (2 s for writes, 5 s for reads), so that
 * Cassandra's more informative error arrives first.
 */
const REQUEST_MS = 6_000;
const CONNECT_MS = 5_000;
/** The time-out of a whole call. The driver's own time-outs miss some waits, such as the wait for a connection. */
const CALL_MS = 20_000;
/** The time-out of a schema change, which waits for all nodes. */
const DEFINE_MS = 30_000;
/** The delay between attempts to reconnect to a node. */
const RECONNECT_MS = { first: 250, most: 500 } as const;
/** The maximum number of attempts for a read or an unconditional write. */
const ATTEMPTS = 3;
/**
 * The client retries a request only within this time after the first attempt. A later retry means that the process was
 * paused. Peers may have fenced this server meanwhile, and a fenced server must not write.
 */
const RETRY_WITHIN_MS = ATTEMPTS * CALL_MS;
/** The maximum number of concurrent requests. The driver refuses more than 2,048 on one connection. */
const MAX_REQUESTS = 1_024;
/** The default page size. With small payloads, a page stays below a megabyte. */
const PAGE_ROWS = 500;

export type Row = Readonly<Record<string, unknown>>;

/** A statement and its values. `undefined` leaves a column unchanged. */
export interface Statement {
  readonly query: string;
  readonly params: readonly unknown[];
}

export interface ReadOptions {
  readonly serial?: boolean | undefined;
  readonly pageRows?: number;
}

export class CqlClient {
  readonly name: string;
  readonly keyspace: string;
  /** Logs a throttled warning. */
  readonly warn: Warn;
  readonly #client: Client;
  readonly #policy: RingOrderPolicy;
  readonly #quorum: number;
  readonly #serial: number;
  readonly #inFlight = new Set<Promise<unknown>>();
  readonly #slots = new Semaphore(MAX_REQUESTS);
  #closing: Promise<void> | null = null;
  /** The latest run of the `onAltered` check, after an `ALTER KEYSPACE`. Reads wait for it before they return. */
  #checking: Promise<void> = Promise.resolve();
  /** Why the client refuses all requests. Null: it has not halted. */
  #haltReason: string | null = null;

  private constructor(address: CassandraAddress, access: Access, log: { warn: Warn }) {
    const { consistencies } = cassandra.types;
    const isLocal = address.consistency === 'local';
    this.name = describeAddress(address);
    this.keyspace = address.keyspace;
    this.warn = throttledWarnings(log, systemRuntime.monotonic);
    this.#quorum = isLocal ? consistencies.localQuorum : consistencies.quorum;
    this.#serial = isLocal ? consistencies.localSerial : consistencies.serial;
    this.#policy = new RingOrderPolicy(address.dc, address.consistency);
    this.#client = new cassandra.Client({
      contactPoints: address.hosts.map((host) => `${host}:${address.port}`),
      // Pins the protocol version. During a negotiation, the driver can free a stream id twice, and then a request
      // hangs.
      protocolOptions: { port: address.port, maxVersion: cassandra.types.protocolVersion.v4 },
      ...access,
      policies: {
        loadBalancing: this.#policy,
        retry: new cassandra.policies.retry.FallthroughRetryPolicy(),
        reconnection: new cassandra.policies.reconnection.ExponentialReconnectionPolicy(
          RECONNECT_MS.first,
          RECONNECT_MS.most,
          false,
        ),
      },
      queryOptions: { consistency: this.#quorum, serialConsistency: this.#serial, isIdempotent: false, prepare: true },
      socketOptions: { readTimeout: REQUEST_MS, connectTimeout: CONNECT_MS },
      // The store copies payloads right after reading, so the driver need not.
      encoding: { copyBuffer: false },
    });
    keepHosts(this.#client);
    closeOnFrameErrors();
    serializeRefreshes(this.#client, (err) => this.warn({ err }, 'failed to reconnect to Cassandra; will retry'));
  }

  /**
   * Connects to a cluster.
   * @throws StoreUnavailableError if no node can be reached
   * @throws QueueError if the datacenter does not exist
   */
  static async connect(
    address: CassandraAddress,
    access: Access,
    log: { warn: Warn } = { warn() {} },
  ): Promise<CqlClient> {
    const client = new CqlClient(address, access, log);
    try {
      await withTimeout(systemRuntime, client.#client.connect(), DEFINE_MS + CALL_MS, timedOut);
      return client;
    } catch (error) {
      await client.close();
      throw storeError(error, client.name);
    }
  }

  /** The datacenter of this server. */
  get dc(): string {
    return this.#policy.dc ?? '';
  }

  /** The names of all datacenters of the cluster. */
  get datacenters(): readonly string[] {
    return datacentersOf(this.#client.hosts);
  }

  /** The number of nodes in a datacenter, including those that are down. */
  nodesIn(dc: string): number {
    return this.#client.hosts.values().filter(({ datacenter }) => datacenter === dc).length;
  }

  /** The live nodes that this server uses: local nodes first, and nodes with a recent time-out last. */
  get hosts(): readonly Host[] {
    return this.#policy.plan(this.keyspace, null).filter((host) => host.isUp());
  }

  /** Reads all pages of a query. If a node does not answer, it retries on the next one. */
  async rows(
    query: string,
    params: readonly unknown[],
    { serial, pageRows }: ReadOptions = {},
  ): Promise<readonly Row[]> {
    const options = { consistency: serial ? this.#serial : this.#quorum, fetchSize: pageRows ?? PAGE_ROWS };
    let result = await this.#page(query, params, options);
    if (result.pageState === null || result.pageState === undefined) return result.rows;
    const rows: Row[] = [...result.rows];
    while (result.pageState) {
      const { pageState } = result;
      result = await this.#page(query, params, { ...options, pageState });
      rows.push(...result.rows);
    }
    return rows;
  }

  /** Reads rows from one node, because system tables differ between nodes. */
  async rowsOf(host: Host, query: string): Promise<readonly Row[]> {
    const { one } = cassandra.types.consistencies;
    try {
      return (await this.#run(() => this.#client.execute(query, [], { host, consistency: one, prepare: false }))).rows;
    } catch (error) {
      throw storeError(error, this.name);
    }
  }

  /** Refreshes the driver's map of replicas. If another server has just created the keyspace, the map may lack it. */
  async learnReplicas(): Promise<void> {
    await this.#run(() => this.#client.metadata.refreshKeyspace(this.keyspace)).catch((error: unknown) => {
      throw storeError(error, this.name);
    });
  }

  /** Writes one unconditional batch, and retries it if the node does not answer. The statements must be idempotent. */
  async write(statements: readonly Statement[]): Promise<void> {
    await this.#withRetries(() => this.#send(statements));
  }

  /**
   * Sends conditional statements as one batch, without a retry.
   * @returns the response. The column `[applied]` of its first row says whether the condition held
   * @throws the driver's error. `verdictOf` classifies it
   */
  async conditional(statements: readonly Statement[]): Promise<readonly Row[]> {
    return (await this.#run(() => this.#send(statements))).rows;
  }

  /**
   * Runs a statement that changes the schema. All servers of a datacenter use the same node for that, because two nodes
   * could give a new table different ids.
   */
  async define(statement: string): Promise<void> {
    const [host] = this.hosts;
    const options: QueryOptions = { prepare: false, readTimeout: DEFINE_MS, ...(host === undefined ? {} : { host }) };
    const { info } = await this.#run(() => this.#client.execute(statement, [], options), DEFINE_MS + CALL_MS).catch(
      (error) => {
        throw storeError(error, this.name);
      },
    );
    if (!(info as { isSchemaInAgreement?: boolean }).isSchemaInAgreement) {
      throw new StoreUnavailableError(`${this.name}: the nodes do not agree on the schema. One of them may be down`);
    }
  }

  /**
   * Runs `check` after each `ALTER KEYSPACE`. Reads hold back their results until `check` has ended.
   * @param check must not reject
   */
  onAltered(check: () => Promise<void>): void {
    onKeyspaceAltered(this.#client, this.keyspace, () => {
      this.#checking = this.#checking.then(check);
    });
  }

  /** Logs the reason, and refuses all later requests with it. Running reads fail too. */
  halt(reason: string): void {
    if (this.#haltReason === null) this.warn({ keyspace: this.keyspace }, reason);
    this.#haltReason ??= reason;
  }

  get isClosed(): boolean {
    return this.#closing !== null;
  }

  /** Waits for running requests, then closes the connections. A second call does no harm. */
  close(): Promise<void> {
    this.#closing ??= Promise.allSettled(this.#inFlight).then(() =>
      withTimeout(systemRuntime, this.#client.shutdown(), CONNECT_MS, timedOut).catch(() => {}),
    );
    return this.#closing;
  }

  async #page(query: string, params: readonly unknown[], options: QueryOptions): Promise<cassandra.types.ResultSet> {
    const page = await this.#withRetries(() => this.#client.execute(query, params as unknown[], options));
    await this.#checking;
    this.#assertNotHalted();
    return page;
  }

  #assertNotHalted(): void {
    if (this.#haltReason !== null) throw new StoreUnavailableError(`${this.name}: ${this.#haltReason}`);
  }

  #send(statements: readonly Statement[]): Promise<cassandra.types.ResultSet> {
    const [first] = statements;
    if (statements.length === 1) return this.#client.execute(first!.query, first!.params as unknown[]);
    // The batch need not be logged, because the journal makes commits atomic.
    return this.#client.batch(statements as { query: string; params: unknown[] }[], { prepare: true, logged: false });
  }

  async #withRetries<T>(send: () => Promise<T>): Promise<T> {
    const retryUntil = systemRuntime.wall() + RETRY_WITHIN_MS;
    for (let left = ATTEMPTS - 1; ; left--) {
      try {
        return await this.#run(send);
      } catch (error) {
        if (left === 0 || systemRuntime.wall() > retryUntil || !isWorthAnotherTry(error))
          throw storeError(error, this.name);
      }
    }
  }

  async #run<T>(send: () => Promise<T>, ms = CALL_MS): Promise<T> {
    if (this.#closing !== null) throw new StoreUnavailableError(`${this.name} is closed`);
    this.#assertNotHalted();
    const run = this.#slots.run(() => withTimeout(systemRuntime, send(), ms, timedOut));
    this.#inFlight.add(run);
    try {
      const result = await run;
      const warnings = (result as Partial<cassandra.types.ResultSet> | undefined)?.info?.warnings;
      if (warnings) this.warn({ warnings }, 'Cassandra has sent a warning');
      return result;
    } catch (error) {
      const coordinator = coordinatorOf(error);
      if (coordinator !== null && wasSilent(error)) this.#policy.suspect(coordinator);
      throw error;
    } finally {
      this.#inFlight.delete(run);
    }
  }
}

/** Creates a time-out error. `verdictOf` treats it like the driver's own: the outcome is unknown. */
const timedOut = (message: string): Error => new cassandra.errors.OperationTimedOutError(message);
