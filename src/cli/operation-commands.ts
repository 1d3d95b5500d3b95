/**
 * Commands that derive from the table of operations. Each operation without a hand-written command gets one, with a
 * flag for each of its options. So the command line does all that the API does. These commands print the API's answer
 * as JSON.
 */
import type { Command } from 'commander';
import { invoke, OPERATIONS } from '../api/operations/index.ts';
import { takesOptions } from '../api/operations/operation.ts';
import { CLIENT_OPERATIONS, type ClientOperation } from '../client/operation-methods.ts';
import { addApiFlags, kebabCase, plain } from './api-flags.ts';
import type { Environment } from './config/server-settings.ts';
import { usage } from './failure.ts';
import { print, word } from './output.ts';
import { examples, partlyRefused, type QueueOptions, withQueue } from './shared-flags.ts';
import { wholeId } from './task-argument.ts';

/** The operations with hand-written commands, which print tables, accept short ids, or parse special notations. */
const HAND_WRITTEN: ReadonlySet<string> = new Set<ClientOperation>([
  ...(['tasks', 'task', 'taskByMessageId', 'cancel', 'reschedule'] as const),
  ...(['topics', 'topic', 'configure', 'pause', 'resume', 'purge', 'redrive', 'cursors', 'why'] as const),
  ...(['schedules', 'schedule', 'setSchedule', 'deleteSchedule', 'createKey', 'listKeys', 'revokeKey'] as const),
  'servers',
]);

export function addOperationCommands(program: Command, env: Environment): void {
  for (const name of CLIENT_OPERATIONS) if (!HAND_WRITTEN.has(name)) addCommand(program, env, name);
}

function addCommand(program: Command, env: Environment, name: ClientOperation): void {
  const operation = OPERATIONS[name];
  const { summary, params = [], route } = operation;
  const command = program.command(kebabCase(name)).description(`${summary}.`);
  for (const param of params) command.argument(`<${param.name}>`, plain(param.schema.description));
  const fields = addApiFlags(command, name);
  withQueue(command, env, async ({ queue }, options: QueueOptions, ...args: string[]) => {
    if (route === 'server' && options.store !== undefined)
      throw usage(`Only a running server answers this command; for example: ebbmark ${command.name()} --url URL`);
    if (params[1]?.name === 'id') args[1] = await wholeId(queue, args[0]!, args[1]!);
    const given: { ids?: string[] } = fields();
    for (const [at, id] of given.ids?.entries() ?? []) given.ids![at] = await wholeId(queue, args[0]!, id);
    const answer = await invoke(queue as never, name, takesOptions(operation) ? [...args, given] : args);
    if (answer !== undefined) print({ json: true }, answer, () => '');
    // `false` means that a wait has timed out. Exits with 1, so that `ebbmark drained … && next-step` stops there.
    if (answer === false) partlyRefused();
    if ((answer as { refused?: readonly unknown[] } | undefined)?.refused?.length) partlyRefused();
  });
  const values = params.map((param) =>
    word(String((param.schema.examples as unknown[])?.[0] ?? param.name.toUpperCase())),
  );
  const required = command.options.filter((option) => option.mandatory).map((option) => `${option.long} VALUE`);
  examples(command, ['ebbmark', command.name(), ...values, ...required].join(' '));
}
