#!/usr/bin/env node
import { main } from './cli/main.ts';

// `ebbmark topics | head` closes the pipe while there is more to print.
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code === 'EPIPE') process.exit(0);
  throw error;
});
// A command goes on without the reader of its progress.
process.stderr.on('error', () => {});

const exitCode = await main(process.argv.slice(2), process.env);
if (exitCode !== null) {
  process.exitCode = exitCode;
  // A command that has failed halfway may have left a socket open. That must not keep the process alive.
  setInterval(
    () => process.stdout.writableLength + process.stderr.writableLength === 0 && process.exit(),
    1_000,
  ).unref();
}
