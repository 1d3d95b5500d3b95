/** Commands on tasks: look at, list, lease, settle, cancel. */
import { type Command, Option } from 'commander';
import {
  type JsonValue,
  type LeasedTask,
  type LeaseOrder,
  type SettleItem,
  TASK_STATES,
  type TaskChange,
  type TaskInfo,
  type TaskState,
} from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { duration, safeText, time } from '../core/text.ts';
import { durationMs, integer, json, positive, several, topicName, topicSelector } from './arguments.ts';
import { type CliContext, examples, partlyRefused, type QueueOptions, withQueue, withWide } from './command.ts';
import type { Connection } from './connect.ts';
import { queueFailure, usage } from './failure.ts';
import { brief, facts, note, print, shortTime, table, word } from './output.ts';
import { chosenMessageId, shortId, wholeId } from './task-id.ts';
import { TOPIC, whyText } from './topic-commands.ts';

/** Characters of a payload in a table, unless it is wide. */
const BRIEF = 60;
const TASK = 'Id of the task, as ebbmark tasks shows it.';
const LEASE = 'Lease id, as ebbmark lease shows it.';

export function addTaskCommands(program: Command, context: CliContext): void {
  const tasks = program
    .command('tasks')
    .description('List the tasks of a topic.')
    .argument('<topic>', TOPIC, topicName)
    .option('--state <state>', `Only tasks in this state: ${TASK_STATES.join(', ')}.`, taskState)
    .option('--limit <n>', 'Most tasks to list.', positive, 100)
    .option('--after <cursor>', 'Continue an earlier list.');
  withQueue(withWide(tasks), context, listTasks);
  examples(tasks, 'ebbmark tasks mail/welcome', 'ebbmark tasks mail/welcome --state dead');

  const task = program
    .command('task')
    .description('Show a task: its state, attempts and result.')
    .argument('<topic>', TOPIC, topicName)
    .argument('[id]', TASK)
    .option('--message-id <id>', 'Find the task by its message id instead.')
    .option('--wait <time>', 'Wait for its result, at most 60s (default: do not wait).', durationMs);
  withQueue(withWide(task), context, showTask);
  examples(
    task,
    'ebbmark task mail/welcome 01JC3V5H8N6N3Q0QAZ0S9QF6YD --wait 30s',
    'ebbmark task mail/welcome --message-id welcome-ada',
  );

  const lease = program
    .command('lease')
    .summary('Take tasks to work on them by hand.')
    .description('Take tasks to work on them by hand. End each one with ebbmark ack or ebbmark nack.')
    .argument(
      '[topic...]',
      "Topics, or prefixes in quotes such as 'mail/*' (default: all topics).",
      several(topicSelector),
    )
    .option('--max <n>', 'Most tasks to take.', positive, 1)
    .option('--max-per-topic <n>', 'Most tasks to take from one topic (default: no limit).', positive)
    .option('--priority <n>', 'Only tasks of this priority, 0–9. Repeat it for more.', several(integer))
    .addOption(
      new Option(
        '--order <order>',
        'fair: topics take turns (the default). priority: the highest priority of all topics goes first.',
      ).choices(['fair', 'priority']),
    )
    .option('--wait <time>', 'Wait for a task, at most 60s (default: do not wait).', durationMs)
    .option(
      '--lease <time>',
      "Time to work on the tasks. Afterwards others can take them (default: the topic's leaseMs).",
      durationMs,
    )
    .option('--worker <name>', 'Your name, which others see beside the task.', 'ebbmark-cli');
  withQueue(withWide(lease), context, leaseTasks);
  examples(lease, 'ebbmark lease mail/welcome --lease 5m', "ebbmark lease 'mail/*' --max 10 --wait 30s --json");

  const ack = program
    .command('ack')
    .description('Complete leased tasks.')
    .argument('<lease-id...>', LEASE)
    .option('--result <json>', 'Result to keep with the task.', json);
  withQueue(
    ack,
    context,
    async (connection, options: QueueOptions & { result?: JsonValue }, ids: readonly string[]) => {
      const result = options.result === undefined ? {} : { result: options.result };
      settled(options, (await connection.queue.settle({ ack: ids.map((leaseId) => ({ leaseId, ...result })) })).ack);
    },
  );
  examples(ack, 'ebbmark ack kq0Zr1….5.0.mail/welcome --result \'{"sent": true}\'');

  const nack = program
    .command('nack')
    .description('Fail leased tasks. They are retried until their attempts are used up.')
    .argument('<lease-id...>', LEASE)
    .option('--delay <time>', "Retry after this time (default: the topic's back-off).", durationMs)
    .option('--reason <text>', 'Why the task failed.')
    .option('--dead', 'Do not retry: make the tasks dead letters.');
  withQueue(withChange(nack), context, nackTasks);
  examples(nack, "ebbmark nack kq0Zr1….5.0.mail/welcome --reason 'mailbox full' --delay 10m");

  const extend = program
    .command('extend')
    .description('Keep leased tasks for longer.')
    .argument('<lease-id...>', LEASE)
    .requiredOption('--lease <time>', 'Time to work on the tasks, from now on.', durationMs);
  withQueue(
    extend,
    context,
    async ({ queue }, options: QueueOptions & { readonly lease: number }, ids: readonly string[]) => {
      const items = ids.map((leaseId) => ({ leaseId, leaseMs: options.lease }));
      settled(options, (await queue.settle({ extend: items })).extend);
    },
  );
  examples(extend, 'ebbmark extend kq0Zr1….5.0.mail/welcome --lease 5m');

  const release = program
    .command('release')
    .description('Give leased tasks back without counting an attempt.')
    .argument('<lease-id...>', LEASE);
  withQueue(withChange(release), context, async ({ queue }, options: ChangeOptions, ids: readonly string[]) => {
    const items = ids.map((leaseId) => ({ leaseId, ...changeOf(options) }));
    settled(options, (await queue.settle({ release: items })).release);
  });
  examples(release, 'ebbmark release kq0Zr1….5.0.mail/welcome --priority 9');

  const cancel = program
    .command('cancel')
    .description('Cancel a task. A worker that has it loses its lease.')
    .argument('<topic>', TOPIC, topicName)
    .argument('<id>', TASK)
    .option('--reason <text>', 'Why you cancel it.');
  withQueue(
    cancel,
    context,
    async ({ queue }, options: QueueOptions & { reason?: string }, topic: string, id: string) => {
      const { reason } = options;
      const info = await queue.cancel(topic, await wholeId(queue, topic, id), reason === undefined ? {} : { reason });
      print(options, info, () => `${shortId(info.id)} is ${info.state}.`);
    },
  );
  examples(cancel, 'ebbmark cancel mail/welcome 01JC3V5H8N6N3Q0QAZ0S9QF6YD');

  const reschedule = program
    .command('reschedule')
    .description('Change the priority or the start of a waiting task.')
    .argument('<topic>', TOPIC, topicName)
    .argument('<id>', TASK)
    .option('--priority <n>', '0–9; 9 is the most urgent.', integer)
    .option('--delay <time>', 'Start after this time; 0s starts it now.', durationMs);
  withQueue(reschedule, context, rescheduleTask);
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

async function listTasks(
  { queue }: Connection,
  options: QueueOptions & { readonly state?: TaskState; readonly limit: number; readonly after?: string },
  topic: string,
): Promise<void> {
  const found: TaskInfo[] = [];
  let after = options.after;
  do {
    const page = await queue.tasks(topic, {
      limit: Math.min(options.limit - found.length, 1000),
      ...(options.state === undefined ? {} : { state: options.state }),
      ...(after === undefined ? {} : { after }),
    });
    found.push(...page.tasks);
    after = page.after;
  } while (after !== undefined && found.length < options.limit);
  print(options, after === undefined ? { tasks: found } : { tasks: found, after }, () =>
    table(
      {
        nothing: options.state === undefined ? 'The topic has no tasks.' : `The topic has no ${options.state} tasks.`,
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
      },
      options,
    ),
  );
  if (after !== undefined && !options.json) note(`There are more tasks: --limit N, or --after ${word(after)}`);
}

async function leaseTasks(
  { queue }: Connection,
  options: QueueOptions & {
    readonly max: number;
    readonly wait?: number;
    readonly lease?: number;
    readonly maxPerTopic?: number;
    readonly priority?: readonly number[];
    readonly order?: LeaseOrder;
    readonly worker: string;
  },
  topics: readonly string[] = [],
): Promise<void> {
  const tasks = await queue.lease({
    max: options.max,
    worker: options.worker,
    ...(topics.length === 0 ? {} : { topics }),
    ...(options.maxPerTopic === undefined ? {} : { maxPerTopic: options.maxPerTopic }),
    ...(options.priority === undefined ? {} : { priorities: options.priority }),
    ...(options.order === undefined ? {} : { order: options.order }),
    ...(options.wait === undefined ? {} : { waitMs: options.wait }),
    ...(options.lease === undefined ? {} : { leaseMs: options.lease }),
  });
  print(options, { tasks }, () =>
    tasks.length === 0 ? 'Nothing is ready.' : tasks.map((task) => leasedText(task, options)).join('\n\n'),
  );
  if (options.json) return;
  if (tasks.length === 0) note(await whyNothing(queue, topics));
  else note(`\nWhen a task is done:  ebbmark ack ${word(tasks[0]!.leaseId)}`);
}

/** What to say after an empty answer: a wrong name of a topic looks like a topic without tasks. */
async function whyNothing(queue: Connection['queue'], topics: readonly string[]): Promise<string> {
  const [topic = '*', ...more] = topics;
  if (more.length > 0 || topic.endsWith('*')) return 'See which topics have tasks:  ebbmark topics';
  try {
    return whyText(await queue.why(topic));
  } catch (error) {
    if (error instanceof QueueError) return queueFailure(error);
    throw error;
  }
}

type ChangeOptions = QueueOptions & { readonly priority?: number; readonly payload?: JsonValue };

const withChange = (command: Command): Command =>
  command
    .option('--priority <n>', 'Give the tasks another priority.', integer)
    .option('--payload <json>', 'Give the tasks another payload.', json);

const changeOf = ({ priority, payload }: ChangeOptions): TaskChange => ({
  ...(priority === undefined ? {} : { priority }),
  ...(payload === undefined ? {} : { payload }),
});

async function nackTasks(
  { queue }: Connection,
  options: ChangeOptions & { readonly delay?: number; readonly reason?: string; readonly dead?: boolean },
  ids: readonly string[],
): Promise<void> {
  const how = {
    ...(options.delay === undefined ? {} : { delayMs: options.delay }),
    ...(options.reason === undefined ? {} : { reason: options.reason }),
    ...(options.dead ? { dead: true } : {}),
    ...changeOf(options),
  };
  settled(options, (await queue.settle({ nack: ids.map((leaseId) => ({ leaseId, ...how })) })).nack);
}

async function rescheduleTask(
  { queue }: Connection,
  options: QueueOptions & { readonly priority?: number; readonly delay?: number },
  topic: string,
  id: string,
): Promise<void> {
  if (options.priority === undefined && options.delay === undefined) {
    throw usage('Give --priority or --delay, or both; for example: --priority 9');
  }
  const info = await queue.reschedule(topic, await wholeId(queue, topic, id), {
    ...(options.priority === undefined ? {} : { priority: options.priority }),
    ...(options.delay === undefined ? {} : { delayMs: options.delay }),
  });
  print(options, info, () => taskText(info, options));
}

function settled(options: QueueOptions, items: readonly SettleItem[]): void {
  print(options, items, () =>
    items
      .map((item) => `${safeText(item.leaseId, 400)}: ${item.ok ? 'ok' : `${item.code}: ${item.detail}`}`)
      .join('\n'),
  );
  const refused = items.flatMap((item) => (item.ok ? [] : [item.code]));
  if (refused.length > 0) partlyRefused(refused.length < items.length ? undefined : refused);
}

function leasedText(task: LeasedTask, options: QueueOptions): string {
  const messageId = chosenMessageId(task);
  return facts([
    ['topic', safeText(task.topic)],
    ['id', shortId(task.id, options)],
    ...(messageId === null ? [] : [['message id', safeText(messageId, 400)] as const]),
    ['priority', task.priority],
    ['attempt', task.attempt],
    ['payload', brief(task.payload, 1000)],
    ...(task.progress === null ? [] : [['progress', brief(task.progress, 1000)] as const]),
    ['lease until', time(task.leaseUntil)],
    ['lease id', safeText(task.leaseId, 400)],
  ]);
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
