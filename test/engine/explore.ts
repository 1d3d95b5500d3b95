/**
 * Tries every sequence of commands, the shortest first. `support/explorer.ts` says how.
 *
 *   npx tsx test/engine/explore.ts TASKS     with at most so many tasks, until nothing is left to try, or until Ctrl-C
 */
import { explore } from './support/explorer.ts';

await explore(Number.POSITIVE_INFINITY, Number(process.argv[2] ?? 1), ({ depth, states, steps }) =>
  console.log(`no fault in any sequence of ${depth} commands: ${states} states, ${steps} steps`),
);
console.log('Longer sequences lead to no other state.');
