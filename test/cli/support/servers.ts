import { onTestFinished } from 'vitest';
import { kill } from '../../support/server-process.ts';
import { type Running, type RunOptions, start } from './run.ts';

export interface Served extends Running {
  readonly url: string;
}

/** Starts `ebbmark serve` with any arguments, until the current test ends. Resolves once the server listens. */
export async function serveWith(args: readonly string[], options?: RunOptions): Promise<Served> {
  const server = start(['serve', '--listen', '127.0.0.1:0', ...args], options);
  onTestFinished(() => kill(server));
  const [, url] = await server.until(/"url":"([^"]+)"/);
  return { ...server, url: url! };
}
