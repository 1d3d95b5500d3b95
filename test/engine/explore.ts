/**
 * Tries every sequence of commands, the shortest first. See `support/state-space.ts` for the method.
 *
 *   npx tsx test/engine/explore.ts [DEPTH]     the maximum length of a sequence; default: 12
 */
import { Explorer } from './support/state-space.ts';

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
