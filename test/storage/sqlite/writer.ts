/** A child process that stores tasks in the file at argv[2], and prints a line for each durable commit. */
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { fill } from './fill.ts';

const store = new SqliteStore(process.argv[2]!);
process.stdout.write('open\n');
for (let id = 0; ; id++) {
  await Promise.all(
    [0, 1, 2, 3, 4].map(async (tier) => {
      await fill(store, id, 1, 100, tier);
      // A commit does not yield to the event loop. Without this wait, the output would stall once the pipe is full.
      await new Promise((resolve) => process.stdout.write(`${tier} ${id}\n`, resolve));
    }),
  );
}
