/**
 * The connection to a Cassandra cluster. It sets the consistency level of each kind of call: quorums, and a serial level for
 * conditional writes (see `consistency` in the address).
 *
 * The driver must not retry by itself. If it repeated a conditional write, the answer could be "refused" although the first
 * try was applied. So its retry policy returns every error, and no statement is marked as idempotent.
 */
import cassandra, { type Client, type Host, type QueryOptions } from 'cassandra-driver';
import { StoreUnavailableError } from '../store.ts';
import type { Access, CassandraAddress } from './address.ts';
import { describeAddress } from './address.ts';
import { serializeRefreshes } from './control-connection.ts';
import { RingOrderPolicy } from './coordinator-policy.ts';
import { coordinatorOf, isWorthAnotherTry, storeError, wasSilent } from './driver-errors.ts';

/** Longer than Cassandra's own timeouts (2 s for writes, 5 s for reads). Its answer says more than a timeout here. */
const REQUEST_MS = 6_000;
const CONNECT_MS = 5_000;
/** The driver's timeouts do not cover all of its waits, such as for a connection. This one covers a whole call. */
const CALL_MS = 20_000;
/** A change of the schema waits until all nodes have it. */
const DEFINE_MS = 30_000;
/** The delay between attempts to reconnect to a node. */
const RECONNECT_MS = { first: 250, most: 500 } as const;
/** How many nodes get a read, or a write that is safe to repeat, before it fails. */
const TRIES = 3;
/** The most requests at the same time. Others wait. The driver refuses more than 2,048 on a connection. */
const AT_ONCE = 1_024;
/** Rows in one page of an answer. With small payloads, a page is less than a megabyte. */
export const PAGE_ROWS = 500;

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

interface Warnings {
  warn(fields: object, message: string): void;
}

export class Cluster {
  readonly name: string;
  readonly keyspace: string;
  readonly #client: Client;
  readonly #policy: RingOrderPolicy;
  readonly #quorum: number;
  readonly #serial: number;
  readonly #underWay = new Set<Promise<unknown>>();
  #sent = 0;
  readonly #waiting: (() => void)[] = [];
  #closing: Promise<void> | null = null;

