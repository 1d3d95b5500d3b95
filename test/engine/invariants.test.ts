/** A decision that breaks an invariant is rolled back, and quarantines only its topic. */
import { expect, test, vi } from 'vitest';
import { type CheckpointDraft, State } from '../../src/engine/state/state.ts';
import type { TaskRow } from '../../src/storage/tables.ts';
import { started } from './support/server.ts';

const [DONE, LEASED, READY] = [0, 1, 2];
const task = (state: State, id: number): TaskRow => state.get('task', { topic: 't', tier: 5, id })!;
const edit = (patch: Partial<CheckpointDraft>) => (state: State) =>
  void Object.assign(state.edit(state.topic('t').log(5)), patch);
const change = (id: number, patch: Partial<TaskRow>) => (state: State) => {
  const row = task(state, id);
  state.put('task', row, { ...row, ...patch, version: row.version + 1 });
};

const BUGS: Readonly<Record<string, (state: State) => void>> = {
  'the cursors are out of order': edit({ scanCursor: 4 }),
  'a cursor has moved back': edit({ completionCursor: 0 }),
  'a count is negative': edit({ delayed: -1 }),
  'waiting tasks have bytes, but are not counted': edit({ ready: 0 }),
  'the counts of purged tasks do not match': edit({ purgedReady: 2 }),
  'more tasks are open than lie between the cursors': edit({ completionCursor: 2 }),
  'the counts do not match the open tasks': edit({ leased: 2 }),
  'more tasks are ready than lie after the scan cursor': edit({ scanCursor: 3 }),
  'a new task does not have the next id': (state) => state.put('task', null, { ...task(state, READY), id: 4 }),
  'a settled task has changed': change(DONE, { status: 'ready' }),
  'a leased task was leased again': change(LEASED, { leaseId: 'another' }),
  'a leased task has no lease': change(READY, { status: 'leased' }),
};

test.each(Object.entries(BUGS))('%s', async (fault, bug) => {
  const { queue } = await started();
  const put = vi.spyOn(State.prototype, 'put');
  const [first] = await queue.enqueue('t', [{ payload: DONE }, { payload: LEASED }, { payload: READY }]);
  const state = put.mock.contexts[0] as State;
  put.mockRestore();
  const [leased] = await queue.lease({ max: 2 });
  await queue.settle({ ack: [{ leaseId: leased!.leaseId }] });
  await queue.enqueue('healthy', { payload: 1 });
  const before = state.topic('t').log(5).toRow();
  // Caches the settled task.
  await queue.task('t', first!.id!);

  expect(() => state.attempt(() => bug(state))).toThrow(fault);
  expect(state.topic('t').log(5).toRow()).toEqual(before);
  expect(await queue.lease({ max: 10 })).toMatchObject([{ topic: 'healthy' }]);
});
