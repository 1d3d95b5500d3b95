/** Starts server processes that are killed when the current test ends. */
import { onTestFinished } from 'vitest';
import { kill, type ServerOptions, type ServerProcess, startServer, untilEven, untilReady } from './server-process.ts';

/** Resolves once the server listens. It may not be ready yet. */
export async function serve(store: string, options?: ServerOptions): Promise<ServerProcess> {
  const server = await startServer(store, options);
  onTestFinished(() => kill(server));
  return server;
}

export async function serveReady(store: string, options?: ServerOptions): Promise<ServerProcess> {
  const server = await serve(store, options);
  await untilReady(server);
  return server;
}

/** Starts a new server on the port of an old one, so that the old server's clients reach it. */
export const serveAgain = ({ url }: ServerProcess, store: string): Promise<ServerProcess> =>
  serveReady(store, { port: Number(new URL(url).port) });

/** Starts two servers on one keyspace, and waits until they own equal shares of the shards. */
export async function serveTwo(store: string): Promise<[ServerProcess, ServerProcess]> {
  const servers: [ServerProcess, ServerProcess] = [await serveReady(store), await serveReady(store)];
  await untilEven(servers);
  return servers;
}
