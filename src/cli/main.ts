import { type Command, CommanderError } from 'commander';
import { ConnectionError } from '../client/errors.ts';
import { QueueError } from '../core/errors.ts';
import { ConfigError, type Environment } from './config.ts';
import { CommandError, EXIT, exitOf, queueFailure, unreachable } from './failure.ts';
import { note } from './output.ts';
import { createProgram } from './program.ts';

/**
 * Runs the command line. Never throws: it prints errors for the person at the terminal.
 * @returns the exit code; null if the command has set one, or goes on running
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
    // Help and version end this way, too.
    if (error.exitCode === 0) return EXIT.ok;
    // Without a command, commander has printed the help.
    if (error.code !== 'commander.help') note(usageText(error, args, env));
    return EXIT.usage;
  }
  if (error instanceof ConfigError) {
    note(error.message);
    return EXIT.usage;
  }
  if (error instanceof CommandError) {
    note(error.message);
    return error.exitCode;
  }
  if (error instanceof ConnectionError) {
    note(unreachable(error));
    return EXIT.failed;
  }
  if (error instanceof QueueError) {
    note(queueFailure(error));
    return exitOf([error.code]);
  }
  note(error instanceof Error ? error.message : String(error));
  return EXIT.failed;
}

/** Converts an error of commander to the form of all errors: the name, the value, the rule, and an example. */
function usageText({ code, message }: CommanderError, args: readonly string[], env: Environment): string {
  const isExcess = code === 'commander.excessArguments';
  // zsh passes a comment at the prompt on to the command.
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
