/** Starts, stops and observes `ebbmark serve` as a child process. */
import { HttpQueue } from '../../src/client/http-queue.ts';
import { type Running, type RunOptions, start } from '../cli/support/run.ts';

export interface ServerProcess extends Running {
  readonly url: string;
  readonly queue: HttpQueue;
  /** Returns the body of /readyz. */
  readiness(): Promise<{ readonly ready: boolean; readonly reasons: readonly string[] }>;
}

export interface ServerOptions extends RunOptions {
  readonly args?: readonly string[];
  /** 0 picks a free port. */
  readonly port?: number;
}

/** The polling interval for conditions that have no event. */
export const POLL_MS = 100;

/** Starts `ebbmark serve`; resolves once it listens. */
export async function startServer(
  store: string,
  { args = [], port = 0, ...options }: ServerOptions = {},
): Promise<ServerProcess> {
  const running = start(['serve', '--listen', `127.0.0.1:${port}`, '--store', store, ...args], options);
  const [, url] = await running.until(/"url":"([^"]+)"/);
  const readiness = async () =>
    (await (await fetch(`${url}/readyz`)).json()) as Awaited<ReturnType<ServerProcess['readiness']>>;
  return { ...running, url: url!, queue: new HttpQueue(url!), readiness };
}

/** Starts a new server on the port of an old one, so that the old server's clients reach it. */
export const startAgain = (
  { url }: ServerProcess,
  store: string,
  options: ServerOptions = {},
): Promise<ServerProcess> => startServer(store, { ...options, port: Number(new URL(url).port) });

/** Kills a server with SIGKILL, even if it is paused. */
export async function kill({ child, ended }: Running): Promise<void> {
  child.kill('SIGCONT');
  child.kill('SIGKILL');
  await ended;
}

/**
 * Retries `act` until it succeeds, and returns its value and the elapsed time. Throws the last error after `timeoutMs`.
 */
export async function until<T>(timeoutMs: number, act: () => Promise<T>): Promise<{ value: T; tookMs: number }> {
  const at = performance.now();
  for (;;) {
    try {
      return { value: await act(), tookMs: performance.now() - at };
    } catch (error) {
      if (performance.now() - at > timeoutMs) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** Resolves once the server is ready. */
export const untilReady = (server: ServerProcess, timeoutMs = 60_000) =>
  until(timeoutMs, async () => {
    const { ready, reasons } = await server.readiness();
    if (!ready) throw new Error(`not ready: ${reasons.join('; ')}`);
  });

/** Waits until the servers know each other, and own equal shares of the shards. */
export const untilEven = (servers: readonly (ServerProcess | Pick<ServerProcess, 'queue'>)[], timeoutMs = 60_000) =>
  until(timeoutMs, async () => {
    const all = await Promise.all(servers.map(async ({ queue }) => (await queue.status()).queue));
    const held = all.map(({ shards }) => shards.owned);
    const of = all[0]!.shards.total;
    const isEven = Math.max(...held) - Math.min(...held) <= 1 && held.reduce((sum, one) => sum + one, 0) === of;
    // A server logs its shards after it has loaded their topics.
    const isLoaded = servers.every((server, index) => !('out' in server) || shardsOf(server).length >= held[index]!);
    if (isEven && isLoaded && all.every((one) => one.servers === servers.length)) return held;
    throw new Error(
      `shares are ${held.join(', ')} of ${of}; servers known: ${all.map((one) => one.servers).join(', ')}`,
    );
  });

/** Parses the server's log for the times at which it gained or lost shards. */
function* shardEvents(server: ServerProcess): Generator<{ at: number; shard: number; isServing: boolean }> {
  // The last line may be incomplete.
  for (const line of server.out().split('\n').slice(0, -1)) {
    if (!line.includes('"shards":[')) continue;
    const { time, shards, msg } = JSON.parse(line) as { time: string; shards: readonly number[]; msg: string };
    for (const shard of shards) yield { at: new Date(time).getTime(), shard, isServing: msg.startsWith('serving') };
  }
}

/** Returns the shards that the server serves now. */
export function shardsOf(server: ServerProcess): readonly number[] {
  const held = new Set<number>();
  for (const { shard, isServing } of shardEvents(server)) {
    if (isServing) held.add(shard);
    else held.delete(shard);
  }
  return [...held];
}

/** Returns the wall-clock time at which a server last began to serve a shard, or `since` if that is later. */
export function lastHandedOutAt(servers: readonly ServerProcess[], since: number): number {
  let last = since;
  for (const server of servers)
    for (const { at, isServing } of shardEvents(server)) if (isServing && at > last) last = at;
  return last;
}
