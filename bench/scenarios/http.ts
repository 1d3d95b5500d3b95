/**
 * Measures throughput and latency over HTTP, with the server and the load generator in separate processes. The
 * baseline is the empty route: a route of the same server that only validates the request.
 */
import type { BenchOptions } from '../options.ts';
import { Child } from '../processes/child.ts';
import type { LoadReport, LoadRequest } from '../processes/load-generator.ts';
import type { ServerReport, ServerRequest } from '../processes/server.ts';
import { bodyOf } from '../support/payload.ts';
import { type Row, ratioRow, type Target } from '../support/report.ts';
import { inRounds } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

/** The number of connections for each batch size. */
const CONNECTIONS = { 1: 64, 200: 8 } as const;
const BATCHES = [1, 200] as const;
const EMPTY_ROUTE = '/empty/bench/tasks';

/**
 * The minimum throughput for batches of one, as a fraction of the throughput of `EMPTY_ROUTE`. The bound for `drain` is
 * about half that for `enqueue`, because a drain needs two requests per task: a lease and an ack.
 */
const TARGETS: Readonly<Record<'enqueue' | 'drain', Target>> = {
  enqueue: { of: 'ratio', is: 'at least', bound: 0.5 },
  drain: { of: 'ratio', is: 'at least', bound: 0.2 },
};

interface Setup {
  readonly origin: string;
  readonly server: Child<ServerRequest, ServerReport>;
  readonly load: Child<LoadRequest, LoadReport>;
  readonly options: BenchOptions;
}

export async function http(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const server: Setup['server'] = new Child('./server.ts');
  const load: Setup['load'] = new Child('./load-generator.ts');
  try {
    const { origin } = await server.ask({ kind: 'open', store: stores.fresh() });
    const rows: Row[] = [];
    for (const measure of [throughput, latency])
      for (const batch of BATCHES) rows.push(...(await measure(batch, { origin, server, load, options })));
    await server.ask({ kind: 'stop' });
    return rows;
  } finally {
    await Promise.all([server.stop(), load.stop()]);
  }
}

async function throughput(batch: 1 | 200, { origin, server, load, options }: Setup): Promise<readonly Row[]> {
  const body = bodyOf(batch);
  const connections = CONNECTIONS[batch];
  const [durationMs, leasesEach] = options.quick ? [500, 20] : [1_500, 60];
  const post = async (path: string) =>
    (await load.ask({ kind: 'post', origin, path, body, connections, durationMs })).perSecond * batch;
  const topic = `drained-${batch}`;
  const rates = await inRounds(
    {
      'empty route': () => post(EMPTY_ROUTE),
      enqueue: () => post(`/v1/topics/enqueued-${batch}/tasks`),
      drain: async () => {
        await server.ask({ kind: 'fill', topic, tasks: connections * leasesEach * batch });
        return (await load.ask({ kind: 'drain', origin, topic, batch, connections, leasesEach })).perSecond;
      },
    },
    options.rounds,
    (text) => options.progress(`HTTP, throughput in batches of ${batch}, ${text}`),
  );
  return (['enqueue', 'drain'] as const).map((metric) =>
    ratioRow(
      'http',
      `${metric}, batches of ${batch}, ${connections} clients`,
      { unit: 'tasks/s', values: rates.get(metric)! },
      { name: 'empty route', values: rates.get('empty route')! },
      batch === 1 ? TARGETS[metric] : null,
    ),
  );
}

async function latency(batch: 1 | 200, { origin, load, options }: Setup): Promise<readonly Row[]> {
  const body = bodyOf(batch);
  const samples = options.quick ? 100 : 500;
  const times = await inRounds(
    {
      'empty route': () => load.ask({ kind: 'round-trip', origin, path: EMPTY_ROUTE, body, samples }),
      'hand-over': () => load.ask({ kind: 'hand-over', origin, topic: `handed-${batch}`, batch, body, samples }),
    },
    options.rounds,
    (text) => options.progress(`HTTP, latency in batches of ${batch}, ${text}`),
  );
  return (['p50', 'p99'] as const).map((percentile) => {
    const of = (name: string) => times.get(name)!.map((round) => round[percentile]);
    return ratioRow(
      'http',
      `enqueue to lease, batches of ${batch}, ${percentile}`,
      { unit: 'ms', values: of('hand-over') },
      { name: 'empty route', values: of('empty route') },
    );
  });
}
