/** A schedule remembers how its last runs have ended, longer than the topic keeps their tasks. */
import { expect, test } from 'vitest';
import { RECORD_RUNS_MS } from '../../src/core/bounds.ts';
import { Server } from './support/server.ts';

const HOUR = 3_600_000;
const RECORDING = { recordsHistory: true };

/** A server whose daily schedule has just fired. */
async function afterFiring(): Promise<Server> {
  const server = new Server(480_000 * HOUR - 1_000);
  await server.start(RECORDING);
  await server.queue.setSchedule('nightly', { topic: 'reports', pattern: '0 0 * * *', payload: 1 });
  await server.pass(1_000);
  return server;
}

/** Returns the outcomes after the recorder's next pass. */
async function outcomes(server: Server) {
  await server.pass(RECORD_RUNS_MS);
  return (await server.queue.schedule('nightly')).lastRuns.map(({ outcome }) => outcome);
}

test('an outcome outlasts its task, a change of the schedule, and a restart', async () => {
  const server = await afterFiring();
  expect(await outcomes(server)).toEqual([null]);
  const [task] = await server.queue.lease();
  await server.queue.settle({ ack: [{ leaseId: task!.leaseId }] });
  expect(await outcomes(server)).toEqual(['done']);
  await server.queue.setSchedule('nightly', { topic: 'reports', pattern: '0 0 * * *', payload: 2 });
  await server.restart(RECORDING, 24 * HOUR);
  expect(await outcomes(server)).toEqual(['done', null]);
  await expect(server.queue.task('reports', task!.id)).rejects.toMatchObject({ code: 'task-not-found' });
});

test('the outcome of a dead letter follows its redrive', async () => {
  const server = await afterFiring();
  const [task] = await server.queue.lease();
  await server.queue.settle({ nack: [{ leaseId: task!.leaseId, dead: true }] });
  expect(await outcomes(server)).toEqual(['dead']);
  await server.queue.redrive('reports');
  expect(await outcomes(server)).toEqual([null]);
  await server.queue.cancel('reports', task!.id);
  expect(await outcomes(server)).toEqual(['cancelled']);
});
