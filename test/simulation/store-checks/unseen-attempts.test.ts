import { expect, test } from 'vitest';
import type { TaskRow } from '../../../src/storage/tables.ts';
import { EventLoop } from '../world/event-loop.ts';
import { FaultPeriods } from '../world/fault-periods.ts';
import { EPOCH, type ServerProcess } from '../world/server-process.ts';
import { UnseenAttempts } from './unseen-attempts.ts';

const LEASED = {
  ...{ topic: 'mail', tier: 5, id: 0, uid: 'uid', status: 'leased', attempt: 1 },
  ...{ leaseId: 'unseen', leasedAt: EPOCH, leaseUntil: EPOCH + 200 },
} as TaskRow;

test.each([
  { ending: 'runs out', status: 'ready', attempt: 1, violations: 1 },
  { ending: 'runs out in the commit of the next lease', status: 'leased', attempt: 2, violations: 1 },
  { ending: 'is released late', status: 'ready', attempt: 0, violations: 0 },
  { ending: 'is released late, in the commit of the next lease', status: 'leased', attempt: 1, violations: 0 },
] as const)('an unseen lease that $ending: $violations violations', ({ status, attempt, violations }) => {
  const owner = { id: 1, faultPeriods: new FaultPeriods(new EventLoop()) } as ServerProcess;
  const checker = new UnseenAttempts();
  const after = { ...LEASED, status, attempt, leaseId: 'next', changedAt: EPOCH + 400 };
  checker.committed(owner, [{ table: 'task', before: null, after: LEASED }], 0);
  checker.committed(owner, [{ table: 'task', before: LEASED, after }], 400);
  expect(checker.violations([])).toHaveLength(violations);
});
