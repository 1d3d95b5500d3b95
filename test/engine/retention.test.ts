import { expect, test } from 'vitest';
import { Retention } from '../../src/engine/scheduling/retention.ts';
import { TimerQueue } from '../../src/engine/scheduling/timer-queue.ts';
import { Prefixes } from '../../src/engine/state/prefixes.ts';
import { type Log, Topic } from '../../src/engine/state/topic.ts';

function start(): { readonly retention: Retention; readonly log: Log; readonly retentionMs: number } {
  const timers = new TimerQueue<string>({ now: () => 0, timer: () => () => {} }, () => {});
  const topic = new Topic('a', new Prefixes(1).all, null, []);
  const log = Object.assign(topic.log(5), { nextId: 2, scanCursor: 2, completionCursor: 1 });
  return { retention: new Retention(100, 1_000, timers), log, retentionMs: topic.settings.retentionMs };
}

test('a task that was settled while the server was late is kept for the whole retention', () => {
  const { retention, log, retentionMs } = start();
  retention.mark(log, 0);
  // Long after the window of the first one is over, and nobody has looked at it yet.
  const late = retentionMs / 2;
  log.completionCursor = 2;
  retention.mark(log, late);
  expect(retention.take(log, late)).toEqual([]);
  expect(retention.take(log, late + retentionMs - 1)).toEqual([]);
  expect(retention.take(log, late + retentionMs)).toEqual([{ topic: 'a', tier: 5, from: 0, to: 2 }]);
});

test('a settlement that the store refused does not count', () => {
  const { retention, log, retentionMs } = start();
  log.completionCursor = 2;
  retention.mark(log, 0);
  retention.take(log, retentionMs / 16);
  log.completionCursor = 1;
  retention.restore(log, retentionMs / 8);
  expect(retention.take(log, retentionMs * 1.1)).toEqual([{ topic: 'a', tier: 5, from: 0, to: 1 }]);
});
