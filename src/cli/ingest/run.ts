/** `ebbmark ingest` builds a pipeline from its settings, and runs it. */
import { invalid } from '../../core/errors.ts';
import { count } from '../../core/text.ts';
import {
  files,
  http,
  type Ingested,
  Pipeline,
  payloads,
  type Reader,
  type S3Listing,
  s3Objects,
  sqs,
  topic,
} from '../../ingest/index.ts';
import { textLogger } from '../../ingest/log-lines.ts';
import type { Environment, Flags } from '../config/server-settings.ts';
import { remoteQueue } from '../connect.ts';
import { EXIT, usage } from '../failure.ts';
import { note } from '../output.ts';
import { type IngestSettings, readIngestSettings } from './settings-file.ts';
import { openTable, optional } from './target-table.ts';

export interface IngestFlags extends Flags {
  readonly redrive?: boolean;
  readonly backfill?: string;
}

const SIGNALS = ['SIGINT', 'SIGTERM'] as const;
/** The process exits this long after the pipeline has ended, even if a hanging connection is still open. */
const EXIT_MS = 2_000;

/**
 * Runs until a signal comes, or until the redrive or backfill has ended.
 * @throws CommandError, QueueError `invalid-input`
 */
export async function ingest(path: string, flags: IngestFlags, env: Environment): Promise<void> {
  if (flags.redrive && flags.backfill !== undefined) throw usage('Use either --redrive or --backfill.');
  const listing = flags.backfill === undefined ? null : listingOf(flags.backfill);
  const settings = await readIngestSettings(path);
  const { name, from, messages, filter, tuning } = settings;
  const server = 'topics' in from ? remoteQueue(flags, env) : null;
  const table = await openTable(settings.database, settings);
  try {
    const pipeline = new Pipeline({
      ...tuning,
      name,
      from: 'topics' in from ? topic(server!, from.topics) : await sqsQueue(from.sqs, from.idAttribute),
      messages,
      filter,
      read: await readerOf(settings),
      into: table.into,
      write: table.write,
      log: textLogger(note),
    });
    let isStopped = false;
    const stop = (): void => {
      isStopped = true;
      void pipeline.drain();
    };
    // Uses `on`, not `once`: npx can forward a signal a second time, which would kill the process during the drain.
    for (const signal of SIGNALS) process.on(signal, stop);
    if (listing !== null) report(await pipeline.backfill(listing), isStopped);
    else if (flags.redrive) report(await pipeline.redrive(), isStopped);
    else {
      process.stdout.write(`Loading into the table ${settings.table}. Ctrl-C stops.\n`);
      await pipeline.run();
    }
    const { records, rejected, dead } = pipeline.counts;
    process.stdout.write(
      `Records stored: ${count(records)}. Rejected: ${count(rejected)}. Inputs marked as dead: ${count(dead)}.\n`,
    );
  } finally {
    setTimeout(() => process.exit(), EXIT_MS).unref();
    server?.close();
    void table.close();
  }
}

/** Prints the counts of a redrive or a backfill, and sets the exit code. `isStopped`: a signal has ended it early. */
function report({ done, dead, open }: Ingested, isStopped: boolean): void {
  process.stdout.write(`Inputs done: ${count(done)}. Dead: ${count(dead)}. Unfinished: ${count(open)}.\n`);
  if (isStopped) note('Stopped early, so further inputs may be left. To continue, run the same command again.');
  if (isStopped || dead + open > 0) process.exitCode = EXIT.failed;
}

function listingOf(address: string): S3Listing {
  const [, bucket, prefix = ''] = /^s3:\/\/([^/]+)(?:\/(.*))?$/s.exec(address) ?? [];
  if (bucket === undefined) throw invalid('--backfill', address, 'the address of a bucket', 's3://my-logs/2026/');
  return { bucket, prefix };
}

async function sqsQueue(queueUrl: string, idAttribute: string | undefined) {
  const { SQS } = await optional('@aws-sdk/client-sqs', import('@aws-sdk/client-sqs'));
  return sqs({ queueUrl, client: new SQS(), idAttribute });
}

async function readerOf({ read, format }: IngestSettings): Promise<Reader<unknown, S3Listing>> {
  if (format === null) return payloads();
  if (read !== 's3') return { payloads, files, http }[read]({ format });
  const { S3 } = await optional('@aws-sdk/client-s3', import('@aws-sdk/client-s3'));
  // With a custom endpoint, puts the bucket into the path. S3-compatible servers rarely have a host name per bucket.
  const forcePathStyle = Boolean(process.env.AWS_ENDPOINT_URL_S3 ?? process.env.AWS_ENDPOINT_URL);
  return s3Objects({ client: new S3({ forcePathStyle }), format });
}
