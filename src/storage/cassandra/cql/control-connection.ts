/**
 * The control connection is the driver's private connection for events and metadata. This file has all uses of it.
 *
 * `serializeRefreshes` works around a bug in cassandra-driver 4.10 that ends the process. If the control connection
 * reconnects through the contact points, the driver registers its health listeners twice: in `_initializeConnection`,
 * and again in `_refresh`. The next failure then starts two refreshes. Each sets `connection` and `host` to null while
 * the other uses them. The TypeError is an unhandled rejection, because a timer started the refresh.
 *
 * `keepHosts` works around a leak on the same path. The driver replaces the contact point's `Host` with a new one, and
 * never closes the pool of the old one. That pool keeps the process alive after `shutdown`.
 */
import type { Client } from 'cassandra-driver';

interface DriverHost {
  setUp(): void;
  shutdown(): Promise<void>;
}

interface ControlConnection {
  readonly hosts: { get(endpoint: string): DriverHost | undefined };
  /** The node at the other end of the control connection. Null: not connected. */
  readonly host: DriverHost | null;
  readonly _isShuttingDown: boolean;
  /** Stores what a node says about itself. @param isNew if true, the driver creates a new `Host` for the node */
  _setLocalInfo(isNew: boolean, isCurrent: boolean, connection: { readonly endpoint: string }, result: unknown): void;
  /** Connects through the contact points, and adds that connection to the pool of its node. */
  _initializeConnection(): Promise<void>;
  /** Reconnects the control connection. @param hosts set when a running refresh calls itself to try the next host */
  _refresh(hosts?: unknown): Promise<void>;
  /** Takes each schema event of the node, and schedules a refresh of the driver's metadata. */
  handleSchemaChange(event: SchemaEvent, processNow: boolean): Promise<void>;
}

interface SchemaEvent {
  readonly schemaChangeType: string;
  readonly keyspace: string;
  readonly isKeyspace?: boolean;
}

const controlOf = (client: Client): ControlConnection =>
  (client as unknown as { readonly controlConnection: ControlConnection }).controlConnection;

const RETRY_MS = 500;

/** Runs the refreshes of the control connection one at a time, and retries a refresh that throws. */
export function serializeRefreshes(client: Client, onError: (error: unknown) => void): void {
  const control = controlOf(client);
  const refresh = control._refresh.bind(control);
  let [isRunning, isWanted] = [false, false];
  control._refresh = async (hosts) => {
    if (hosts !== undefined) return refresh(hosts);
    isWanted = true;
    if (isRunning) return;
    isRunning = true;
    while (isWanted) {
      isWanted = false;
      await refresh().catch((error: unknown) => {
        onError(error);
        setTimeout(() => void control._refresh(), RETRY_MS).unref();
      });
    }
    isRunning = false;
  };
}

/** Makes a reconnection through the contact points reuse the `Host` that the driver has for the node. */
export function keepHosts(client: Client): void {
  const control = controlOf(client);
  const [setLocalInfo, connect] = [control._setLocalInfo.bind(control), control._initializeConnection.bind(control)];
  control._setLocalInfo = (isNew, isCurrent, connection, result) =>
    setLocalInfo(isNew && control.hosts.get(connection.endpoint) === undefined, isCurrent, connection, result);
  control._initializeConnection = async () => {
    await connect();
    // Marks the node as up. The driver does not do that for a connection that `connect` has opened.
    control.host?.setUp();
    // A shutdown that began during `connect` did not see this connection, so close it here.
    if (control._isShuttingDown) await control.host?.shutdown();
  };
}

/**
 * Calls `listener` as soon as a node announces an `ALTER KEYSPACE`. It patches a private method, because the driver has
 * no public event for this.
 */
export function onKeyspaceAltered(client: Client, keyspace: string, listener: () => void): void {
  const control = controlOf(client);
  const handle = control.handleSchemaChange.bind(control);
  control.handleSchemaChange = (event, processNow) => {
    if (event.isKeyspace && event.keyspace === keyspace && event.schemaChangeType === 'UPDATED') listener();
    return handle(event, processNow);
  };
}
