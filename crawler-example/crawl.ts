#!/usr/bin/env node
/** The command line of the crawler. arguments.ts has its flags, and crawler.ts the crawl itself. */
import { buildCommand, type Flags } from './arguments.ts';
import { crawl } from './crawler.ts';
import { newReporter, tableOf } from './progress.ts';

async function main(): Promise<void> {
  const command = buildCommand().parse();
  const {
    data,
    json,
    quiet,
    hostsFile,
    resolve,
    tlsCa: ca,
    tlsClientCert: cert,
    tlsClientKey: key,
    ...flags
  } = command.opts<Flags>();
  if (flags.contact === undefined) {
    process.stderr.write('Note: add --contact me@example.org, so that owners of websites can reach you.\n');
  }
  const stop = new AbortController();
  const onSignal = (): void => {
    // A second signal ends the crawl at once. The next run fetches the pages in progress again.
    if (stop.signal.aborted) process.exit(130);
    process.stderr.write('\nFinishing the pages in progress. Press Ctrl-C again to stop at once.\n');
    stop.abort();
  };
  process.on('SIGINT', onSignal);
  process.on('SIGTERM', onSignal);

  const reporter = quiet ? { update: () => {}, end: () => {} } : newReporter(process.stderr);
  try {
    const summary = await crawl({
      ...flags,
      seeds: command.args,
      dataDir: data,
      resolve: [...resolve, ...hostsFile],
      serverTls: { ...(ca && { ca }), ...(cert && { cert }), ...(key && { key }) },
      progressMs: process.stderr.isTTY ? Math.min(flags.progressMs, 500) : flags.progressMs,
      signal: stop.signal,
      onProgress: (progress) => reporter.update(progress),
    });
    reporter.end();
    process.stdout.write(`${json ? JSON.stringify(summary) : tableOf(summary)}\n`);
    if (summary.reason !== 'empty') process.stderr.write('To continue, run the same command again.\n');
  } catch (error) {
    reporter.end();
    process.stderr.write(`crawl: ${(error as Error).message}\n`);
    process.exitCode = 1;
  }
}

await main();
