import type { Command } from 'commander';
import { COMMAND_SETTINGS, type Environment } from '../config/server-settings.ts';
import { examples, flagsOf, withSettings } from '../shared-flags.ts';
import type { IngestFlags } from './run.ts';

export function addIngestCommand(program: Command, env: Environment): void {
  const ingest = withSettings(
    program
      .command('ingest')
      .description('Load messages or objects into a table, each record exactly once.')
      .argument('<file>', 'The settings of the pipeline, as YAML or JSON.')
      .option('--redrive', 'Continue the unfinished and dead inputs, and exit.')
      .option('--backfill <address>', 'Read the objects that exist under s3://BUCKET/PREFIX, and exit.'),
    COMMAND_SETTINGS,
  ).action(async (file: string, options: IngestFlags) => {
    // A lazy import, so that the other commands start faster.
    await (await import('./run.ts')).ingest(file, flagsOf(ingest, options), env);
  });
  examples(ingest, 'ebbmark ingest orders.yaml', 'ebbmark ingest logs.yaml --backfill s3://my-logs/2026/');
  ingest.addHelpText(
    'after',
    `
The smallest file:
  name: orders
  from: { topics: ["orders/*"] }
  into: { database: "sqlite:shop.db", table: orders }

docs/ingest-command.md lists all settings. Ctrl-C or SIGTERM stores what was read, and exits.`,
  );
}
