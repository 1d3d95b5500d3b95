/** Turns of the event loop stay short, because Node accepts only one connection in each (Q10). */
import { expect, it, onTestFinished, vi } from 'vitest';
import { STEP_BYTES } from '../../src/http/parsing/json-checks.ts';
import { times } from '../support/times.ts';
import { bearer, serverForTest, tasksPath } from './support/server.ts';

/** @returns a function that tells the number of the current turn of the event loop */
function countTurns(): () => number {
  let turn = 0;
  const next = (): void => {
    turn++;
    immediate = setImmediate(next);
  };
  let immediate = setImmediate(next);
  onTestFinished(() => clearImmediate(immediate));
  return () => turn;
}

function block(ms: number): void {
  for (const until = performance.now() + ms; performance.now() < until;);
}

it('a server without keys spreads a burst of costly calls over many turns', async () => {
  const server = await serverForTest();
  const burst = () => Promise.all(times(8, () => server.lease('t')));
  // Opens the connections, so that the next requests arrive together.
  await burst();
  const [turn, turns] = [countTurns(), new Set<number>()];
  vi.spyOn(server.queue, 'lease').mockImplementation(async () => {
    turns.add(turn());
    block(25);
    return [];
  });
  await burst();
  // A turn has the calls that begin at once, and one slice of the queued calls.
  expect(turns.size).toBeGreaterThanOrEqual(4);
});

it.each([false, true])('a large body is parsed and handled in different turns (keys: %s)', async (needsKeys) => {
  const server = await serverForTest({ needsKeys });
  const headers = needsKeys ? bearer((await server.newKey()).key) : {};
  const [turn, turns, { parse }] = [countTurns(), [] as number[], JSON];
  const parsing = vi.spyOn(JSON, 'parse').mockImplementation((text, reviver) => {
    if (text.length > STEP_BYTES) {
      turns.push(turn());
      block(25);
    }
    return parse(text, reviver);
  });
  onTestFinished(() => parsing.mockRestore());
  vi.spyOn(server.queue, 'enqueue').mockImplementation((async () => turns.push(turn()) && []) as never);
  await server.post(tasksPath('t'), { tasks: [{ payload: 'x'.repeat(STEP_BYTES) }] }, headers);
  expect(new Set(turns).size).toBe(2);
});