  private constructor(address: CassandraAddress, access: Access, log: Warnings | undefined) {
    const { consistencies } = cassandra.types;
    const isLocal = address.consistency === 'local';
    this.name = describeAddress(address);
    this.keyspace = address.keyspace;
    this.#quorum = isLocal ? consistencies.localQuorum : consistencies.quorum;
    this.#serial = isLocal ? consistencies.localSerial : consistencies.serial;
    this.#policy = new RingOrderPolicy(address.dc, address.consistency);
    this.#client = new cassandra.Client({
      contactPoints: address.hosts.map((host) => `${host}:${address.port}`),
      // If the driver has to negotiate the version, it can free a stream id twice. Two requests then share it, and one hangs.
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
        // No timestamps from the driver. The coordinator of a partition gives plain writes their time.
        ...({ timestampGeneration: null } as object),
      },
      queryOptions: { consistency: this.#quorum, serialConsistency: this.#serial, isIdempotent: false, prepare: true },
      socketOptions: { readTimeout: REQUEST_MS, connectTimeout: CONNECT_MS },
      // The store copies payloads right after reading, so the driver need not.
      encoding: { copyBuffer: false },
    });
    serializeRefreshes(this.#client, (err) => log?.warn({ err }, 'failed to reconnect to Cassandra; will retry'));
  }

  /**
   * @throws StoreUnavailableError if no node can be reached
   * @throws QueueError if the datacenter does not exist
   */
  static async connect(address: CassandraAddress, access: Access, log?: Warnings): Promise<Cluster> {
    const cluster = new Cluster(address, access, log);
    try {
      await inTime(cluster.#client.connect(), DEFINE_MS + CALL_MS);
      return cluster;
    } catch (error) {
      await cluster.close();
      throw storeError(error, cluster.name);
    }
  }

  /** The datacenter of this server. */
  get dc(): string {
    return this.#policy.dc ?? '';
  }

  /** The nodes that are up, always in the same order. */
  get hosts(): readonly Host[] {
    return this.#policy.plan(this.keyspace, null).filter((host) => host.isUp());
  }

  /** Reads all rows, page by page. If a node does not answer, the next one is asked. */
  async rows(
    query: string,
    params: readonly unknown[],
    { serial, pageRows }: ReadOptions = {},
  ): Promise<readonly Row[]> {
    const options = { consistency: serial ? this.#serial : this.#quorum, fetchSize: pageRows ?? PAGE_ROWS };
    let result = await this.#repeating(() => this.#client.execute(query, params as unknown[], options));
    if (result.pageState === null || result.pageState === undefined) return result.rows;
    const rows: Row[] = [...result.rows];
    while (result.pageState) {
      const { pageState } = result;
      result = await this.#repeating(() => this.#client.execute(query, params as unknown[], { ...options, pageState }));
      rows.push(...result.rows);
    }
    return rows;
  }

  /**
   * Reads one page of a whole table, in the order of the ring.
   * @param after `next` of the page before. It is valid only for the same query. Null: the first page
   */
  async page(
    query: string,
    after: string | null,
    limit: number,
  ): Promise<{ readonly rows: readonly Row[]; readonly next: string | null }> {
    const options = { consistency: this.#quorum, fetchSize: limit, ...(after === null ? {} : { pageState: after }) };
    const result = await this.#repeating(() => this.#client.execute(query, [], options));
    return { rows: result.rows, next: result.pageState ?? null };
  }

  /** Reads rows from one node. For system tables, which differ from node to node. */
  async rowsOf(host: Host, query: string): Promise<readonly Row[]> {
    const { one } = cassandra.types.consistencies;
    try {
      return (await this.#run(() => this.#client.execute(query, [], { host, consistency: one, prepare: false }))).rows;
    } catch (error) {
      throw storeError(error, this.name);
    }
  }

  /** Refreshes the driver's list of replicas. Needed if another server has just created the keyspace. */
  async learnReplicas(): Promise<void> {
    await this.#run(() => this.#client.metadata.refreshKeyspace(this.keyspace)).catch((error: unknown) => {
      throw storeError(error, this.name);
    });
  }

  /** Writes one batch without a condition. The writes must be safe to repeat. */
  async write(statements: readonly Statement[]): Promise<void> {
    await this.#repeating(() => this.#send(statements));
  }

  /**
   * Sends conditional statements once, as one batch.
   * @returns the rows of the answer. The column `[applied]` of the first says whether the write was applied
   * @throws the error of the driver. `verdictOf` explains it
   */
  async conditional(statements: readonly Statement[]): Promise<readonly Row[]> {
    return (await this.#run(() => this.#send(statements))).rows;
  }

  /**
   * Changes the schema, always through the same node. If two nodes create a table at the same time, the cluster gets
   * two tables.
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

  get isClosed(): boolean {
    return this.#closing !== null;
  }

  /** Waits for running requests, then closes the connection. It is safe to call it again. */
  close(): Promise<void> {
    this.#closing ??= Promise.allSettled(this.#underWay).then(() =>
      inTime(this.#client.shutdown(), CONNECT_MS).catch(() => {}),
    );
    return this.#closing;
  }

  #send(statements: readonly Statement[]): Promise<cassandra.types.ResultSet> {
    const [first] = statements;
    if (statements.length === 1) return this.#client.execute(first!.query, first!.params as unknown[]);
    // Not logged: the journal makes commits atomic.
    return this.#client.batch(statements as { query: string; params: unknown[] }[], { prepare: true, logged: false });
  }

  async #repeating<T>(send: () => Promise<T>): Promise<T> {
    for (let left = TRIES - 1; ; left--) {
      try {
        return await this.#run(send);
      } catch (error) {
        if (left === 0 || !isWorthAnotherTry(error)) throw storeError(error, this.name);
      }
    }
  }

  async #inTurn<T>(send: () => Promise<T>): Promise<T> {
    if (this.#sent < AT_ONCE) this.#sent++;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      return await send();
    } finally {
      const next = this.#waiting.shift();
      if (next === undefined) this.#sent--;
      else next();
    }
  }

  async #run<T>(send: () => Promise<T>, ms = CALL_MS): Promise<T> {
    if (this.#closing !== null) throw new StoreUnavailableError(`${this.name} is closed`);
    const run = this.#inTurn(() => inTime(send(), ms));
    this.#underWay.add(run);
    try {
      return await run;
    } catch (error) {
      const coordinator = coordinatorOf(error);
      if (coordinator !== null && wasSilent(error)) this.#policy.suspect(coordinator);
      throw error;
    } finally {
      this.#underWay.delete(run);
    }
  }
}

/** Rejects like a timeout of the driver if the call takes longer. Its outcome is unknown then. */
function inTime<T>(call: Promise<T>, ms: number): Promise<T> {
  return new Promise((resolve, reject) => {
    const late = (): void => reject(new cassandra.errors.OperationTimedOutError(`no answer within ${ms} ms`));
    const timer = setTimeout(late, ms);
    call.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
