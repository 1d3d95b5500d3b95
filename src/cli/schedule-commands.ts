/** Commands on schedules: set, show, list, pause, resume, delete. */
import type { Command } from 'commander';
import type { JsonValue, ScheduleInfo } from '../api/queue.ts';
import { scheduleInputOf } from '../core/schedule.ts';
import { safeText, time } from '../core/text.ts';
import { durationText } from '../core/units.ts';
import { addApiFlags } from './api-flags.ts';
import { durationMs, integer, json, pair, positive, topicName } from './arguments.ts';
import type { Environment } from './config/server-settings.ts';
import type { Connection } from './connect.ts';
import { payloadOf } from './enqueue.ts';
import { usage } from './failure.ts';
import { brief, facts, type ListOptions, type PageRequest, print, printList, shortTime } from './output.ts';
import { examples, type QueueOptions, withQueue, withWide } from './shared-flags.ts';
import { shortId } from './task-argument.ts';
import { TOPIC } from './topic-commands.ts';

const NAME = 'Name of the schedule.';
/** The maximum number of payload characters to show. */
const BRIEF = 200;

export function addScheduleCommands(program: Command, env: Environment): void {
  const schedule = program
    .command('schedule')
    .description('Enqueue tasks at the times of a cron pattern: set, show, list, pause, resume, delete.')
    .helpCommand(false);

  const set = schedule
    .command('set')
    .description('Create a schedule, or replace the one of this name.')
    .argument('<name>', NAME)
    .argument('<topic>', TOPIC, topicName)
    .argument(
      '<pattern>',
      'Cron pattern in quotes: minute, hour, day, month, weekday. A sixth field in front is seconds.',
    )
    .argument('[payload]', 'Payload of each task, JSON in single quotes (default: null).', json)
    .option('--time-zone <name>', 'Time zone of the pattern, such as Europe/Berlin (default: UTC).')
    .option('--file <path>', 'Read the payload from a file; - reads standard input.')
    .option('--bytes', 'With --file: the payload is the bytes of the file, not JSON.')
    .option('--priority <n>', 'Priority of each task, 0–9; 9 is the most urgent (default: 5).', integer)
    .option('--ttl <time>', 'Drop a task if it is not completed after this time (default: keep it).', durationMs)
    .option(
      '--max-attempts <n>',
      "Attempts before a task becomes a dead letter (default: the topic's maxAttempts).",
      positive,
    )
    .option('--metadata <name=value>', 'Metadata for the worker. Repeat it for more.', pair)
    .option(
      '--catch-up <time>',
      'After downtime, make up for runs that are late by up to this time (default: 1m).',
      durationMs,
    );
  const fields = addApiFlags(set, 'setSchedule', ['topic', 'pattern', 'payload']);
  withQueue(
    set,
    env,
    async ({ queue }, options: SetFlags, name: string, topic: string, pattern: string, given?: JsonValue) => {
      if (given !== undefined && options.file !== undefined)
        throw usage('Give one payload: as an argument or with --file, not both.');
      const payload = await payloadOf(options, given);
      const info = await queue.setSchedule(name, { topic, pattern, payload, ...fields() });
      print(options, info, () => scheduleText(info));
    },
  );
  examples(
    set,
    'ebbmark schedule set nightly-report reports \'30 8 * * MON-FRI\' \'{"kind": "daily"}\' --time-zone Europe/Berlin',
    "ebbmark schedule set heartbeat monitor '*/10 * * * * *' --ttl 10s",
  );

  const show = schedule
    .command('show')
    .description('Show when a schedule runs next, when it ran last, and what it missed.')
    .argument('<name>', NAME);
  withQueue(show, env, async ({ queue }, options: QueueOptions, name: string) => {
    const info = await queue.schedule(name);
    print(options, info, () => scheduleText(info));
  });
  examples(show, 'ebbmark schedule show nightly-report');

  const list = schedule
    .command('list')
    .description('List all schedules.')
    .option('--limit <n>', 'Most schedules to list.', positive, 100)
    .option('--after <name>', 'Continue the list behind this schedule.');
  const filters = addApiFlags(list, 'schedules', ['limit', 'after']);
  withQueue(withWide(list), env, (connection, options: ListOptions) => listSchedules(connection, options, filters()));
  examples(list, 'ebbmark schedule list');

  for (const verb of ['pause', 'resume'] as const) {
    const change = schedule
      .command(verb)
      .description(
        verb === 'pause'
          ? 'Enqueue nothing until the schedule is resumed.'
          : 'Go on with a paused schedule. Runs in between are not made up for.',
      )
      .argument('<name>', NAME);
    withQueue(change, env, async ({ queue }, options: QueueOptions, name: string) => {
      const input = scheduleInputOf(await queue.schedule(name));
      const info = await queue.setSchedule(name, { ...input, paused: verb === 'pause' });
      print(options, info, () => scheduleText(info));
    });
    examples(change, `ebbmark schedule ${verb} nightly-report`);
  }

  const remove = schedule
    .command('delete')
    .description('Delete a schedule. The tasks that it has enqueued stay.')
    .argument('<name>', NAME);
  withQueue(remove, env, async ({ queue }, options: QueueOptions, name: string) => {
    await queue.deleteSchedule(name);
    print(options, { name, deleted: true }, () => `${safeText(name)} is deleted.`);
  });
  examples(remove, 'ebbmark schedule delete nightly-report');
}

interface SetFlags extends QueueOptions {
  readonly file?: string;
  readonly bytes?: boolean;
}

function listSchedules({ queue }: Connection, options: ListOptions, filters: object): Promise<void> {
  const readPage = (page: PageRequest) => queue.schedules({ ...filters, ...page });
  return printList('schedules', options, readPage, (found) => ({
    nothing: 'There are no schedules.',
    heads: ['schedule', 'topic', 'pattern', 'time zone', 'next run', 'runs', 'missed', ''],
    cut: ['topic', 'pattern', 'time zone'],
    rows: found.map((one) => [
      safeText(one.name),
      safeText(one.topic),
      safeText(one.pattern),
      safeText(one.timeZone),
      shortTime(one.nextAt),
      one.fired,
      one.missed,
      one.paused ? 'paused' : one.refusal === null ? '' : 'refused',
    ]),
  }));
}

function scheduleText(info: ScheduleInfo): string {
  const last = info.lastRuns.at(-1);
  return facts([
    ['schedule', safeText(info.name)],
    ['topic', safeText(info.topic)],
    ['pattern', safeText(info.pattern)],
    ['time zone', safeText(info.timeZone)],
    ...info.next.map((at, index) => [index === 0 ? 'next runs' : '', time(at)] as const),
    ['paused', info.paused ? 'yes' : null],
    ['last run', info.lastFiredFor === null ? null : time(info.lastFiredFor)],
    ['its task', last === undefined ? null : shortId(last.task)],
    ['its outcome', last?.outcome ?? null],
    ['runs', info.fired],
    ['missed', info.missed],
    ['refused', info.refusal === null ? null : safeText(info.refusal, 500)],
    ['priority', info.priority],
    ['ttl', info.ttlMs === null ? null : durationText(info.ttlMs)],
    ['max attempts', info.maxAttempts],
    ['catch up', durationText(info.catchUpMs)],
    ['changed', time(info.updatedAt)],
    ['metadata', brief(info.metadata, BRIEF)],
    ['payload', brief(info.payload, BRIEF)],
  ]);
}
