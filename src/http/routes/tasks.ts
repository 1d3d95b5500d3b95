import type { EnqueueResult, TaskInput } from '../../api/queue.ts';
import { Ref } from '../../api/schemas/schema.ts';
import { NoQuery } from '../../api/schemas/service.ts';
import {
  CancelAnswer,
  CancelBody,
  CancelQuery,
  EnqueueAnswer,
  EnqueueBody,
  EnqueueHeaders,
  ListQuery,
  RescheduleBody,
  Task,
  TaskPage,
  TaskParams,
  TaskQuery,
} from '../../api/schemas/tasks.ts';
import { TopicParams } from '../../api/schemas/topics.ts';
import { QueueError } from '../../core/errors.ts';
import { fromWire, toWire } from '../../core/wire.ts';
import { carrying, contextOfHeaders } from '../../telemetry/trace-context.ts';
import type { App, RouteContext } from '../app.ts';
import { ANY_ROLE } from '../auth/access.ts';
import { checkRepetition } from '../delivery/idempotency.ts';
import type { TaskIssue } from '../errors/problem.ts';

const tags = ['tasks'];

/** Calls for tasks. */
export function taskRoutes(app: App, { waits }: RouteContext): void {
  app.post(
    '/v1/topics/:topic/tasks',
    {
      schema: {
        operationId: 'enqueue',
        summary: 'Enqueue tasks; the topic is created if needed',
        description:
          'Answers once all accepted tasks are on disk, with one result for each task in the same order. Check the `id` of each: null means that the task was refused, for example because its payload is too large. The other tasks are not affected. If all tasks are refused, the call fails, and `errors` says why for each. The call also fails if a task does not fit the schema.',
        tags,
        params: TopicParams,
        querystring: NoQuery,
        headers: EnqueueHeaders,
        body: EnqueueBody,
        response: { 201: EnqueueAnswer },
      },
      config: {
        access: { roles: ['produce'] },
        docs: {
          codes: [
            'topic-invalid',
            'payload-too-large',
            'idempotency-key-reused',
            'topic-full',
            'store-full',
            'outcome-unknown',
          ],
        },
        budget: 'enqueue',
      },
    },
    async (request, reply) => {
      request.admission.enqueues(request.body.tasks.length);
      const idempotencyKey = request.headers['idempotency-key'];
      const trace = contextOfHeaders(request.headers);
      const inputs = request.body.tasks.map((task) => fromWire<TaskInput>(task));
      const { topic } = request.params;
      const { queue } = request.caller;
      if (idempotencyKey !== undefined) await checkRepetition(queue, topic, idempotencyKey, inputs);
      const tasks = await queue.enqueue(
        topic,
        trace === null ? inputs : carrying(inputs, trace),
        idempotencyKey === undefined ? undefined : { idempotencyKey },
      );
      refuseWhereAllWereRefused(tasks);
      reply.code(201);
      return { tasks };
    },
  );

  app.get(
    '/v1/topics/:topic/tasks',
    {
      schema: {
        operationId: 'listTasks',
        summary: 'List the tasks of a topic, or find a task by its message id',
        tags,
        params: TopicParams,
        querystring: ListQuery,
        response: { 200: TaskPage },
      },
      config: { access: ANY_ROLE, docs: { codes: ['topic-invalid', 'topic-not-found'] } },
    },
    async (request) => {
      const { messageId, ...list } = request.query;
      const { topic } = request.params;
      if (messageId === undefined) {
        const page = await request.caller.queue.tasks(topic, list);
        return { ...page, tasks: page.tasks.map(toWire) };
      }
      if (Object.keys(list).length > 0) {
        const message = `messageId cannot be combined with ${Object.keys(list).join(', ')}; for example: ?messageId=order-17`;
        throw new QueueError('invalid-input', `query: ${message}`, [{ path: '/messageId', message }]);
      }
      try {
        return { tasks: [toWire(await request.caller.queue.taskByMessageId(topic, messageId))] };
      } catch (error) {
        if (error instanceof QueueError && error.code === 'task-not-found') return { tasks: [] };
        throw error;
      }
    },
  );

  app.get(
    '/v1/topics/:topic/tasks/:id',
    {
      schema: {
        operationId: 'getTask',
        summary: 'Read a task: its state, attempts and result. Can wait for the result',
        tags,
        params: TaskParams,
        querystring: TaskQuery,
        response: { 200: Ref(Task) },
      },
      config: { access: ANY_ROLE, docs: { codes: ['topic-invalid', 'task-not-found'] } },
    },
    async (request, reply) => {
      const { topic, id } = request.params;
      const { waitMs } = request.query;
      if (!waitMs) return toWire(await request.caller.queue.task(topic, id));
      request.admission.awaitsResult();
      return toWire(await waits.during(reply, (signal) => request.caller.queue.task(topic, id, { waitMs, signal })));
    },
  );

  app.delete(
    '/v1/topics/:topic/tasks/:id',
    {
      schema: {
        operationId: 'cancelTask',
        summary: 'Cancel a task; a worker that holds it loses its lease',
        tags,
        params: TaskParams,
        querystring: CancelQuery,
        response: { 200: Ref(Task) },
      },
      config: {
        access: { roles: ['produce', 'admin'] },
        docs: { codes: ['topic-invalid', 'task-not-found', 'task-settled', 'outcome-unknown'] },
      },
    },
    async (request) => {
      const { topic, id } = request.params;
      return toWire(await request.caller.queue.cancel(topic, id, request.query.reason));
    },
  );

  app.post(
    '/v1/admin/topics/:topic/cancel',
    {
      schema: {
        operationId: 'cancelTasks',
        summary: 'Cancel up to 100 tasks by their ids',
        description: 'A failed call may have cancelled some of the tasks. The caller can safely repeat it.',
        tags: ['admin'],
        params: TopicParams,
        querystring: CancelQuery,
        body: CancelBody,
        response: { 200: CancelAnswer },
      },
      config: { access: { roles: ['admin'] }, docs: { codes: ['topic-invalid', 'outcome-unknown'] } },
    },
    async ({ caller, params, query, body }) => {
      const cancel = (id: string) =>
        caller.queue.cancel(params.topic, id, query.reason).then(
          () => [],
          (error: unknown) => [refusalOf(id, error)],
        );
      const refused = (await Promise.all(body.ids.map(cancel))).flat();
      return { cancelled: body.ids.length - refused.length, refused };
    },
  );

  app.patch(
    '/v1/topics/:topic/tasks/:id',
    {
      schema: {
        operationId: 'rescheduleTask',
        summary: 'Change the priority or the due time of a waiting task',
        tags,
        params: TaskParams,
        querystring: NoQuery,
        body: RescheduleBody,
        response: { 200: Ref(Task) },
      },
      config: {
        access: { roles: ['produce', 'admin'] },
        docs: { codes: ['topic-invalid', 'task-not-found', 'task-settled', 'task-leased', 'outcome-unknown'] },
      },
    },
    async (request) => {
      const { topic, id } = request.params;
      return toWire(await request.caller.queue.reschedule(topic, id, request.body));
    },
  );
}

/** @throws the error, unless it concerns only this task */
function refusalOf(id: string, error: unknown) {
  if (!(error instanceof QueueError) || (error.code !== 'task-not-found' && error.code !== 'task-settled')) throw error;
  return { id, code: error.code, detail: error.message };
}

/** If all tasks of a call are refused with one of these codes, the call has the same code. */
const REFUSED_ALIKE = ['payload-too-large', 'topic-full', 'store-full'] as const;

/** A caller that checks only the status must not take a refusal for a success. */
function refuseWhereAllWereRefused(results: readonly EnqueueResult[]): void {
  const issues: TaskIssue[] = [];
  for (const [at, result] of results.entries()) {
    if (result.id !== null) return;
    issues.push({ path: `/tasks/${at}`, message: result.detail, code: result.code });
  }
  const [first] = issues;
  if (first === undefined) return;
  const code = REFUSED_ALIKE.find((alike) => issues.every((issue) => issue.code === alike)) ?? 'invalid-input';
  const what = issues.length === 1 ? 'The task was refused' : `All ${issues.length} tasks were refused; first reason`;
  throw new QueueError(code, `${what}: ${first.message}`, issues);
}
