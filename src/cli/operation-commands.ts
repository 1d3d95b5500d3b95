/**
 * Commands that derive from the table of operations. Each operation without a hand-written command gets one, with a flag for
 * each of its options. So the command line does all that the API does. These commands print the API's answer as JSON.
 */
import { type Command, Option } from 'commander';
import { invoke, OPERATIONS } from '../api/operations/index.ts';
import { optionFields, takesOptions } from '../api/operations/operation.ts';
import { type Schema, traitsOf } from '../api/schemas/schema.ts';
import { CLIENT_OPERATIONS, type ClientOperation } from '../client/operations.ts';
import { durationMs, integer, json, prefixFilter, several } from './arguments.ts';
import { usage } from './failure.ts';
import { print, word } from './output.ts';
import { type CliContext, examples, partlyRefused, type QueueOptions, withQueue } from './shared-flags.ts';
import { wholeId } from './task-id.ts';

/** The operations with hand-written commands, which print tables, accept short ids, or parse special notations. */
const HAND_WRITTEN: ReadonlySet<string> = new Set<ClientOperation>([
  ...(['tasks', 'task', 'taskByMessageId', 'cancel', 'reschedule'] as const),
  ...(['topics', 'topic', 'configure', 'pause', 'resume', 'purge', 'redrive', 'cursors', 'why'] as const),
  ...(['schedules', 'schedule', 'setSchedule', 'deleteSchedule', 'createKey', 'listKeys', 'revokeKey'] as const),
  'servers',
]);

const kebabCase = (name: string): string => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);

export function addOperationCommands(program: Command, context: CliContext): void {
  for (const name of CLIENT_OPERATIONS) if (!HAND_WRITTEN.has(name)) addCommand(program, context, name);
}

function addCommand(program: Command, context: CliContext, name: ClientOperation): void {
  const operation = OPERATIONS[name];
  const { summary, params = [], route } = operation;
  const command = program.command(kebabCase(name)).description(`${summary}.`);
  for (const param of params) command.argument(`<${param.name}>`, plain(param.schema.description));
  const flags = Object.entries(optionFields(operation)).map(([field, schema]) => ({
    field,
    option: optionOf(field, schema),
  }));
  for (const { option } of flags) command.addOption(option);
  withQueue(command, context, async ({ queue }, options: QueueOptions & Record<string, unknown>, ...args: string[]) => {
    if (route === 'server' && options.store !== undefined)
      throw usage(`Only a running server answers this command; for example: ebbmark ${command.name()} --url URL`);
    if (params[1]?.name === 'id') args[1] = await wholeId(queue, args[0]!, args[1]!);
    const given = flags.map(({ field, option }) => [field, options[option.attributeName()]]);
    const fields = Object.fromEntries(given.filter(([, value]) => value !== undefined));
    const answer = await invoke(queue as never, name, takesOptions(operation) ? [...args, fields] : args);
    if (answer !== undefined) print({ json: true }, answer, () => '');
    // A wait that has timed out fails, so that `ebbmark drained 'crawl/*' --timeout 1h && next-step` works.
    if (answer === false) partlyRefused();
  });
  const values = params.map((param) =>
    word(String((param.schema.examples as unknown[])?.[0] ?? param.name.toUpperCase())),
  );
  const required = flags.filter(({ option }) => option.mandatory).map(({ option }) => `${option.long} VALUE`);
  examples(command, ['ebbmark', command.name(), ...values, ...required].join(' '));
}

/** Makes the flag of an option. A duration takes a unit, so `timeoutMs` becomes `--timeout 30s`. */
function optionOf(field: string, schema: Schema): Option {
  const flag = `--${kebabCase(field.replace(/Ms$/, ''))}`;
  const option = (placeholder: string, more = ''): Option =>
    new Option(`${flag}${placeholder}`, plain(schema.description) + more).makeOptionMandatory(
      !traitsOf(schema).isOptional,
    );
  if (field.endsWith('Ms')) return option(' <time>', ' Give a unit: 30s, 5m.').argParser(durationMs);
  if (field === 'prefix') return option(' <text>').argParser(prefixFilter);
  if (Array.isArray(schema.enum)) return option(' <choice>').choices(schema.enum.map(String));
  if (schema.type === 'boolean') return option('');
  if (schema.type === 'integer') return option(' <n>').argParser(integer);
  if (schema.type === 'string') return option(' <text>');
  const isTexts = schema.type === 'array' && (schema.items as Schema).type === 'string';
  return isTexts
    ? option(' <text>', ' Repeat it for more.').argParser(several(String))
    : option(' <json>').argParser(json);
}

const plain = (description = ''): string => description.replaceAll('`', '').replace(/, in milliseconds(?=\.)/, '');
