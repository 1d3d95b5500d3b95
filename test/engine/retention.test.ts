import { expect, test } from 'vitest';
import { Trimming } from '../../src/engine/scheduling/retention.ts';
import { AlarmClock } from '../../src/engine/scheduling/timer-queue.ts';
import { Folders } from '../../src/engine/state/prefixes.ts';
import { type Log, Topic } from '../../src/engine/state/topic.ts';

function start(): { readonly trimming: Trimming; readonly log: Log; readonly retentionMs: number } {
  const alarms = new AlarmClock<string>({ now: () => 0, timer: () => () => {} }, () => {});
  const topic = new Topic('a', new Folders(1).all, null, []);
  const log = Object.assign(topic.log(5), { nextId: 2, scan: 2, completion: 1 });
  return { trimming: new Trimming(100, 1_000, alarms), log, retentionMs: topic.settings.retentionMs };
}

test('a task that was settled while the server was late is kept for the whole retention', () => {
  const { trimming, log, retentionMs } = start();
  trimming.mark(log, 0);
  // Long after the window of the first one is over, and nobody has looked at it yet.
  const late = retentionMs / 2;
  log.completion = 2;
  trimming.mark(log, late);
  expect(trimming.take(log, late)).toEqual([]);
  expect(trimming.take(log, late + retentionMs - 1)).toEqual([]);
  expect(trimming.take(log, late + retentionMs)).toEqual([{ topic: 'a', tier: 5, from: 0, to: 2 }]);
});

test('a settlement that the store refused does not count', () => {
  const { trimming, log, retentionMs } = start();
  log.completion = 2;
  trimming.mark(log, 0);
  trimming.take(log, retentionMs / 16);
  log.completion = 1;
  trimming.restore(log, retentionMs / 8);
  expect(trimming.take(log, retentionMs * 1.1)).toEqual([{ topic: 'a', tier: 5, from: 0, to: 1 }]);
});
