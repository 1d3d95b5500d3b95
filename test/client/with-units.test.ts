import { expect, onTestFinished, test } from 'vitest';
import { withoutUnits } from '../../src/client/with-units.ts';
import { TOPIC_SETTINGS } from '../../src/core/settings.ts';

test('a new topic setting takes a Date or a rate because of its row alone', () => {
  const added = { closedFrom: TOPIC_SETTINGS.blockedUntil, retryRate: TOPIC_SETTINGS.rate };
  Object.assign(TOPIC_SETTINGS, added);
  onTestFinished(() => {
    for (const name in added) Reflect.deleteProperty(TOPIC_SETTINGS, name);
  });
  const plain = withoutUnits({ closedFrom: new Date(7), retryRate: '3/s' });
  expect(plain).toEqual({ closedFrom: 7, retryRate: { tasks: 3, perMs: 1_000, burst: 3 } });
});

test('the name of each duration setting ends with Ms, by which the clients and the CLI recognise it', () => {
  const durations = Object.entries(TOPIC_SETTINGS).filter(([, { type }]) => type === 'duration');
  expect(durations.filter(([name]) => !name.endsWith('Ms'))).toEqual([]);
});
