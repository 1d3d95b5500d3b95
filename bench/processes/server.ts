/** A child process that runs a server. An extra route only validates requests, as a baseline for `http.ts`. */
import { monitorEventLoopDelay } from 'node:perf_hooks';
import type { Queue, QueueStatus } from '../../src/api/queue.ts';
import { built } from '../support/build.ts';
import { PAYLOAD, tasksOf } from '../support/payload.ts';
import { fillTopics } from '../support/rates.ts';
import { answerRequests } from './child.ts';

export type ServerRequest =
  /** Starts the server. Without `port`, it picks a free port. */
  | { readonly kind: 'open'; readonly store: string; readonly port?: number }
  /** Enqueues tasks into one topic, without HTTP. */
  | { readonly kind: 'fill'; readonly topic: string; readonly tasks: number }
  /** Enqueues one task into each of `topics` topics, without HTTP. */
  | { readonly kind: 'fill-topics'; readonly topics: number }
  | { readonly kind: 'report' | 'stop' };

export interface ServerReport {
  /** For example `http://127.0.0.1:43210`. */
  readonly origin: string;
  readonly residentMb: number;
  /** The processor time since the start of the process, in microseconds. */
  readonly cpuUs: number;
  /** The longest stall of the event loop since the server began to listen. */
  readonly longestStallMs: number;
  readonly status: QueueStatus;
}

const delays = monitorEventLoopDelay({ resolution: 10 });
let origin = '';
let queue: Queue;
let stopServer: () => Promise<void>;

async function open(store: string, port: number): Promise<void> {
  const { createServer } = await built<typeof import('../../src/http/server.ts')>('http/server.js');
  const contract = await built<typeof import('../../src/api/schemas/tasks.ts')>('api/schemas/tasks.js');
  const { openLocalQueue } = await built<typeof import('../../src/open.ts')>('open.js');
  const opened = await openLocalQueue({ store });
  queue = opened;
  const leasedCount = (mostPerKey: number) => opened.leasedCount(mostPerKey);
  const server = await createServer(opened, { ...('peers' in opened ? { peers: opened.peers } : {}), leasedCount });
  server.app.post(
    '/empty/:topic/tasks',
    {
      schema: {
        headers: contract.EnqueueHeaders,
        body: contract.EnqueueBody,
        response: { 201: contract.EnqueueAnswer },
      },
      config: { access: 'open' },
    },
    async (request, reply) => {
      reply.code(201);
      // The response has the same size as that of a real enqueue.
      return {
        tasks: (request.body as { tasks: object[] }).tasks.map(() => ({
          id: '01ARZ3NDEKTSV4RRFFQ69G5FAV-5-1000000',
          deduplicated: false,
        })),
      };
    },
  );
  stopServer = () => server.stop();
  origin = await server.listen('127.0.0.1', port);
  if ('peers' in opened) await opened.reachableAt(origin);
  delays.enable();
}

async function fill(topic: string, tasks: number): Promise<void> {
  const batch = tasksOf(200);
  for (let left = tasks; left > 0; left -= batch.length) await queue.enqueue(topic, batch.slice(0, left));
}

answerRequests<ServerRequest, ServerReport>(async (request) => {
  if (request.kind === 'open') await open(request.store, request.port ?? 0);
  else if (request.kind === 'fill') await fill(request.topic, request.tasks);
  else if (request.kind === 'fill-topics')
    await fillTopics(queue, request.topics, (i) => `crawl/host-${i}.example`, PAYLOAD);
  const status = queue.status();
  if (request.kind === 'stop') await stopServer().then(() => queue.stop());
  const { user, system } = process.cpuUsage();
  const residentMb = Math.round(process.memoryUsage.rss() / 1024 ** 2);
  return { origin, residentMb, cpuUs: user + system, longestStallMs: delays.max / 1e6, status };
});
