/** Which changes of the running time count as a slowdown. */
import { expect, test } from 'vitest';
import { observe } from '../../src/core/histogram.ts';
import { noEvents } from '../../src/engine/history/scopes.ts';
import { slowdownsOf } from '../../src/engine/history/slowdowns.ts';

/** How many of 100 attempts take each number of milliseconds. */
type Mix = Readonly<Record<number, number>>;

function eventsOf(mix: Mix, hundreds: number) {
  const events = { ...noEvents('mail'), completed: 100 * hundreds };
  for (const [ms, count] of Object.entries(mix)) observe(events.run, Number(ms), count * hundreds);
  return events;
}

const compare = ([yesterday, recent]: readonly [Mix, Mix], hundreds: number) => ({
  yesterday: eventsOf(yesterday, hundreds),
  recent: eventsOf(recent, hundreds),
});

const FAST = { 100: 100 };
const TAIL = { 100: 90, 5000: 10 };
const OUTLIERS = { 100: 98, 30000: 2 };
const SLOW = { 4000: 90, 5000: 10 };

test.each([
  ['all tasks have just got slow', [FAST, SLOW], [FAST, FAST], [95]],
  ['a tenth of the tasks has been slow for two hours', [FAST, TAIL], [FAST, TAIL], [95]],
  ['all but the slowest tasks have got slow', [TAIL, SLOW], [TAIL, SLOW], [50]],
  [
    'a third has got slow, and a few tasks time out on both days',
    [OUTLIERS, { 100: 65, 6000: 33, 30000: 2 }],
    [OUTLIERS, OUTLIERS],
    [95],
  ],
  ['the topic has recovered', [FAST, FAST], [FAST, SLOW], []],
  [
    'chance has put the slow tasks into one sample',
    [
      { 100: 98, 5000: 2 },
      { 100: 85, 5000: 15 },
    ],
    [TAIL, TAIL],
    [],
  ],
] as const)('%s', (_, latest, longer, percentiles) => {
  expect(slowdownsOf(compare(latest, 1), compare(longer, 12)).map(({ percentile }) => percentile)).toEqual(percentiles);
});
