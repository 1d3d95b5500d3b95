/** Commands that inspect, configure and operate topics. */
import type { Command } from 'commander';
import type { Blocker, Explanation, TopicCursors, TopicInfo } from '../api/queue.ts';
import { describeScanner } from '../core/describe-scanner.ts';
import { definedFields } from '../core/fields.ts';
import { prioritiesOf } from '../core/priority.ts';
import { SETTING_NAMES, type TopicSettings } from '../core/settings.ts';
import { duration, safeText, time } from '../core/text.ts';
import { statusText } from '../http/observability/status-page.ts';
import { addApiFlags } from './api-flags.ts';
import { positive, prefixFilter, several, topicName, topicSelector } from './arguments.ts';
import type { Environment } from './config/server-settings.ts';
import type { Connection } from './connect.ts';
import { facts, type ListOptions, type PageRequest, print, printList, shortTime, table, word } from './output.ts';
import { examples, partlyRefused, type QueueOptions, withQueue, withWide } from './shared-flags.ts';
import { shortId, wholeId } from './task-argument.ts';
import { parseChanges, settingsHelp, settingsText, withUnit } from './topic-settings.ts';

/** The help of a `<topic>` argument. */
export const TOPIC = 'Name of the topic, such as mail/welcome.';
const TOPICS = `${TOPIC} 'mail/*' stands for all topics that begin with mail/.`;

