/** What commands have in common: their flags, their help, and a connection around their work. */
import { type Command, Option } from 'commander';
import { COMMAND_SETTINGS, type Environment, type Flags, SETTINGS, type Setting, type SettingName } from './config.ts';
import { type Connection, connect } from './connect.ts';
import { EXIT, exitOf } from './failure.ts';
import type { OutputOptions } from './output.ts';

/** What commands take from their surroundings. */
export interface CliContext {
  readonly env: Environment;
}

/** Options of every command that works with a queue. */
export type QueueOptions = OutputOptions & Pick<Flags, (typeof COMMAND_SETTINGS)[number] | 'store'>;

/** Flags that few people need: the help of most commands leaves them out. */
const isRare = (name: SettingName): boolean => /^(?:tls|cassandra)/.test(name);

interface FlagHelp {
  /** In place of the text in the table of settings. */
  readonly about?: Partial<Record<SettingName, string>>;
  /** Also shows the flags of TLS and of Cassandra's login. */
  readonly showRare?: boolean;
  /** The heading above a flag. */
  readonly heading?: (name: SettingName) => string;
}

/** Adds settings as flags. Their help comes from the table of settings. */
export function withSettings(command: Command, names: readonly SettingName[], help: FlagHelp = {}): Command {
  for (const name of names) {
    const { flag, placeholder, fallback, about }: Setting<unknown> = SETTINGS[name];
    if (flag === null) continue;
    const text =
      help.about?.[name] ?? `${about.replaceAll('`', '')}${fallback === '' ? '' : ` (default: ${fallback})`}`;
    // The settings have one order of flags, environment and defaults, in config.ts; commander's own are not used.
    const option = new Option(placeholder === undefined ? `--${flag}` : `--${flag} <${placeholder}>`, text);
    if (help.heading !== undefined) option.helpGroup(help.heading(name));
    command.addOption(option.hideHelp(isRare(name) && help.showRare !== true));
  }
  return command;
}

/** A flag after the command's name wins over the same flag before it. */
export const flagsOf = <O extends Flags>(command: Command, options: O): O => ({
  ...command.optsWithGlobals<O>(),
  ...options,
});

/** Adds the flags that say which queue a command works with, and in which form it answers. */
export function withConnectionFlags(command: Command): Command {
  withSettings(command, [...COMMAND_SETTINGS, 'store'], {
    about: { store: 'Work on this store, such as sqlite:./ebbmark.db, when no server is running.' },
  });
  return command.option('--json', 'Print JSON.');
}

/** For commands that print tables. */
export const withWide = (command: Command): Command =>
  command.option('--wide', 'Print whole ids and values, however long the lines get.');

/** Makes a command work with a queue: adds its options, connects before its work, and disconnects afterwards. */
export function withQueue<O extends QueueOptions, A extends readonly unknown[]>(
  command: Command,
  { env }: CliContext,
  work: (connection: Connection, options: O, ...args: A) => Promise<unknown>,
): Command {
  return withConnectionFlags(command).action(async (...all: unknown[]) => {
    const options = all.at(-2) as O;
    const connection = await connect(flagsOf(command, options), env);
    try {
      await work(connection, options, ...(all.slice(0, -2) as unknown as A));
    } finally {
      await connection.close();
    }
  });
}

/**
 * Sets the exit code of a command that was refused some of its items and did the rest.
 * @param codes the codes of the refused items, if all items were refused
 */
export function partlyRefused(codes?: readonly string[]): void {
  process.exitCode = codes === undefined ? EXIT.failed : exitOf(codes);
}

/** Adds examples below a command's help. */
export const examples = (command: Command, ...lines: readonly string[]): Command =>
  command.addHelpText(
    'after',
    `\n${lines.length === 1 ? 'Example' : 'Examples'}:\n${lines.map((line) => `  ${line}`).join('\n')}`,
  );
