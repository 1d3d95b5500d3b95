/**
 * Statements and transactions on the user's PostgreSQL database. Each has a time-out, even if the server falls silent.
 */
import { invalid } from '../core/errors.ts';
import { checkStatement, checkText, intercepted, transactionEnded, within } from './handle.ts';

/** The methods that Ebbmark needs of a client of `pg`. */
export interface PostgresClient {
  // biome-ignore lint/suspicious/noExplicitAny: as the types of `pg` have it
  query(text: string, values?: any[]): Promise<any>;
  release(error?: Error | boolean): void;
  on(event: 'error', listener: (error: Error) => void): unknown;
  off(event: 'error', listener: (error: Error) => void): unknown;
}

/** The methods that Ebbmark needs of a pool of `pg`. */
export interface PostgresPool<C extends PostgresClient> {
  readonly options?: { connectionTimeoutMillis?: number | undefined };
  connect(): Promise<C>;
  on(event: 'error', listener: () => void): unknown;
  listenerCount(event: 'error'): number;
}

export interface Result<R> {
  readonly rows: readonly R[];
  readonly rowCount: number | null;
}

/**
 * Runs user code with a handle (a proxy of the client), and then checks the transaction's deferred constraints. The
 * handle refuses all calls once the code has returned or thrown.
 */
export type Lend<C> = <A>(work: (handle: C) => A) => Promise<Awaited<A>>;

/**
 * The SQL that begins a transaction, in one round trip. It overrides `synchronous_commit = off`. With that setting, a
 * database crash could lose a commit after the queue has got the ack for its work.
 */
const begin = (isolation: string, timeoutMs: number): string => `
  BEGIN ${isolation};
  SET LOCAL statement_timeout = ${timeoutMs};
  SET LOCAL idle_in_transaction_session_timeout = ${timeoutMs};
  SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'`;

const SETTINGS = `SELECT current_setting('server_encoding') AS encoding, quote_literal(current_setting('search_path')) AS path`;

const CONNECT_MS = 30_000;
/** The SQLSTATE of a write on a standby. */
const READ_ONLY = '25006';
/** A statement that always fails. It is used to abort a transaction on purpose. */
const ABORT = 'SELECT 1 / 0';
/** The SQLSTATE with which PostgreSQL refuses statements in an aborted transaction. */
const ABORTED = '25P02';

const ignoredError = (): Error => new Error('a statement failed, and the function ignored its error');

export class Postgres<C extends PostgresClient> {
  readonly #pool: PostgresPool<C>;
  readonly #isolation: string;
  /** The SQL that restores the `search_path` that `prepare` saw. User code may change it on a pooled connection. */
  #restorePath = '';

  /** @param isolation the isolation level of transactions. Default: that of the database */
  constructor(pool: PostgresPool<C>, isolation?: 'READ COMMITTED') {
    this.#pool = pool;
    this.#isolation = isolation === undefined ? '' : `ISOLATION LEVEL ${isolation}`;
    // Ignores errors of idle connections, which the pool replaces. Without a listener, they would end the process.
    if (pool.listenerCount('error') === 0) pool.on('error', () => {});
    // Gives the pool a connect time-out. Without it, attempts to reach a silent server would fill the pool for ever.
    if (pool.options !== undefined) pool.options.connectionTimeoutMillis ||= CONNECT_MS;
  }

  /**
   * Remembers the `search_path`, with which each later transaction begins.
   *
   * Refuses a database that cannot hold every character. Such a database might fail to store the error text of a bad
   * record or task, which would then be retried for ever. SQL_ASCII is accepted, because it stores any bytes.
   * @throws QueueError `invalid-input`
   */
  async prepare(timeoutMs: number): Promise<void> {
    const { rows } = await this.query<{ readonly encoding: string; readonly path: string }>(timeoutMs, SETTINGS, []);
    const { encoding, path } = rows[0]!;
    this.#restorePath = `; SELECT set_config('search_path', ${path}, true)`;
    if (encoding === 'UTF8' || encoding === 'SQL_ASCII') return;
    throw invalid("the database's encoding", encoding, 'UTF8', "CREATE DATABASE shop ENCODING 'UTF8'");
  }

  /**
   * Runs one statement. It uses a transaction, so that PostgreSQL itself enforces the time-out. After a time-out in the
   * client alone, the statement would keep waiting for its lock, and each retry would tie up another connection.
   */
  query<R>(timeoutMs: number, text: string, values: readonly unknown[]): Promise<Result<R>> {
    return this.transaction(timeoutMs, (client) => client.query(text, [...values]));
  }

