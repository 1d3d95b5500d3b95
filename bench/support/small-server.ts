/** A real server with a heap of 512 MB, in a child process. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { LeaseRequest } from '../../src/api/queue.ts';
import type { HttpQueue } from '../../src/client/http-queue.ts';
import { Child } from '../processes/child.ts';
import type { ServerReport, ServerRequest } from '../processes/server.ts';
import { built } from './build.ts';

const HEAP = '--max-old-space-size=512';

export class Server {
  readonly child = new Child<ServerRequest, ServerReport>('./server.ts', [HEAP]);
  queue!: HttpQueue;

  async open(store: string): Promise<this> {
    const { HttpQueue } = await built<typeof import('../../src/client/http-queue.ts')>('client/http-queue.js');
    this.queue = new HttpQueue((await this.child.ask({ kind: 'open', store })).origin);
    return this;
  }

  report = (): Promise<ServerReport> => this.child.ask({ kind: 'report' });
  kill = (): Promise<void> => this.child.stop('SIGKILL');

  /** Leases and completes tasks. @returns their topics */
  async work(request: LeaseRequest): Promise<readonly string[]> {
    const tasks = await this.queue.lease({ waitMs: 10_000, ...request });
    if (tasks.length === 0) throw new Error(`failed to lease a task for ${JSON.stringify(request)}`);
    await this.queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
    return tasks.map(({ topic }) => topic);
  }
}

export async function withServer<T>(store: string, use: (server: Server) => Promise<T>): Promise<T> {
  const server = new Server();
  try {
    return await use(await server.open(store));
  } finally {
    await server.kill();
  }
}

export async function until(server: Server, isDone: (report: ServerReport) => boolean): Promise<ServerReport> {
  for (; ; await sleep(200)) {
    const report = await server.report();
    if (isDone(report)) return report;
  }
}
