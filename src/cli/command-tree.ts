import { Command } from 'commander';
import { VERSION } from '../http/version.ts';
import {
  COMMAND_SETTINGS,
  type Environment,
  type Flags,
  SERVER_SETTINGS,
  SETTINGS,
  type SettingName,
} from './config/server-settings.ts';
import { addEnqueueCommand } from './enqueue.ts';
import { addIngestCommand } from './ingest/command.ts';
import { addKeyCommands } from './key-commands.ts';
import { addLeaseCommands } from './lease-commands.ts';
import { addOperationCommands } from './operation-commands.ts';
import { asCalled } from './output.ts';
import { addScheduleCommands } from './schedule-commands.ts';
import { addServersCommand } from './servers.ts';
import { examples, withSettings } from './shared-flags.ts';
import { addStoreCommands } from './store-commands.ts';
import { addTaskCommands } from './task-commands.ts';
import { addStatusCommand, addTopicCommands } from './topic-commands.ts';

/** Builds the tree of commands. The commands throw their errors instead of exiting, and main.ts prints them. */
export function createProgram(env: Environment): Command {
  const program = new Command('ebbmark')
    .description('A priority task queue for millions of topics.')
    .version(VERSION, '-V, --version', 'Print the version.')
    .helpOption('-h, --help', 'Show help.')
    .helpCommand(false)
    .showSuggestionAfterError()
    // Allows global flags such as --url before the command's name, too.
    .enablePositionalOptions()
    .configureHelp({ showGlobalOptions: false, subcommandTerm: termOf })
    .exitOverride()
    // Silences commander's errors, because main.ts prints them.
    .configureOutput({ outputError: () => {}, writeOut: (text) => void process.stdout.write(asCalled(text)) });

  withSettings(program, COMMAND_SETTINGS, { showRare: true });

  program.commandsGroup('Server:');
  addServeCommand(program, env);
  addStatusCommand(program, env);
  addServersCommand(program, env);
  program.commandsGroup('Tasks:');
  addEnqueueCommand(program, env);
  addLeaseCommands(program, env);
  addTaskCommands(program, env);
  addIngestCommand(program, env);
  program.commandsGroup('Topics:');
  addTopicCommands(program, env);
  program.commandsGroup('Schedules and API keys:');
  addScheduleCommands(program, env);
  addKeyCommands(program, env);
  program.commandsGroup('Further calls of the API, which print JSON:');
  addOperationCommands(program, env);
  program.commandsGroup('Store:');
  addStoreCommands(program, env);

  examples(
    program,
    'ebbmark serve                                              start the server',
    'ebbmark enqueue mail/welcome \'{"to": "ada@example.org"}\'    put a task into a topic',
    'ebbmark lease mail/welcome                                 take the task, as a worker would',
    'ebbmark ack LEASE-ID                                       complete it',
  );
  return program.addHelpText(
    'after',
    `
For the flags and examples of a command: ebbmark COMMAND --help

Commands call the running server (--url). If it needs an API key, put the key into EBBMARK_KEY, or the path of its file
into EBBMARK_KEY_FILE. Each flag above can also be set in the environment: --tls-ca is EBBMARK_TLS_CA.

Exit codes: 0 done; 1 failed, or partly refused; 2 wrong usage.`,
  );
}

function addServeCommand(program: Command, env: Environment): void {
  const serve = program.command('serve').description('Start the server. Ctrl-C stops it.');
  withSettings(serve, SERVER_SETTINGS, { showRare: true, heading: headingOf }).action(
    // A lazy import, so that the other commands start faster.
    async (flags: Flags) => (await import('./server/serve.ts')).serve(flags, env),
  );
  examples(
    serve,
    'ebbmark serve',
    'ebbmark serve --store sqlite:/var/lib/ebbmark/queue.db --listen 127.0.0.1:9000',
    "ebbmark serve --store 'cassandra://10.0.0.1,10.0.0.2/ebbmark?dc=datacenter1&replication=3'",
  );
  const secrets = SERVER_SETTINGS.flatMap((name) => (SETTINGS[name].flag === null ? [SETTINGS[name].env] : []));
  serve.addHelpText(
    'after',
    `
Each flag can also be set in the environment: --max-tasks is EBBMARK_MAX_TASKS. The flag wins.
Secrets can be set only there: ${secrets.join(', ')}.

SIGTERM or SIGINT stops the server within five seconds. It answers the running requests, and exits with 0.`,
  );
}

/** Formats a command's name and arguments for the list of commands in the help. */
const termOf = (command: Command): string => {
  const names = command.registeredArguments.map((argument) => {
    const name = `${argument.name()}${argument.variadic ? '...' : ''}`;
    return argument.required ? `<${name}>` : `[${name}]`;
  });
  return [command.name(), ...names].join(' ');
};

/** The heading of a server's flag in the help. */
const headingOf = (name: SettingName): string =>
  name.startsWith('cassandra')
    ? 'Cassandra:'
    : name.startsWith('tls')
      ? 'TLS:'
      : name.startsWith('max')
        ? 'Limits:'
        : 'Options:';