export function addTopicCommands(program: Command, env: Environment): void {
  const topics = program
    .command('topics')
    .description('List topics by name.')
    .option('--prefix <text>', 'Only topics whose names begin with this.', prefixFilter)
    .option('--limit <n>', 'Most topics to list.', positive, 100)
    .option('--after <topic>', 'Continue the list behind this topic.');
  withQueue(withWide(topics), env, listTopics);
  examples(topics, 'ebbmark topics', 'ebbmark topics --prefix mail/');

  const topic = program
    .command('topic')
    .description('Show the task counts and the settings of a topic, or of all topics below a prefix.')
    .argument('<topic>', TOPICS, topicSelector);
  withQueue(topic, env, async ({ queue }, options: QueueOptions, name: string) => {
    const info = await queue.topic(name);
    print(options, info, () => topicText(info));
  });
  examples(topic, 'ebbmark topic mail/welcome', "ebbmark topic 'mail/*'");

  const set = program
    .command('set')
    .description('Change settings of a topic, or of all topics below a prefix, also of later ones.')
    .argument('<topic>', TOPICS, topicSelector)
    .argument(
      '<setting=value...>',
      'Durations take a unit (500ms, 30s, 5m, 2h, 1d); a plain number is milliseconds. null removes a limit. default takes a setting back.',
    );
  const precondition = addApiFlags(set, 'configure', [...SETTING_NAMES, 'unset', 'purgedAt']);
  withQueue(set, env, async ({ queue }, options: QueueOptions, name: string, changes: readonly string[]) => {
    const info = await queue.configure(name, { ...parseChanges(changes), ...precondition() }).catch((error) => {
      throw withUnit(error, changes);
    });
    print(options, info, () => topicText(info));
  });
  set.addHelpText('after', () => `\n${settingsHelp()}`);
  examples(
    set,
    'ebbmark set mail/welcome maxInFlight=1 cooldownMs=1s',
    'ebbmark set mail/welcome rate=10/s',
    'ebbmark set mail/welcome maxInFlight=null',
    "ebbmark set 'crawl/*' maxInFlight=1 cooldownMs=1s",
    'ebbmark set crawl/example.org cooldownMs=default',
  );

  const why = program
    .command('why')
    .summary('Explain why workers get no tasks, and what to do.')
    .description('Explain why workers get no task of a topic, or not a certain one, and what to do about it.')
    .argument('<topic>', TOPIC, topicName)
    .argument('[task]', 'Id of a task.');
  withQueue(why, env, async ({ queue }, options: QueueOptions, name: string, task: string | undefined) => {
    const answer = await queue.why(name, task === undefined ? {} : { task: await wholeId(queue, name, task) });
    print(options, answer, () => whyText(answer));
  });
  examples(why, 'ebbmark why mail/welcome', 'ebbmark why mail/welcome 01JC3V5H8N6N3Q0QAZ0S9QF6YD');

  const pause = program
    .command('pause')
    .description('Hand out no more tasks of a topic. Tasks that workers have go on.')
    .argument('<topic>', TOPICS, topicSelector);
  withQueue(pause, env, async ({ queue }, options: QueueOptions, name: string) => {
    const info = await queue.pause(name);
    print(options, info, () => `${safeText(name)} is paused. To go on: ebbmark resume ${word(name)}`);
  });
  examples(pause, 'ebbmark pause mail/welcome');

  const resume = program
    .command('resume')
    .description('Hand out tasks of a paused topic again.')
    .argument('<topic>', TOPICS, topicSelector);
  withQueue(resume, env, async ({ queue }, options: QueueOptions, name: string) => {
    const info = await queue.resume(name);
    const { paused: by } = info.settings.paused ? (info.sources ?? {}) : {};
    print(options, info, () =>
      by === undefined
        ? `${safeText(name)} is resumed.`
        : `${safeText(name)} stays paused with ${safeText(by)}. To go on: ebbmark resume ${word(by)}`,
    );
  });
  examples(resume, 'ebbmark resume mail/welcome');

  const purge = program
    .command('purge')
    .description('Cancel all tasks of a topic, or of all topics below a prefix, also those that workers have.')
    .argument('<topic>', TOPICS, topicSelector)
    .option('--forget', 'Free all message ids, so that the same tasks can be enqueued anew.');
  withQueue(purge, env, async ({ queue }, options: QueueOptions & { readonly forget?: boolean }, name: string) => {
    await queue.purge(name, { forget: options.forget === true });
    print(options, { topic: name, purged: true }, () => `All tasks of ${safeText(name)} are cancelled.`);
  });
  examples(purge, 'ebbmark purge mail/welcome', "ebbmark purge 'crawl/*' --forget");

  const redrive = program
    .command('redrive')
    .description('Retry dead letters of a topic. Their attempts are counted from the start.')
    .argument('<topic>', TOPICS, topicSelector)
    .option('--reason <text>', 'Only tasks that failed for this reason, as ebbmark dead-letter-summary shows it.')
    .option('--id <id>', 'Only this task. Repeat it for more.', several(String))
    .option('--limit <n>', 'Most tasks to retry, the oldest first (default: all).', positive);
  withQueue(redrive, env, redriveTopic);
  examples(redrive, 'ebbmark tasks mail/welcome --state dead', "ebbmark redrive 'mail/*' --limit 100");

  const cursors = program
    .command('cursors')
    .summary('Show how far a topic is worked off, for operators.')
    .description(
      'Show how far each priority of a topic was handed out and completed, and the last pass of the completion scanner.',
    )
    .argument('<topic>', TOPIC, topicName);
  withQueue(cursors, env, async ({ queue }, options: QueueOptions, name: string) => {
    const answer = await queue.cursors(name);
    const { settings } = await queue.topic(name);
    print(options, answer, () => cursorsText(answer, settings));
  });
  examples(cursors, 'ebbmark cursors mail/welcome');
}

export function addStatusCommand(program: Command, env: Environment): void {
  const status = program.command('status').description('Show the state of the server and its busiest topics.');
  withQueue(status, env, async (connection, options: QueueOptions) => {
    const now = await connection.status();
    print(options, now, () => statusText(now).trimEnd());
  });
  examples(status, 'ebbmark status');
}

function listTopics({ queue }: Connection, options: ListOptions & { readonly prefix?: string }): Promise<void> {
  const readPage = (page: PageRequest) => queue.topics({ ...definedFields({ prefix: options.prefix }), ...page });
  return printList('topics', options, readPage, (found) => ({
    nothing: 'No topic has tasks.',
    heads: ['topic', 'ready', 'delayed', 'leased', 'dead', ''],
    rows: found.map(({ topic, counts, paused }) => [
      safeText(topic, 512),
      counts.ready,
      counts.delayed,
      counts.leased,
      counts.dead,
      paused ? 'paused' : '',
    ]),
  }));
}

