/** The schemas of schedules. A schedule enqueues one task at each time of a cron pattern; each such time is a run. */
import {
  CATCH_UP_MS,
  RECORD_RUNS_MS,
  RUNS_KEPT,
  SCHEDULE_PAGE,
  SCHEDULE_PATTERN_CHARACTERS,
  TOPIC_BYTES,
} from '../../core/bounds.ts';
import { RUN_OUTCOMES } from '../../core/schedule.ts';
import { NextPage, pageRequest, prefixFilter } from './common.ts';
import {
  Component,
  Count,
  Flag,
  Integer,
  List,
  Nullable,
  OneOf,
  Optional,
  requiring,
  Strict,
  Strings,
  Text,
  Time,
  Within,
} from './schema.ts';
import { Payload, taskContent } from './tasks.ts';

const Pattern = Text(
  'A cron pattern with five fields: minute, hour, day of the month, month, weekday. A sixth field in front sets the seconds. Names, lists, ranges, steps, `L`, `#` and nicknames such as `@daily` work too.',
  { examples: ['30 8 * * MON-FRI'] },
);
const Paused = Flag('A paused schedule enqueues nothing, and does not make up for the skipped runs.');

export const ScheduleInput = Strict(
  {
    topic: Text('The topic that gets a task at each time of the pattern.', {
      maxLength: TOPIC_BYTES,
      examples: ['reports'],
    }),
    pattern: { ...Pattern, minLength: 1, maxLength: SCHEDULE_PATTERN_CHARACTERS } as typeof Pattern,
    timeZone: Optional(
      Text('The IANA name of the time zone of the pattern. Default: `UTC`.', {
        minLength: 1,
        maxLength: 64,
        examples: ['Europe/Berlin'],
      }),
    ),
    ...taskContent,
    catchUpMs: Optional(
      Within(
        CATCH_UP_MS,
        'After downtime, the schedule makes up for all runs that are late by at most this many milliseconds. If there are none, it makes up for the latest older run. The other runs count as missed. Default: 60,000.',
        CATCH_UP_MS.default,
      ),
    ),
    paused: Optional(Flag('A paused schedule enqueues nothing. Absent: a paused schedule stays paused.')),
    ifUpdatedAt: Optional(Time('Changes the schedule only if it exists and still has this `updatedAt`.')),
  },
  undefined,
  {
    ...requiring('payload'),
    examples: [
      { topic: 'reports', pattern: '30 8 * * MON-FRI', timeZone: 'Europe/Berlin', payload: { kind: 'daily' } },
    ],
  },
);

export const ScheduleRun = Component(
  'ScheduleRun',
  Strict({
    task: Text('The id of its task.'),
    outcome: Nullable(
      OneOf(
        RUN_OUTCOMES,
        `How the task has ended. The server records that every ${RECORD_RUNS_MS / 60_000} minutes, and it outlasts the task. Null: no end is recorded.`,
      ),
    ),
  }),
);

const summary = {
  name: Text(),
  topic: Text(),
  pattern: Pattern,
  timeZone: Text(),
  priority: Nullable(Integer('Null: the default of the topic.')),
  ttlMs: Nullable(Count()),
  maxAttempts: Nullable(Count()),
  catchUpMs: Count(),
  paused: Paused,
  createdAt: Time(),
  updatedAt: Time('When the schedule was last changed. Runs do not count as changes.'),
  firedUpTo: Time('All runs up to this time have enqueued their task, or count as missed.'),
  nextAt: Nullable(Time('The time of the next run. Null: there is none.')),
  lastFiredFor: Nullable(Time('The time of the last run. Null: there was none yet.')),
  lastRuns: List(ScheduleRun, `The last ${RUNS_KEPT} runs, the oldest first. A change of the topic empties the list.`),
  fired: Count('The number of runs that enqueued a task.'),
  missed: Count(
    'The number of runs that the topic refused, or that were skipped after downtime: at most 100 for each outage.',
  ),
  refusal: Nullable(Text('Why the task of the last run was refused. Null: it was accepted.')),
};
export const ScheduleSummary = Component('ScheduleSummary', Strict(summary));

export const ScheduleInfo = Component(
  'Schedule',
  Strict({
    ...summary,
    payload: Payload,
    metadata: Strings(),
    next: List(Time(), 'The times of the next three runs.'),
  }),
);

export const SchedulesQuery = Strict({
  ...pageRequest('schedules', SCHEDULE_PAGE, TOPIC_BYTES),
  prefix: prefixFilter('schedules'),
});
export const SchedulePage = Strict({ schedules: List(ScheduleSummary), after: NextPage });
