/**
 * Tries every sequence of commands, the shortest first. `support/explorer.ts` says how.
 *
 *   npx tsx test/engine/explore.ts [DEPTH]     sequences of up to so many commands; 12 when absent
 */
import { Explorer } from './support/explorer.ts';

const TASKS = 3;
const mostDepth = Number(process.argv[2] ?? 12);
if (!(mostDepth >= 1)) throw new Error(`failed to read the depth: ${process.argv[2]}`);

const { depth } = await new Explorer(TASKS).explore(mostDepth, ({ depth, states, commands, refusals, crashes }) =>
  console.log(
    `no fault up to depth ${depth}: ${states} states, ${commands} commands, ${refusals} refusals, ${crashes} crashes,`,
    `${Math.round(process.uptime())} s`,
  ),
);
if (depth < mostDepth) console.log('Longer sequences lead to no other state.');
