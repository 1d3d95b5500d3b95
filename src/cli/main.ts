import { type Command, CommanderError } from 'commander';
import { ConnectionError } from '../client/errors.ts';
import { QueueError } from '../core/errors.ts';
import { createProgram } from './command-tree.ts';
import { ConfigError } from './config/read.ts';
import type { Environment } from './config/server-settings.ts';
import { CommandError, EXIT, exitOf, queueFailure, unreachable, usage } from './failure.ts';
import { note } from './output.ts';

/**
 * Runs the command line, and prints any error instead of throwing it.
 * @returns the exit code; null if the command has set one, or keeps running
 */
export async function main(args: readonly string[], env: Environment): Promise<number | null> {
  try {
    await createProgram(env).parseAsync(args, { from: 'user' });
    return null;
  } catch (error) {
    return fail(error, args, env);
  }
}

/** Prints an error. @returns the exit code */
function fail(error: unknown, args: readonly string[], env: Environment): number {
  if (error instanceof CommanderError) {
    // Commander also throws after `--help` and `--version`.
    if (error.exitCode === 0) return EXIT.ok;
    // `commander.help` means that no command was given. Commander has then printed the help, so no message is needed.
    if (error.code !== 'commander.help') note(usageText(error, args, env));
    return EXIT.usage;
  }
  const { message, exitCode } = asCommandError(error);
  note(message);
  return exitCode;
}

function asCommandError(error: unknown): CommandError {
  if (error instanceof CommandError) return error;
  if (error instanceof ConfigError) return usage(error.message);
  if (error instanceof ConnectionError) return new CommandError(unreachable(error));
  if (error instanceof QueueError) return new CommandError(queueFailure(error), exitOf([error.code]));
  return new CommandError(error instanceof Error ? error.message : String(error));
}

/** Reformats an error of commander like all other errors: the name, the value, the rule, and an example. */
function usageText({ code, message }: CommanderError, args: readonly string[], env: Environment): string {
  const isExcess = code === 'commander.excessArguments';
  // Detects a pasted `# comment`, which an interactive zsh passes to the command as arguments.
  const comment = args.findIndex((arg) => arg.startsWith('#'));
  if (isExcess && comment !== -1) {
    const typed = JSON.stringify(args.slice(comment).join(' '));
    const rest = ['ebbmark', ...args.slice(0, comment)].join(' ');
    return `${typed} looks like a comment, which zsh passes on to the command. Leave it out:\n  ${rest}`;
  }
  const text = message
    .replace(/^error: /, '')
    .replace(/^option '(--[\w-]+).*?' argument '(.*)' is invalid\. It (?=is )/s, '$1: "$2" ')
    .replace(/^command-argument value '(.*)' is invalid for argument '([\w-]+)'\. It (?=is )/s, '$2: "$1" ');
  const quotes = isExcess ? '\nA value with spaces or * needs quotes around it.' : '';
  return `${text}${quotes}\nSee how it is used:  ${pathOf(createProgram(env), args)} --help`;
}

/** The command that the arguments name: `ebbmark schedule set`. */
function pathOf(program: Command, args: readonly string[]): string {
  let [command, path] = [program, program.name()];
  for (const arg of args) {
    const next = command.commands.find((one) => one.name() === arg);
    if (next !== undefined) [command, path] = [next, `${path} ${arg}`];
  }
  return path;
}