  /**
   * Runs a transaction. The server cancels a statement after `timeoutMs`, and closes a connection that is idle for this
   * time. So a paused process cannot keep its locks. The client ends the whole transaction after 1.5 times `timeoutMs`.
   */
  transaction<R>(timeoutMs: number, work: (client: C, lend: Lend<C>) => Promise<R>): Promise<R> {
    return this.#connected(1.5 * timeoutMs, async (client, checkout) => {
      await client.query(begin(this.#isolation, timeoutMs) + this.#restorePath);
      try {
        const answer = await work(client, (use) => lend(client, checkout, use));
        const { command } = await client.query('COMMIT');
        // PostgreSQL answers a COMMIT with ROLLBACK if an earlier statement of the transaction has failed.
        if (command !== 'COMMIT') throw ignoredError();
        return answer;
      } catch (error) {
        // Ignores a failed ROLLBACK. It fails only on a broken connection, which the pool discards.
        await client.query('ROLLBACK').catch(() => {});
        throw error;
      }
    });
  }

  /** Runs `work` on a connection of the pool. A time-out closes the connection, which rolls back its transaction. */
  async #connected<R>(ms: number, work: (client: C, checkout: Checkout) => Promise<R>): Promise<R> {
    const connecting = this.#pool.connect();
    const client = await within(ms, 'connecting to PostgreSQL', connecting).catch((error: unknown) => {
      connecting.then((late) => late.release()).catch(() => {});
      throw error;
    });
    let broken: Error | null = null;
    let isWorking = true;
    const checkout = { isReleased: false, isSpoiled: false };
    // A connection can break while no query is running. Without a listener, that would end the process.
    const onError = (error: Error): void => {
      broken ??= error;
    };
    client.on('error', onError);
    const working = work(client, checkout).finally(() => {
      isWorking = false;
    });
    try {
      return await within(ms, 'the transaction on PostgreSQL', working);
    } catch (error) {
      // Discards a connection to a read-only standby. After a failover, only a new connection reaches the primary.
      if ([error, Object(error).cause].some((one) => Object(one).code === READ_ONLY)) broken ??= error as Error;
      throw broken ?? error;
    } finally {
      checkout.isReleased = true;
      client.release(isWorking || broken !== null || checkout.isSpoiled);
      client.off('error', onError);
    }
  }
}

/** The state of a connection that was taken from the pool. */
interface Checkout {
  isReleased: boolean;
  /** Whether the pool must discard the connection. */
  isSpoiled: boolean;
}

async function lend<C extends PostgresClient, A>(
  client: C,
  checkout: Checkout,
  work: (handle: C) => A,
): Promise<Awaited<A>> {
  let isLent = true;
  let running = 0;
  const onSettled = (): void => void running--;
  const checkOpen = (): void => {
    if (!isLent || checkout.isReleased) throw transactionEnded();
  };
  const query = (args: readonly unknown[], call: (...args: unknown[]) => unknown): unknown => {
    const config = args[0] as { name?: string; text?: string; values?: unknown; submit?: unknown } | undefined;
    const check = (): void => {
      checkStatement(config?.text ?? config);
      checkText(Array.isArray(args[1]) ? args[1] : config?.values);
    };
    // Passes on a cursor or a COPY stream without wrapping it in a promise, because it reports through events.
    if (config?.submit !== undefined) {
      checkOpen();
      check();
      return call(...args);
    }
    const callback = args.at(-1);
    const answer = (async () => {
      checkOpen();
      try {
        check();
      } catch (refusal) {
        // Aborts the transaction too, so that it cannot commit even if the user's code ignores this rejection.
        await client.query(ABORT).catch(() => {});
        throw refusal;
      }
      return call(...args.filter((arg) => typeof arg !== 'function'));
    })();
    running++;
    answer.then(onSettled, (error: unknown) => {
      onSettled();
      // If pg fails to convert a value of a named statement, its cache of prepared statements becomes wrong. So this
      // discards the connection. Such an error has no `severity`, unlike the errors of the server.
      if (config?.name !== undefined && Object(error).severity === undefined) checkout.isSpoiled = true;
    });
    if (typeof callback !== 'function') return answer;
    // Supports the callback that query builders such as Knex pass. Errors go to that callback instead of being thrown,
    // because a throw inside one of pg's own callbacks would end the process.
    return void answer.then(
      (result) => callback(null, result),
      (error: unknown) => callback(error),
    );
  };
  const handle = intercepted(client, (method, args, call) => {
    if (method === 'query') return query(args, call);
    checkOpen();
    if (method === 'release' || method === 'end') throw new Error(`${method}() is not allowed in the transaction`);
    return call(...args);
  });
  try {
    const answer = await work(handle);
    // A running statement means that the user's code lacks an `await`. A commit now could store half of its work.
    if (running > 0) throw new Error('the function returned before its statements had ended; await each of them');
    isLent = false;
    // Checks deferred constraints now. COMMIT has no statement time-out, so it could wait for a lock for ever.
    await client.query('SET CONSTRAINTS ALL IMMEDIATE').catch((error: unknown) => {
      throw Object(error).code === ABORTED ? ignoredError() : error;
    });
    return answer;
  } finally {
    isLent = false;
  }
}
