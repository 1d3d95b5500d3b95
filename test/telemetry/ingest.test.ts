import { metrics, trace } from '@opentelemetry/api';
import Database from 'better-sqlite3';
import { expect, onTestFinished, test } from 'vitest';
import { Client } from '../../src/client/index.ts';
import { Pipeline, topic } from '../../src/ingest/index.ts';
import { sqlite } from '../../src/ingest/sqlite/index.ts';
import { memoryQueue } from '../support/memory-queue.ts';
import { startSdk } from './support.ts';

test('a commit is a span that links to the publishers of its messages, and is counted', async () => {
  const spans = startSdk();
  const added: Record<string, number> = {};
  const meter = {
    createCounter: (name: string) => ({
      add: (by: number, { 'ebbmark.pipeline': pipeline }: Record<string, string>) => {
        added[`${name} of ${pipeline}`] = (added[`${name} of ${pipeline}`] ?? 0) + by;
      },
    }),
    createHistogram: () => ({ record() {} }),
  };
  metrics.setGlobalMeterProvider({ getMeter: () => meter as never });
  onTestFinished(() => metrics.disable());

  const queue = await memoryQueue();
  const client = new Client(queue);
  await client.publisher().publish('hits/a', 1);
  const database = new Database(':memory:');
  let within: string | undefined;
  const pipeline = new Pipeline({
    name: 'hits',
    from: topic(queue, 'hits/*'),
    messages: 'inline',
    into: sqlite(database),
    write: () => {
      within = trace.getActiveSpan()?.spanContext().spanId;
    },
  });
  const running = pipeline.run();
  const [span] = await spans.until('ingest hits');
  await pipeline.drain();
  await running;
  const sent = spans.one('send hits/a');
  expect(span!.links.map(({ context }) => context.spanId)).toEqual([sent.spanContext().spanId]);
  expect(span!.attributes).toEqual({
    'ebbmark.pipeline': 'hits',
    'ebbmark.ingest.inputs': 1,
    'ebbmark.ingest.records': 1,
  });
  expect(within).toBe(span!.spanContext().spanId);
  expect(added).toEqual({
    'ebbmark.ingest.received of hits': 1,
    'ebbmark.ingest.records of hits': 1,
    'ebbmark.ingest.commits of hits': 1,
    'ebbmark.ingest.inputs.done of hits': 1,
    'ebbmark.ingest.acknowledged of hits': 1,
  });
});
