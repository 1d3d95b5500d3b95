/** The operations on schedules. */
import { SCHEDULE_NAME } from '../schemas/common.ts';
import * as S from '../schemas/index.ts';
import type { Operation } from './operation.ts';

const READERS = ['produce', 'observe', 'admin'] as const;

// biome-ignore format: one line for each group of columns
export const SCHEDULE_OPERATIONS = {
  schedules: {
    summary: 'List schedules',
    http: 'GET /v1/schedules', tag: 'schedules', roles: READERS,
    query: S.SchedulesQuery, output: S.SchedulePage,
    route: 'meta', scope: 'custom', writes: false,
  },
  schedule: {
    summary: 'Read a schedule, with its next runs and the number of missed runs',
    http: 'GET /v1/schedules/:name', tag: 'schedules', roles: READERS,
    params: [SCHEDULE_NAME], output: S.ScheduleInfo, errors: ['schedule-not-found'],
    route: 'meta', scope: 'custom', writes: false,
  },
  setSchedule: {
    summary: 'Create a schedule, or replace it',
    description:
      'Enqueues exactly one task at each time of the pattern, also if servers fail. A change applies from now on: runs that were already due follow the old schedule. It is safe to retry this call. Each task has the metadata `ebbmark-schedule` (the name) and `ebbmark-fired-for` (the time of the run, in ISO 8601). Your own metadata names must not begin with `ebbmark-`.',
    http: 'PUT /v1/schedules/:name', tag: 'schedules', roles: ['produce'], budget: 'publish',
    params: [SCHEDULE_NAME], body: S.ScheduleInput, output: S.ScheduleInfo,
    errors: ['topic-invalid', 'payload-too-large', 'schedule-not-found', 'settings-conflict', 'store-full', 'outcome-unknown', 'not-owner'],
    route: 'meta', scope: 'custom', writes: true, repeatable: true,
  },
  deleteSchedule: {
    summary: 'Delete a schedule; tasks that it has enqueued stay',
    http: 'DELETE /v1/schedules/:name', tag: 'schedules', roles: ['produce', 'admin'],
    params: [SCHEDULE_NAME], errors: ['schedule-not-found', 'outcome-unknown', 'not-owner'],
    route: 'meta', scope: 'custom', writes: true, repeatable: false,
  },
} as const satisfies Record<string, Operation>;
