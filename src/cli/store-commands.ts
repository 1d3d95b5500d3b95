/**
 * Commands on stores: migrate, back up, restore, copy, unseal, audit, compact. Each imports its code lazily, so that
 * other commands start faster.
 */
import type { Command } from 'commander';
import { positive } from './arguments.ts';
import type { AuditFlags } from './audit.ts';
import type { FileFlags } from './backup-restore-compact.ts';
import {
  CASSANDRA_SETTINGS,
  COMMAND_SETTINGS,
  type Environment,
  type Flags,
  STORE_SETTINGS,
} from './config/server-settings.ts';
import type { CopyFlags } from './copy.ts';
import { examples, flagsOf, withSettings } from './shared-flags.ts';

const STORE_HELP = {
  about: { store: 'sqlite:PATH, or cassandra://HOST/KEYSPACE (default: sqlite:./ebbmark.db).' },
};

const FILE_HELP = { about: { store: 'The SQLite store, such as sqlite:./ebbmark.db (the default).' } };

const work = () => import('./backup-restore-compact.ts');

export function addStoreCommands(program: Command, env: Environment): void {
  const migrate = withSettings(
    program.command('migrate').description('Create a store, if it is missing.'),
    STORE_SETTINGS,
    STORE_HELP,
  ).action(async (flags: Flags) => {
    process.stdout.write(`${await (await import('./migrate.ts')).migrate(flags, env)}\n`);
  });
  examples(
    migrate,
    'ebbmark migrate --store sqlite:./ebbmark.db',
    "ebbmark migrate --store 'cassandra://10.0.0.1/ebbmark?replication=3'",
  );

  const backup = withSettings(
    program
      .command('backup')
      .description('Copy the SQLite store of a running server into a file.')
      .argument('<file>', 'File to write.')
      .option('--force', 'Replace the file if it exists.')
      .option('--json', 'Print JSON.'),
    [...COMMAND_SETTINGS, 'store'],
    { about: { store: 'Copy this store, such as sqlite:./ebbmark.db, when no server is running.' } },
  ).action(async (file: string, options: FileFlags) => {
    await (await work()).backup(file, flagsOf(backup, options), env);
  });
  examples(backup, 'ebbmark backup /backup/queue.db');
  backup.addHelpText(
    'after',
    `
The server goes on working. The copy has all that the server acknowledged before the backup began.
The command checks the copy, and gives it its name only when it is complete.
For Cassandra, see ebbmark copy --help.`,
  );

  const restore = withSettings(
    program
      .command('restore')
      .description('Put a backup in the place of a SQLite store. Stop the server first.')
      .argument('<file>', 'The backup.')
      .option(
        '--force',
        'Rename the store that is there now, and restore over it. Also accept a backup in which an audit finds errors.',
      )
      .option('--json', 'Print JSON.'),
    STORE_SETTINGS,
    FILE_HELP,
  ).action(async (file: string, options: FileFlags) => (await work()).restore(file, options, env));
  examples(restore, 'ebbmark restore /backup/queue.db --store sqlite:./ebbmark.db');
  restore.addHelpText(
    'after',
    `
The queue goes on from the moment of the backup. Tasks that were completed since then run again, and tasks that were
enqueued since then are gone. The command checks the backup before it replaces anything.`,
  );

  const copy = withSettings(
    program
      .command('copy')
      .description('Move a whole queue to a new store, or back it up there. Stop all servers first.')
      .argument('<from>', 'The store that has the queue: sqlite:PATH, or cassandra://HOST/KEYSPACE.')
      .argument('<to>', 'A new store. The command creates it.')
      .option('--keep', 'Let servers use the old store afterwards, as after a backup.'),
    CASSANDRA_SETTINGS,
  ).action(async (from: string, to: string, flags: CopyFlags) =>
    (await import('./copy.ts')).copy(from, to, flags, env),
  );
  examples(
    copy,
    "ebbmark copy sqlite:./ebbmark.db 'cassandra://10.0.0.1/ebbmark?replication=3'",
    "ebbmark copy cassandra://10.0.0.1/ebbmark 'cassandra://10.0.0.1/larger?shards=128'",
    'ebbmark copy --keep cassandra://10.0.0.1/ebbmark sqlite:./backup.db',
  );
  copy.addHelpText(
    'after',
    `
The command compares each row of the copy with the old store, and audits the copy. If it is interrupted, repeat it.
It seals the old store, so that no server starts on it by mistake.

Exit codes: 0 done; 1 failed, or the audit has found problems; 2 wrong usage.`,
  );

  const unseal = withSettings(
    program.command('unseal').description('Let servers use a store again that was the source of a copy.'),
    STORE_SETTINGS,
    STORE_HELP,
  ).action(async (flags: Flags) => (await import('./copy.ts')).unseal(flags, env));
  examples(unseal, 'ebbmark unseal --store sqlite:./ebbmark.db');

  const audit = withSettings(
    program
      .command('audit')
      .description('Check a store for lost tasks and wrong counts. Stop all servers first.')
      .option('--repair', 'Repair what can be repaired.')
      .option('--limit <n>', 'Most examples of each problem.', positive, 5)
      .option('--json', 'Print JSON.'),
    STORE_SETTINGS,
    STORE_HELP,
  ).action(async (flags: AuditFlags) => (await import('./audit.ts')).audit(flags, env));
  examples(
    audit,
    'ebbmark audit --store sqlite:./ebbmark.db',
    "ebbmark audit --repair --store 'cassandra://10.0.0.1/ebbmark'",
  );
  audit.addHelpText(
    'after',
    `
No server may use the store meanwhile. While a server has a SQLite file open, check a backup of it instead.
docs/audit.md explains each problem.

Exit codes: 0 no problems, or all repaired; 1 problems are left; 2 wrong usage.`,
  );

  const compact = withSettings(
    program
      .command('compact')
      .description('Shrink the file of a SQLite store. Stop the server first.')
      .option('--json', 'Print JSON.'),
    STORE_SETTINGS,
    STORE_HELP,
  ).action(async (options: FileFlags) => (await work()).compact(options, env));
  examples(compact, 'ebbmark compact --store sqlite:./ebbmark.db');
  compact.addHelpText('after', '\nWhile it runs, the disk needs room for a second copy of the data.');
}
