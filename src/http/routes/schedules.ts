import type { ScheduleInput } from '../../api/queue.ts';
import { Schedule, ScheduleBody, SchedulePage, ScheduleParams, SchedulesQuery } from '../../api/schemas/schedules.ts';
import { Ref } from '../../api/schemas/schema.ts';
import { NoQuery } from '../../api/schemas/service.ts';
import { fromWire, toWire } from '../../core/wire.ts';
import type { App } from '../app.ts';

const tags = ['schedules'];

/** Calls for schedules. */
export function scheduleRoutes(app: App): void {
  app.get(
    '/v1/schedules',
    {
      schema: {
        operationId: 'listSchedules',
        summary: 'List schedules',
        tags,
        querystring: SchedulesQuery,
        response: { 200: SchedulePage },
      },
      config: { access: { roles: ['produce', 'observe', 'admin'] } },
    },
    (request) => request.caller.queue.schedules(request.query),
  );

  app.get(
    '/v1/schedules/:name',
    {
      schema: {
        operationId: 'getSchedule',
        summary: 'Read a schedule: when its next tasks are due, and what it has missed',
        tags,
        params: ScheduleParams,
        querystring: NoQuery,
        response: { 200: Ref(Schedule) },
      },
      config: { access: { roles: ['produce', 'observe', 'admin'] }, docs: { codes: ['schedule-not-found'] } },
    },
    async (request) => toWire(await request.caller.queue.schedule(request.params.name)),
  );

  app.put(
    '/v1/schedules/:name',
    {
      schema: {
        operationId: 'setSchedule',
        summary: 'Create a schedule, or replace it',
        description:
          'Enqueues exactly one task at each time of the pattern, also if servers fail. A change applies from now on: tasks that were already due are enqueued as the old schedule had them. It is safe to retry this call. Each task has the metadata `ebbmark-schedule` (the name) and `ebbmark-fired-for` (the time at which it was due).',
        tags,
        params: ScheduleParams,
        querystring: NoQuery,
        body: ScheduleBody,
        response: { 200: Ref(Schedule) },
      },
      config: {
        access: { roles: ['produce'] },
        docs: { codes: ['topic-invalid', 'payload-too-large', 'outcome-unknown', 'not-owner'] },
        budget: 'publish',
      },
    },
    async (request) => {
      const schedule = fromWire<ScheduleInput>(request.body);
      return toWire(await request.caller.queue.setSchedule(request.params.name, schedule));
    },
  );

  app.delete(
    '/v1/schedules/:name',
    {
      schema: {
        operationId: 'deleteSchedule',
        summary: 'End a schedule; tasks that it has enqueued stay',
        tags,
        params: ScheduleParams,
        querystring: NoQuery,
        response: { 204: { type: 'null', description: 'Deleted' } },
      },
      config: {
        access: { roles: ['produce', 'admin'] },
        docs: { codes: ['schedule-not-found', 'outcome-unknown', 'not-owner'] },
      },
    },
    async (request, reply) => {
      await request.caller.queue.deleteSchedule(request.params.name);
      return reply.code(204).send(null);
    },
  );
}
