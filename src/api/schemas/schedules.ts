/** Schedules: tasks that are enqueued at the times of a cron pattern. */
import Type from 'typebox';
import { CATCH_UP_MS, SCHEDULE_PAGE, SCHEDULE_PATTERN_CHARACTERS, TOPIC_BYTES } from '../../core/bounds.ts';
import { Count, Nullable, Ref, Strict, Strings, Time, Within } from './schema.ts';
import { ONE_PAYLOAD, payloadOrBytes, TaskInput } from './tasks.ts';

const { priority, metadata, ttlMs, maxAttempts } = TaskInput.properties;

const PATTERN = {
  description:
    'A cron pattern with five fields: minute, hour, day of the month, month, weekday. A sixth field in front sets the seconds. Names, lists, ranges, steps, `L`, `#` and nicknames such as `@daily` work too.',
  examples: ['30 8 * * MON-FRI'],
};
const TIME_ZONE = {
  description: 'The IANA name of the time zone of the pattern. Default: `UTC`.',
  examples: ['Europe/Berlin'],
};

const PAUSED = {
  description: 'Whether it enqueues nothing. Tasks that would have been due meanwhile are not made up for.',
};

export const ScheduleBody = Strict(
  {
    topic: Type.String({
      maxLength: TOPIC_BYTES,
      description: 'The topic that gets a task at each time of the pattern.',
      examples: ['reports'],
    }),
    pattern: Type.String({ minLength: 1, maxLength: SCHEDULE_PATTERN_CHARACTERS, ...PATTERN }),
    timeZone: Type.Optional(Type.String({ minLength: 1, maxLength: 64, ...TIME_ZONE })),
    ...payloadOrBytes,
    priority,
    metadata,
    ttlMs,
    maxAttempts,
    catchUpMs: Type.Optional(
      Within(CATCH_UP_MS, {
        description:
          'After downtime, tasks that are late by at most this many milliseconds are all enqueued. Of older ones only the latest is; the others count as missed. Default: 60,000.',
        examples: [CATCH_UP_MS.default],
      }),
    ),
    paused: Type.Optional(Type.Boolean(PAUSED)),
  },
  {
    oneOf: ONE_PAYLOAD,
    examples: [
      { topic: 'reports', pattern: '30 8 * * MON-FRI', timeZone: 'Europe/Berlin', payload: { kind: 'daily' } },
    ],
  },
);

const summary = {
  name: Type.String(),
  topic: Type.String(),
  pattern: Type.String(PATTERN),
  timeZone: Type.String(),
  priority: Nullable(Type.Integer({ description: 'Null: the default of the topic.' })),
  ttlMs: Nullable(Count()),
  maxAttempts: Nullable(Count()),
  catchUpMs: Count(),
  paused: Type.Boolean(PAUSED),
  createdAt: Time(),
  updatedAt: Time({ description: 'When somebody last changed the schedule.' }),
  firedUpTo: Time({ description: 'All tasks due up to this time were enqueued, or counted as missed.' }),
  nextAt: Nullable(Time({ description: 'When the next task is due. Null: never.' })),
  lastFiredFor: Nullable(Time({ description: 'When the last enqueued task was due. Null: there was none yet.' })),
  lastTask: Nullable(Type.String({ description: 'The id of the last enqueued task.' })),
  fired: Count({ description: 'How many tasks were enqueued.' }),
  missed: Count({
    description: 'How many tasks were skipped after downtime. At most 100 are counted for each outage.',
  }),
  refusal: Nullable(Type.String({ description: 'Why the last task was refused. Null: it was accepted.' })),
};
export const ScheduleSummary = Strict(summary, { $id: 'ScheduleSummary' });

export const Schedule = Strict(
  {
    ...summary,
    ...payloadOrBytes,
    metadata: Strings(),
    next: Type.Array(Time(), { description: 'When the next three tasks are due.' }),
  },
  { $id: 'Schedule' },
);

export const SchedulePage = Strict({
  schedules: Type.Array(Ref(ScheduleSummary)),
  after: Type.Optional(
    Type.String({ description: 'Send this as `after` to get the next page. Absent on the last page.' }),
  ),
});

export const ScheduleParams = Type.Object({
  name: Type.String({ description: 'The name of the schedule, percent-encoded.', examples: ['nightly-report'] }),
});

export const SchedulesQuery = Strict({
  after: Type.Optional(Type.String({ maxLength: TOPIC_BYTES, description: 'The `after` of the previous page.' })),
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: SCHEDULE_PAGE,
      description: 'Schedules on a page at most. Default: 100.',
      examples: [100],
    }),
  ),
});
