/** Commands that do the work of a worker by hand: lease, ack, nack, extend, release. */
import { type Command, Option } from 'commander';
import type { JsonValue, LeasedTask, LeaseOrder, SettleItem, TaskChange } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { definedFields } from '../core/fields.ts';
import { safeText, time } from '../core/text.ts';
import { durationMs, integer, json, positive, several, topicSelector } from './arguments.ts';
import type { Environment } from './config/server-settings.ts';
import type { Connection } from './connect.ts';
import { queueFailure } from './failure.ts';
import { brief, facts, note, print, word } from './output.ts';
import { examples, partlyRefused, type QueueOptions, withQueue, withWide } from './shared-flags.ts';
import { chosenMessageId, shortId } from './task-argument.ts';
import { whyText } from './topic-commands.ts';

const LEASE = 'Lease id, as ebbmark lease shows it.';

export function addLeaseCommands(program: Command, env: Environment): void {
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
  withQueue(withWide(lease), env, leaseTasks);
  examples(lease, 'ebbmark lease mail/welcome --lease 5m', "ebbmark lease 'mail/*' --max 10 --wait 30s --json");

  const ack = program
    .command('ack')
    .description('Complete leased tasks.')
    .argument('<lease-id...>', LEASE)
    .option('--result <json>', 'Result to keep with the task.', json);
  withQueue(ack, env, async ({ queue }, options: QueueOptions & { result?: JsonValue }, ids: readonly string[]) => {
    const items = ids.map((leaseId) => ({ leaseId, ...definedFields({ result: options.result }) }));
    settled(options, (await queue.settle({ ack: items })).ack);
  });
  examples(ack, 'ebbmark ack kq0Zr1….5.0.mail/welcome --result \'{"sent": true}\'');

  const nack = program
    .command('nack')
    .description('Fail leased tasks. They are retried until their attempts are used up.')
    .argument('<lease-id...>', LEASE)
    .option('--delay <time>', "Retry after this time (default: the topic's back-off).", durationMs)
    .option('--reason <text>', 'Why the task failed.')
    .option('--dead', 'Do not retry: make the tasks dead letters.');
  withQueue(withChange(nack), env, nackTasks);
  examples(nack, "ebbmark nack kq0Zr1….5.0.mail/welcome --reason 'mailbox full' --delay 10m");

  const extend = program
    .command('extend')
    .description('Keep leased tasks for longer.')
    .argument('<lease-id...>', LEASE)
    .requiredOption('--lease <time>', 'Time to work on the tasks, from now on.', durationMs);
  withQueue(
    extend,
    env,
    async ({ queue }, options: QueueOptions & { readonly lease: number }, ids: readonly string[]) => {
      const items = ids.map((leaseId) => ({ leaseId, leaseMs: options.lease }));
      settled(options, (await queue.settle({ extend: items })).extend);
    },
  );
  examples(extend, 'ebbmark extend kq0Zr1….5.0.mail/welcome --lease 5m');

  const release = program
    .command('release')
    .description('Give leased tasks back without counting an attempt.')
    .argument('<lease-id...>', LEASE)
    .option('--delay <time>', 'Snooze the tasks for this time (default: none).', durationMs);
  withQueue(withChange(release), env, async ({ queue }, options: ChangeOptions, ids: readonly string[]) => {
    const items = ids.map((leaseId) => ({ leaseId, ...changeOf(options) }));
    settled(options, (await queue.settle({ release: items })).release);
  });
  examples(release, 'ebbmark release kq0Zr1….5.0.mail/welcome --priority 9');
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
  const { max, worker, maxPerTopic, order, priority: priorities, wait: waitMs, lease: leaseMs } = options;
  const request = definedFields({ max, worker, maxPerTopic, priorities, order, waitMs, leaseMs });
  const tasks = await queue.lease(topics.length === 0 ? request : { ...request, topics });
  print(options, { tasks }, () =>
    tasks.length === 0 ? 'Nothing is ready.' : tasks.map((task) => leasedText(task, options)).join('\n\n'),
  );
  if (options.json) return;
  if (tasks.length === 0) note(await whyNothing(queue, topics));
  else note(`\nWhen a task is done:  ebbmark ack ${word(tasks[0]!.leaseId)}`);
}

/** Explains why a lease call got no task. Without this, a misspelt topic would look like an empty one. */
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

type ChangeOptions = QueueOptions & {
  readonly delay?: number;
  readonly priority?: number;
  readonly payload?: JsonValue;
};

const withChange = (command: Command): Command =>
  command
    .option('--priority <n>', 'Give the tasks another priority.', integer)
    .option('--payload <json>', 'Give the tasks another payload.', json);

const changeOf = ({ delay, priority, payload }: ChangeOptions): TaskChange & { delayMs?: number } =>
  definedFields({ delayMs: delay, priority, payload });

async function nackTasks(
  { queue }: Connection,
  options: ChangeOptions & { readonly reason?: string; readonly dead?: boolean },
  ids: readonly string[],
): Promise<void> {
  const how = { ...definedFields({ reason: options.reason, dead: options.dead }), ...changeOf(options) };
  settled(options, (await queue.settle({ nack: ids.map((leaseId) => ({ leaseId, ...how })) })).nack);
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