async function redriveTopic(
  { queue }: Connection,
  options: QueueOptions & { readonly id?: readonly string[]; readonly limit?: number; readonly reason?: string },
  name: string,
): Promise<void> {
  const ids: string[] = [];
  for (const id of options.id ?? []) ids.push(await wholeId(queue, name, id));
  const { reason, limit } = options;
  const answer = await queue.redrive(name, definedFields({ ids: options.id && ids, reason, limit }));
  print(options, answer, () =>
    [
      `${answer.redriven} will be retried, ${answer.refused.length} refused.`,
      ...answer.refused.map(({ id, code, detail }) => `${shortId(id)}: ${code}: ${safeText(detail, 500)}`),
    ].join('\n'),
  );
  if (answer.refused.length > 0) partlyRefused();
}

const topicText = ({ topic, counts, done, settings, sources }: TopicInfo): string =>
  [
    safeText(topic, 512),
    facts(Object.entries(done === undefined ? counts : { ...counts, done })),
    settingsText(settings, topic, sources),
  ].join('\n\n');

function cursorsText({ topic, priorities, scanner }: TopicCursors, settings: TopicSettings): string {
  const label = (tier: number | 'dead'): string => (tier === 'dead' ? tier : prioritiesOf(tier, settings));
  const rows = table(
    {
      nothing: `${safeText(topic)} has no cursors yet. A delayed task enters a log when it is due.`,
      heads: ['priority', 'next', 'scan', 'completion', 'trimmed', 'lag', 'ready', 'in flight', 'oldest', 'segments'],
      rows: priorities.map((tier) => [
        label(tier.priority),
        tier.nextId,
        tier.scanCursor,
        tier.completionCursor,
        tier.trimmed,
        tier.lag,
        tier.ready,
        tier.inFlight,
        tier.oldestReadyMs === null ? null : duration(tier.oldestReadyMs),
        tier.segments,
      ]),
    },
    {},
  );
  const unsettled = priorities.flatMap(({ priority, oldestUnsettled }) => {
    if (oldestUnsettled === null) return [];
    const until = oldestUnsettled.leaseUntil === null ? '' : `, leased until ${shortTime(oldestUnsettled.leaseUntil)}`;
    return [
      `Priority ${label(priority)} waits for entry ${oldestUnsettled.entry}: task ${shortId(oldestUnsettled.task)}${until}.`,
    ];
  });
  return [rows, ...(unsettled.length === 0 ? [] : ['', ...unsettled]), '', describeScanner(scanner, time)].join('\n');
}

export function whyText({ topic, task, servable, blockers, hasWorkers, running }: Explanation): string {
  const what = task === null ? safeText(topic) : `Task ${shortId(task.id)} of ${safeText(topic)} (${task.state})`;
  if (servable && hasWorkers === false && running !== undefined)
    return `${what} is ready, but no worker has asked for it within the last minute. Its workers are busy, hang or have gone: task ${shortId(running.oldest)} has been running since ${time(running.oldestAt)}.`;
  if (servable && hasWorkers === false)
    return `${what} is ready, but no worker has asked for this topic within the last minute, or only for other priorities: start one that subscribes to it.`;
  if (servable)
    return `${what} is ready: the next worker that asks gets ${task === null ? 'a task' : 'it'}. If none does, all workers are busy, also with other topics, or none subscribes to this topic: see ebbmark status.`;
  const text = blockers.map(blockerText).join('\n\n');
  // Shortens the task's id in the commands that the server suggests.
  return `${what} is not handed out now:\n\n${task === null ? text : text.replaceAll(task.id, shortId(task.id).replace('…', ''))}`;
}

function blockerText({ code, detail, until, remedy, leases }: Blocker): string {
  return [
    `  ${code}: ${safeText(detail, 500)}`,
    ...(until === null ? [] : [`    until ${time(until)}`]),
    ...leases.map((one) => `    ${shortId(one.id)}, ${safeText(one.worker ?? 'no name')}, until ${time(one.until)}`),
    `    ${safeText(remedy, 1000)}`,
  ].join('\n');
}
