/** A child process that sends HTTP load. It runs apart from the server, so that the two share no event loop. */
import autocannon from 'autocannon';
import { Client } from 'undici';
import { type Percentiles, Times, timed } from '../support/rounds.ts';
import { answerRequests } from './child.ts';

export type LoadRequest =
  /** Posts the same body repeatedly for `durationMs`. */
  | { kind: 'post'; origin: string; path: string; body: string; connections: number; durationMs: number }
  /** Leases up to `batch` tasks and acks them, `leasesEach` times on each connection. */
  | { kind: 'drain'; origin: string; topic: string; batch: number; connections: number; leasesEach: number }
  /** Measures the time from an enqueue until a waiting lease call has received all of its tasks. */
  | { kind: 'hand-over'; origin: string; topic: string; batch: number; body: string; samples: number }
  /** Measures the latency of sequential POST requests. */
  | { kind: 'round-trip'; origin: string; path: string; body: string; samples: number };

export interface LoadReport extends Percentiles {
  /** Requests a second. For `drain`, tasks a second. */
  readonly perSecond: number;
}

const JSON_HEADERS = { 'content-type': 'application/json' };

async function runAutocannon(
  options: Omit<autocannon.Options, 'url'> & { readonly url: string },
  tasks?: () => number,
): Promise<LoadReport> {
  const times = new Times();
  let responses = 0;
  let refused = 0;
  let first = 0;
  let last = 0;
  const result = await new Promise<autocannon.Result>((resolve, reject) => {
    const instance = autocannon(
      { ...options, headers: JSON_HEADERS, method: 'POST', sampleInt: 50, skipAggregateResult: true },
      (error: unknown, outcome) => (error ? reject(error) : resolve(outcome)),
    );
    instance.on('response', (_client, statusCode, _bytes, responseTime) => {
      last = performance.now();
      // The measurement starts at the first response, to leave out the time to connect.
      if (first === 0) first = last;
      else responses++;
      if (statusCode >= 300) refused++;
      times.add(responseTime);
    });
  });
  const failed = refused + result.errors + result.timeouts;
  if (failed > 0) throw new Error(`${failed} requests to ${options.url} failed`);
  return { perSecond: (tasks?.() ?? responses) / ((last - first) / 1000), ...times.percentiles() };
}

const post = ({ origin, path, body, connections, durationMs }: LoadRequest & { kind: 'post' }): Promise<LoadReport> =>
  runAutocannon({ url: origin + path, body, connections, duration: durationMs / 1000 });

interface DrainContext {
  settlement?: string;
}

async function drain(request: LoadRequest & { kind: 'drain' }): Promise<LoadReport> {
  const { origin, topic, batch, connections, leasesEach } = request;
  const expected = connections * leasesEach * batch;
  let leased = 0;
  let acknowledged = 0;
  const lease: autocannon.Request = {
    path: '/v1/leases',
    body: JSON.stringify({ topics: [topic], max: batch, leaseMs: 60_000 }),
    onResponse: (_status, body, context) => {
      const { tasks } = JSON.parse(body) as { tasks: readonly { leaseId: string }[] };
      leased += tasks.length;
      (context as DrainContext).settlement = JSON.stringify({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
    },
  };
  const settle: autocannon.Request = {
    path: '/v1/leases/settle',
    setupRequest: (request, context) => ({ ...request, body: (context as DrainContext).settlement ?? '{"ack":[]}' }),
    onResponse: (_status, body) => {
      const { ack } = JSON.parse(body) as { ack: readonly { ok: boolean }[] };
      for (const item of ack) if (item.ok) acknowledged++;
    },
  };
  const report = await runAutocannon(
    { url: origin, requests: [lease, settle], connections, amount: 2 * connections * leasesEach },
    () => acknowledged,
  );
  if (acknowledged < leased || leased < 0.9 * expected) {
    throw new Error(`drain of ${topic}: of ${expected} tasks ${leased} leased, ${acknowledged} acknowledged`);
  }
  return report;
}

async function postOnce(client: Client, path: string, body: string): Promise<unknown> {
  const answer = await client.request({ path, method: 'POST', headers: JSON_HEADERS, body });
  const text = await answer.body.text();
  if (answer.statusCode >= 300) throw new Error(`POST ${path}: ${answer.statusCode} ${text}`);
  return JSON.parse(text);
}

async function oneByOne(samples: number, once: () => Promise<number>): Promise<LoadReport> {
  const times = new Times();
  const start = performance.now();
  for (let i = 0; i < samples; i++) times.add(await once());
  return { perSecond: (samples * 1000) / (performance.now() - start), ...times.percentiles() };
}

async function handOver(request: LoadRequest & { kind: 'hand-over' }): Promise<LoadReport> {
  const { origin, topic, batch, body, samples } = request;
  const producer = new Client(origin);
  const consumer = new Client(origin);
  const leaseBody = JSON.stringify({ topics: [topic], max: batch, leaseMs: 60_000, waitMs: 10_000 });
  const lease = async () =>
    (await postOnce(consumer, '/v1/leases', leaseBody)) as { tasks: readonly { leaseId: string }[] };
  try {
    return await oneByOne(samples, async () => {
      let waiting = lease();
      // The lease call must be waiting before the enqueue. A round trip to the same server gives it time to arrive.
      await producer.request({ path: '/healthz', method: 'GET' }).then((answer) => answer.body.dump());
      const start = performance.now();
      const enqueued = postOnce(producer, `/v1/topics/${topic}/tasks`, body);
      const leaseIds: string[] = [];
      for (;;) {
        for (const { leaseId } of (await waiting).tasks) leaseIds.push(leaseId);
        if (leaseIds.length >= batch) break;
        waiting = lease();
      }
      const took = performance.now() - start;
      await enqueued;
      await postOnce(producer, '/v1/leases/settle', JSON.stringify({ ack: leaseIds.map((leaseId) => ({ leaseId })) }));
      return took;
    });
  } finally {
    await Promise.all([producer.close(), consumer.close()]);
  }
}

async function roundTrip({ origin, path, body, samples }: LoadRequest & { kind: 'round-trip' }): Promise<LoadReport> {
  const client = new Client(origin);
  return oneByOne(samples, () => timed(() => postOnce(client, path, body))).finally(() => client.close());
}

function handle(request: LoadRequest): Promise<LoadReport> {
  if (request.kind === 'post') return post(request);
  if (request.kind === 'drain') return drain(request);
  if (request.kind === 'hand-over') return handOver(request);
  return roundTrip(request);
}

answerRequests(handle);
