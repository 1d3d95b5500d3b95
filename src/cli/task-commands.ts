/** Commands that inspect and change tasks: tasks, task, cancel, reschedule. */
import type { Command } from 'commander';
import { TASK_STATES, type TaskInfo, type TaskState } from '../api/queue.ts';
import { duration, safeText, time } from '../core/text.ts';
import { addApiFlags } from './api-flags.ts';
import { durationMs, integer, positive, topicName } from './arguments.ts';
import type { Environment } from './config/server-settings.ts';
import type { Connection } from './connect.ts';
import { usage } from './failure.ts';
import { brief, facts, type ListOptions, type PageRequest, print, printList, shortTime, table } from './output.ts';
import { examples, type QueueOptions, withQueue, withWide } from './shared-flags.ts';
import { chosenMessageId, shortId, wholeId } from './task-argument.ts';
import { TOPIC } from './topic-commands.ts';

/** The maximum number of payload characters in a table, unless `--wide` is given. */
const BRIEF = 60;
const TASK = 'Id of the task, as ebbmark tasks shows it.';

export function addTaskCommands(program: Command, env: Environment): void {
  const tasks = program
    .command('tasks')
    .description('List the tasks of a topic.')
    .argument('<topic>', TOPIC, topicName)
    .option('--state <state>', `Only tasks in this state: ${TASK_STATES.join(', ')}.`, taskState)
    .option('--limit <n>', 'Most tasks to list.', positive, 100)
    .option('--after <cursor>', 'Continue an earlier list.');
  const filters = addApiFlags(tasks, 'tasks', ['limit', 'after']);
  withQueue(withWide(tasks), env, (connection, options: ListFlags, topic: string) =>
    listTasks(connection, options, topic, filters()),
  );
  examples(tasks, 'ebbmark tasks mail/welcome', 'ebbmark tasks mail/welcome --state dead');

  const task = program
    .command('task')
    .description('Show a task: its state, attempts and result.')
    .argument('<topic>', TOPIC, topicName)
    .argument('[id]', TASK)
    .option('--message-id <id>', 'Find the task by its message id instead.')
    .option('--wait <time>', 'Wait for its result, at most 60s (default: do not wait).', durationMs);
  withQueue(withWide(task), env, showTask);
  examples(
    task,
    'ebbmark task mail/welcome 01JC3V5H8N6N3Q0QAZ0S9QF6YD --wait 30s',
    'ebbmark task mail/welcome --message-id welcome-ada',
  );

  const cancel = program
    .command('cancel')
    .description('Cancel a task. A worker that has it loses its lease.')
    .argument('<topic>', TOPIC, topicName)
    .argument('<id>', TASK)
    .option('--reason <text>', 'Why you cancel it.');
  const cancelFields = addApiFlags(cancel, 'cancel');
  withQueue(cancel, env, async ({ queue }, options: QueueOptions, topic: string, id: string) => {
    const info = await queue.cancel(topic, await wholeId(queue, topic, id), cancelFields());
    print(options, info, () => `${shortId(info.id)} is ${info.state}.`);
  });
  examples(cancel, 'ebbmark cancel mail/welcome 01JC3V5H8N6N3Q0QAZ0S9QF6YD');

  const reschedule = program
    .command('reschedule')
    .description('Change the priority or the start of a waiting task.')
    .argument('<topic>', TOPIC, topicName)
    .argument('<id>', TASK)
    .option('--priority <n>', '0–9; 9 is the most urgent.', integer)
    .option('--delay <time>', 'Start after this time; 0s starts it now.', durationMs);
  const change = addApiFlags(reschedule, 'reschedule');
  withQueue(reschedule, env, async ({ queue }, options: QueueOptions, topic: string, id: string) => {
    if (!['priority', 'delay', 'runAt'].some((flag) => flag in options))
      throw usage('Give --priority or --delay or --run-at; for example: --priority 9');
    const info = await queue.reschedule(topic, await wholeId(queue, topic, id), change());
    print(options, info, () => taskText(info, options));
  });
  examples(reschedule, 'ebbmark reschedule mail/welcome 01JC3V5H8N6N3Q0QAZ0S9QF6YD --priority 9 --delay 0s');
}

