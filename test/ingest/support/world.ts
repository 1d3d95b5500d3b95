import Database from 'better-sqlite3';
import { onTestFinished } from 'vitest';
import type { QueueLogger } from '../../../src/index.ts';
import {
  type IngestCounts,
  type Input,
  Pipeline,
  type PipelineOptions,
  type Reader,
  type Step,
  topic,
} from '../../../src/ingest/index.ts';
import { systemEnvironment } from '../../../src/ingest/pipeline-context.ts';
import { sqlite } from '../../../src/ingest/sqlite/index.ts';
import type { Kind } from '../../client/support/queue.ts';
import { eventually, serverForTest } from '../../http/support/server.ts';

type Options<Q> = Partial<PipelineOptions<unknown, Database.Database, Q>>;

export const never = (): Promise<never> => new Promise(() => {});

/** Time runs 100 times faster. */
export const environment = {
  ...systemEnvironment,
  monotonic: () => performance.now() * 100,
  timer: (ms: number, call: () => void) => systemEnvironment.timer(ms / 100, call),
};

/** A queue, a database with a table of texts, and pipelines from one into the other. */
export async function startWorld(kind: Kind = 'in process') {
  const server = await serverForTest();
  const { queue } = server;
  const database = new Database(':memory:');
  database.exec('CREATE TABLE texts (text TEXT)');
  const insert = database.prepare('INSERT INTO texts VALUES (?)');
  const warnings: string[] = [];
  const warn = (fields: object, message: string): void => {
    const { err, reason } = fields as { err?: Error; reason?: string };
    warnings.push(`${message}: ${err?.message ?? reason}`);
  };
  const log: QueueLogger = { info() {}, warn, error: warn };
  const make = <Q = never>(changed: Options<Q> = {}) => {
    const pipeline = new Pipeline<unknown, Database.Database, Q>({
      name: 'texts',
      from: topic(kind === 'in process' ? queue : server.url, 'texts/*'),
      messages: 'inline',
      into: sqlite(database),
      write: (records) => {
        for (const record of records) insert.run(record);
      },
      log,
      ...changed,
    });
    onTestFinished(() => pipeline.drain());
    return pipeline;
  };
  return {
    queue,
    url: server.url,
    database,
    warnings,
    texts: () => database.prepare('SELECT text FROM texts').pluck().all() as string[],
    publish: (...payloads: readonly string[]) =>
      queue.enqueue(
        'texts/a',
        payloads.map((payload) => ({ payload })),
      ),
    make,
    /** Makes a pipeline, and starts it. */
    run: <Q = never>(changed?: Options<Q>) => {
      const pipeline = make(changed);
      void pipeline.run();
      return pipeline;
    },
  };
}

/** Yields `NAME 0`, `NAME 1`, … for a message `NAME`, until it is told to stop. */
export const counting = (most: number, step: (at: number) => Promise<void> | void = () => {}): Reader<string> => ({
  async *read({ name }: Input, from) {
    for (let at = Number(from ?? 0); at < most; at++) {
      await step(at);
      yield { record: `${name} ${at}`, next: String(at + 1) } satisfies Step<string>;
    }
  },
});
export const named = ({ payload }: { payload: unknown }) => ({
  inputs: [{ identity: [String(payload)], name: String(payload), source: null }],
});
export const range = (name: string, to: number): string[] => Array.from({ length: to }, (_, at) => `${name} ${at}`);

/** Waits until a pipeline has these counts. */
export const untilCounted = (pipeline: { readonly counts: IngestCounts }, wanted: Partial<IngestCounts>) =>
  eventually(() =>
    Object.entries(wanted).every(([name, count]) => pipeline.counts[name as keyof IngestCounts] === count),
  );
