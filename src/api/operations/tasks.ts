/** The operations on tasks and leases. */
import { MESSAGE_ID, TASK_ID, TOPIC, WORKER } from '../schemas/common.ts';
import * as S from '../schemas/index.ts';
import type { Infer } from '../schemas/schema.ts';
import { ANY_ROLE, type Operation } from './operation.ts';

type TaskInput = Infer<typeof S.TaskInput>;

/** Whether an enqueue is safe to retry: deduplication must recognise each of its tasks. */
function isDeduplicated(
  _topic: string,
  input: TaskInput | TaskInput[],
  options?: { idempotencyKey?: string },
): boolean {
  const tasks = [input].flat();
  // With `again` or `debounce`, a retry would enqueue the task a second time if a worker has taken it meanwhile.
  if (tasks.some((task) => task?.onDuplicate === 'again' || task?.onDuplicate === 'debounce')) return false;
  return options?.idempotencyKey !== undefined || tasks.every((task) => task?.messageId !== undefined);
}

// biome-ignore format: one line for each group of columns
export const TASK_OPERATIONS = {
  enqueue: {
    summary: 'Enqueue tasks; the topic is created if needed',
    description:
      'Answers once all accepted tasks are on disk, with one result for each task in the same order. Check the `id` of each: null means that the task was refused, for example because its payload is too large. The other tasks are not affected. If all tasks are refused, the call fails, and `errors` says why for each. The call also fails if a task does not fit the schema.',
    http: 'POST /v1/topics/:topic/tasks', tag: 'tasks', roles: ['produce'], status: 201, budget: 'enqueue',
    params: [TOPIC], headers: S.EnqueueHeaders, body: S.EnqueueBody, output: S.EnqueueAnswer,
    errors: ['topic-invalid', 'payload-too-large', 'idempotency-key-reused', 'topic-full', 'store-full', 'outcome-unknown'],
    route: 'custom', scope: 'custom', writes: true, repeatable: isDeduplicated,
  },
  enqueueMany: {
    summary: 'Enqueue tasks into many topics',
    description:
      'Answers once all accepted tasks are on disk, with one result for each task in the same order. Check the `id` of each: null means that the task was refused, and the status is 200 even if all were. The tasks of one topic keep their order. After `outcome-unknown`, some tasks may be stored; `producer` makes the retry safe.',
    http: 'POST /v1/tasks', tag: 'tasks', roles: ['produce'], budget: 'enqueue',
    body: S.EnqueueManyBody, output: S.EnqueueAnswer, errors: ['sequence-reused', 'outcome-unknown'],
    route: 'custom', scope: 'custom', writes: true,
    repeatable: (tasks: TaskInput[], options?: { producer?: unknown }) => options?.producer !== undefined || isDeduplicated('', tasks),
  },
  tasks: {
    summary: 'List the tasks of a topic',
    http: 'GET /v1/topics/:topic/tasks', tag: 'tasks', roles: ANY_ROLE,
    params: [TOPIC], query: S.ListRequest, output: S.TaskPage, errors: ['topic-invalid', 'topic-not-found'],
    route: 'topic', scope: 'topic', writes: false,
  },
  task: {
    summary: 'Read a task: its state, attempts and result. Can wait for the result',
    http: 'GET /v1/topics/:topic/tasks/:id', tag: 'tasks', roles: ANY_ROLE,
    params: [TOPIC, TASK_ID], query: S.TaskQuery, output: S.TaskInfo, errors: ['topic-invalid', 'task-not-found'],
    route: 'topic', scope: 'topic', writes: false, waits: 'waitMs',
  },
  taskByMessageId: {
    summary: 'Read the task that has a message id',
    http: null,
    params: [TOPIC, MESSAGE_ID], output: S.TaskInfo, errors: ['topic-invalid', 'task-not-found'],
    route: 'topic', scope: 'topic', writes: false,
  },
  comparePayload: {
    summary: 'Compare a payload with that of the task that has a message id',
    http: null,
    params: [TOPIC, MESSAGE_ID], body: S.ComparedPayload, output: S.PayloadComparison, errors: ['topic-invalid', 'task-not-found'],
    route: 'topic', scope: 'topic', writes: false,
  },
  cancel: {
    summary: 'Cancel a task; its worker loses the lease',
    http: 'DELETE /v1/topics/:topic/tasks/:id', tag: 'tasks', roles: ['produce', 'admin'],
    params: [TOPIC, TASK_ID], query: S.CancelQuery, output: S.TaskInfo,
    errors: ['topic-invalid', 'task-not-found', 'task-settled', 'task-changed', 'outcome-unknown'],
    route: 'topic', scope: 'topic', writes: true, repeatable: false,
  },
  cancelTasks: {
    summary: 'Cancel up to 100 tasks by their ids',
    description: 'A failed call may have cancelled some of the tasks. The caller can safely repeat it.',
    http: 'POST /v1/admin/topics/:topic/cancel', tag: 'admin', roles: ['admin'],
    params: [TOPIC], query: S.CancelTasksQuery, body: S.CancelBody, output: S.CancelAnswer, errors: ['topic-invalid', 'outcome-unknown'],
    route: 'topic', scope: 'topic', writes: true, repeatable: true,
  },
  endAttempt: {
    summary: 'End the running attempt of a task; it counts as failed',
    description: 'The worker loses its lease. The task is retried after its back-off, or becomes a dead letter if no attempt is left.',
    http: 'POST /v1/topics/:topic/tasks/:id/end-attempt', tag: 'tasks', roles: ['admin'],
    params: [TOPIC, TASK_ID], query: S.TaskPrecondition, body: S.EndAttemptBody, optionalBody: true, output: S.TaskInfo,
    errors: ['topic-invalid', 'task-not-found', 'task-not-leased', 'task-changed', 'outcome-unknown'],
    route: 'topic', scope: 'topic', writes: true, repeatable: false,
  },
  reschedule: {
    summary: 'Change the priority or the due time of a waiting task',
    http: 'PATCH /v1/topics/:topic/tasks/:id', tag: 'tasks', roles: ['produce', 'admin'],
    params: [TOPIC, TASK_ID], query: S.TaskPrecondition, body: S.RescheduleBody, output: S.TaskInfo,
    errors: ['topic-invalid', 'task-not-found', 'task-settled', 'task-leased', 'task-changed', 'store-full', 'outcome-unknown'],
    route: 'topic', scope: 'topic', writes: true,
    // With `ifState`, the first call may change the task's state, so that a retry would fail the precondition.
    repeatable: (_topic: string, _id: string, change?: Infer<typeof S.TaskPrecondition>) => change?.ifState === undefined,
  },
  lease: {
    summary: 'Lease tasks to work on',
    description:
      'Within a topic, the most urgent tasks come first. Several topics are served round-robin. A leased task belongs to the worker until the lease ends, or the worker settles it.',
    http: 'POST /v1/leases', tag: 'leases', roles: ['consume'], budget: 'lease',
    body: S.LeaseOptions, optionalBody: true, output: S.LeaseAnswer, errors: ['topic-invalid', 'outcome-unknown'],
    route: 'custom', scope: 'custom', writes: true, repeatable: true,
  },
  settle: {
    summary: 'Settle leased tasks, extend their leases, or save progress',
    description:
      'One result for each item, in the same order. `ack` completes a task, `nack` fails it, `release` returns it without counting the attempt. An item that is refused (for example with `lease-lost`) does not affect the others.',
    http: 'POST /v1/leases/settle', tag: 'leases', roles: ['consume'], budget: 'settle',
    body: S.SettleRequest, output: S.SettleAnswer, errors: ['outcome-unknown'],
    route: 'custom', scope: 'custom', writes: true, repeatable: true,
  },
  watchLeases: {
    summary: 'Wait until one of these leases ends, and learn why',
    description: 'With this call, a worker can stop its work as soon as a task is cancelled, purged or timed out.',
    http: 'POST /v1/leases/watch', tag: 'leases', roles: ['consume'],
    body: S.WatchBody, output: S.WatchAnswer,
    route: 'leases', scope: 'custom', writes: false, waits: 'waitMs',
  },
  presence: {
    summary: 'Stay connected, so that tasks return soon if the worker dies',
    description:
      'The answer does not end while the worker stays connected; the server sends a line break now and then. If the connection breaks, and the worker does not call again within `returnAfterMs`, all of its leases end as if they had run out.',
    http: 'POST /v1/leases/presence', tag: 'leases', roles: ['consume'], budget: 'settle',
    body: S.PresenceBody, output: S.PresenceAnswer,
    route: 'server', scope: 'custom', writes: false,
  },
  endLeases: {
    summary: 'End the leases of a dead worker, as if they had run out',
    description: 'Does nothing if the worker is connected to another server.',
    http: null,
    params: [WORKER],
    route: 'all', scope: 'filter', writes: true, repeatable: true,
  },
} as const satisfies Record<string, Operation>;