async function showTask(
  { queue }: Connection,
  options: QueueOptions & { readonly wait?: number; readonly messageId?: string },
  topic: string,
  own?: string,
): Promise<void> {
  if ((own === undefined) === (options.messageId === undefined)) {
    throw usage('Name one task, by its id or by its message id; for example: --message-id welcome-ada');
  }
  const id =
    own === undefined ? (await queue.taskByMessageId(topic, options.messageId!)).id : await wholeId(queue, topic, own);
  const info = await queue.task(topic, id, options.wait === undefined ? {} : { waitMs: options.wait });
  print(options, info, () => taskText(info, options));
}

function taskState(text: string): TaskState {
  if ((TASK_STATES as readonly string[]).includes(text)) return text as TaskState;
  throw usage(`--state: ${JSON.stringify(text)} is not one of ${TASK_STATES.join(', ')}; for example: --state dead`);
}

type ListFlags = ListOptions & { readonly state?: TaskState };

function listTasks({ queue }: Connection, options: ListFlags, topic: string, filters: object): Promise<void> {
  const readPage = (page: PageRequest) => queue.tasks(topic, { ...filters, ...page });
  return printList('tasks', options, readPage, (found) => ({
    nothing:
      'contains' in filters || 'reason' in filters
        ? 'No task matches.'
        : options.state === undefined
          ? 'The topic has no tasks.'
          : `The topic has no ${options.state} tasks.`,
    heads: ['id', 'state', 'priority', 'attempt', 'age', 'payload', 'message id', 'reason'],
    cut: ['payload', 'message id', 'reason'],
    rows: found.map((task) => [
      shortId(task.id, options),
      task.state,
      task.priority,
      `${task.attempt}/${task.maxAttempts}`,
      duration(Date.now() - task.enqueuedAt),
      brief(task.payload, options.wide ? 1000 : BRIEF),
      textOr(chosenMessageId(task), options.wide ? 500 : BRIEF),
      textOr(task.reason, options.wide ? 1000 : BRIEF),
    ]),
  }));
}

function taskText(task: TaskInfo, options: QueueOptions): string {
  const at = (when: number | null): string | null => (when === null ? null : time(when));
  const head = facts([
    ['topic', safeText(task.topic)],
    ['id', shortId(task.id, options)],
    ['message id', textOr(chosenMessageId(task), 400)],
    ['state', task.reason === null ? task.state : `${task.state}: ${safeText(task.reason, 1000)}`],
    ['priority', task.priority],
    ['attempt', `${task.attempt} of ${task.maxAttempts}`],
    ['enqueued', at(task.enqueuedAt)],
    ['due', at(task.dueAt)],
    ['expires', at(task.expiresAt)],
    ['lease until', at(task.leaseUntil)],
    ['settled', at(task.settledAt)],
    ['metadata', brief(task.metadata, 1000)],
    ['payload', brief(task.payload, 1000)],
    ['progress', brief(task.progress, 1000)],
    ['result', brief(task.result, 1000)],
  ]);
  if (task.attempts.length === 0) return head;
  const attempts = table(
    {
      nothing: '',
      heads: ['attempt', 'worker', 'leased', 'ended', 'outcome', 'reason'],
      cut: ['worker', 'reason'],
      rows: task.attempts.map((attempt) => [
        attempt.attempt,
        textOr(attempt.worker, 128),
        shortTime(attempt.leasedAt),
        shortTime(attempt.endedAt),
        attempt.outcome ?? 'running',
        textOr(attempt.reason, 1000),
      ]),
    },
    options,
  );
  return `${head}\n\n${attempts}`;
}

const textOr = (text: string | null, max: number): string | null => (text === null ? null : safeText(text, max));
