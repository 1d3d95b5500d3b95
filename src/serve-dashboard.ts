/** Serves the dashboard of a queue that runs inside a program. */
import type { Queue } from './api/queue.ts';
import { invalid } from './core/errors.ts';
import { checkFields } from './core/fields.ts';
import { optionalInteger } from './core/numbers.ts';

export interface DashboardOptions {
  /** The port on 127.0.0.1. With 0, the system chooses a free one. Default: 8080. */
  readonly port?: number;
}

export interface Dashboard {
  /** The address to open in a browser, such as `http://127.0.0.1:8080/ui/`. */
  readonly url: string;
  /** Frees the port. The queue goes on. A program that ends anyway need not call this. */
  stop(): Promise<void>;
}

const EXAMPLE = '{"port": 8080}';

/**
 * Serves the dashboard and the HTTP API of an open queue, so that a browser and the `ebbmark` command can reach it.
 *
 *     console.log((await serveDashboard(queue)).url);
 *
 * It asks for no API key, and therefore listens only on 127.0.0.1. It does not keep the process alive.
 *
 * @throws QueueError `invalid-input`; the system's error `EADDRINUSE` if the port is taken
 */
export async function serveDashboard(queue: Queue, options: DashboardOptions = {}): Promise<Dashboard> {
  if (typeof queue?.status !== 'function') throw invalid('queue', queue, 'an open queue', 'await openQueue(…)');
  if (typeof options !== 'object' || options === null) throw invalid('options', options, 'an object', EXAMPLE);
  checkFields(options, 'options', 'the options of the dashboard', new Set(['port']), EXAMPLE);
  const port = optionalInteger(options.port, 'port', 0, 65_535) ?? 8080;
  // Loaded here, so that programs without a dashboard do not load Fastify.
  const { createServer } = await import('./http/server.ts');
  const server = await createServer(queue);
  server.app.server.unref().on('connection', (socket) => socket.unref());
  try {
    return { url: `${await server.listen('127.0.0.1', port)}/ui/`, stop: () => server.stop() };
  } catch (error) {
    await server.stop(0);
    throw error;
  }
}
