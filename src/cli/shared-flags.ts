/** Helpers that define commands: shared flags, help, and the connection to a queue. */
import { type Command, Option } from 'commander';
import type { Setting } from './config/parsers.ts';
import {
  COMMAND_SETTINGS,
  type Environment,
  type Flags,
  SETTINGS,
  type SettingName,
} from './config/server-settings.ts';
import { type Connection, connect } from './connect.ts';
import { EXIT, exitOf } from './failure.ts';
import type { OutputOptions } from './output.ts';

/** Options of every command that works with a queue. */
export type QueueOptions = OutputOptions & Pick<Flags, (typeof COMMAND_SETTINGS)[number] | 'store'>;

/** The flags of TLS and Cassandra are rarely needed, so the help of most commands hides them. */
const isRare = (name: SettingName): boolean => /^(?:tls|cassandra)/.test(name);

interface FlagHelp {
  /** Overrides the help text from the table of settings. */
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
    // Shows no default for a switch, because "(default: off)" would suggest that the flag takes a value.
    const hasDefault = fallback !== '' && placeholder !== undefined;
    const text = help.about?.[name] ?? `${about.replaceAll('`', '')}${hasDefault ? ` (default: ${fallback})` : ''}`;
    // `readSettings` applies the environment and the defaults, so the option declares neither.
    const option = new Option(placeholder === undefined ? `--${flag}` : `--${flag} <${placeholder}>`, text);
    if (help.heading !== undefined) option.helpGroup(help.heading(name));
    command.addOption(option.hideHelp(isRare(name) && help.showRare !== true));
  }
  return command;
}

/** Merges global and command flags. A flag after the command's name overrides the same flag before it. */
export const flagsOf = <O extends Flags>(command: Command, options: O): O => ({
  ...command.optsWithGlobals<O>(),
  ...options,
});

/** Adds the flags that select the queue and the output format. */
export function withConnectionFlags(command: Command): Command {
  withSettings(command, [...COMMAND_SETTINGS, 'store'], {
    about: { store: 'Work on this store, such as sqlite:./ebbmark.db, when no server is running.' },
  });
  return command.option('--json', 'Print JSON.');
}

/** Adds `--wide` to a command that prints a table. */
export const withWide = (command: Command): Command =>
  command.option('--wide', 'Print whole ids and values, however long the lines get.');

/** Makes a command work with a queue: adds its options, connects before its work, and disconnects afterwards. */
export function withQueue<O extends QueueOptions, A extends readonly unknown[]>(
  command: Command,
  env: Environment,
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
 * Sets the exit code after refused items or a timed-out wait.
 * @param codes the items' error codes. Pass them only if the queue refused all items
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
