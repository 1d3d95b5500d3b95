import { expect, test } from 'vitest';
import { taskText } from '../../src/outbox/index.ts';
import { readTask } from '../../src/outbox/task.ts';

test('an invalid task is refused before the transaction commits', () => {
  expect(() => taskText('', 1)).toThrow('topic-invalid');
  expect(() => taskText('mail', Number.NaN)).toThrow('/payload: NaN is not a JSON value');
  for (const onDuplicate of ['again', 'debounce', 'replace'] as const) {
    expect(() => taskText('mail', 1, { messageId: 'a', onDuplicate })).toThrow('the relay may repeat a call');
  }
  expect(() => taskText('mail', 1, { delayMs: 1, runAt: 7 })).toThrow('cannot be combined');
  expect(() => taskText('mail', 1, { delayMs: -1 })).toThrow('/delayMs');
  expect(() => taskText('mail', 1, { prio: 1 } as never)).toThrow('"prio" is not');
  expect(() => taskText('mail', 'x'.repeat(17 * 2 ** 20))).toThrow('payload-too-large');
});

test('durations and dates become numbers, as in a publish of the client', () => {
  const before = Date.now();
  const { runAt, ttlMs } = JSON.parse(taskText('mail', 1, { delayMs: '5m', ttlMs: '1h' }));
  expect(runAt).toBeGreaterThanOrEqual(before + 300_000);
  expect(ttlMs).toBe(3_600_000);
  expect(JSON.parse(taskText('mail', 1, { runAt: new Date(7) })).runAt).toBe(7);
});

test('a row of other code is refused if its topic is too long for the address of a call', () => {
  const topic = 'x'.repeat(20_000);
  expect(() => readTask({ id: '1', key: 'a', topic, task: JSON.stringify({ topic }) })).toThrow('topic-invalid');
});
