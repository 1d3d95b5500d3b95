/** `ebbmark servers`: lists the servers of a store. */
import type { Command } from 'commander';
import { safeText } from '../core/text.ts';
import { COMMAND_SETTINGS, type Environment, type Flags } from './config/server-settings.ts';
import { remoteQueue } from './connect.ts';
import { type OutputOptions, print, shortTime, table } from './output.ts';
import { examples, flagsOf, withSettings } from './shared-flags.ts';

export function addServersCommand(program: Command, env: Environment): void {
  const command = program.command('servers').description('List the servers of the store, with their shards and tasks.');
  withSettings(command.option('--json', 'Print JSON.'), COMMAND_SETTINGS).action(
    async (options: Flags & OutputOptions) => {
      const queue = remoteQueue(flagsOf(command, options), env);
      const answer = await queue.servers().finally(() => queue.close());
      const rows = [
        ...answer.servers.map(({ address, shards, status }) => [
          safeText(address ?? 'the only server'),
          shards.length,
          status?.ready ?? null,
          status?.leased ?? null,
          status === null ? 'does not answer' : `up since ${shortTime(status.startedAt)}`,
        ]),
        ...answer.gone.map(({ address, lastSeenAt }) => [
          safeText(address),
          null,
          null,
          null,
          `gone since ${shortTime(lastSeenAt)}`,
        ]),
      ];
      const heads = ['server', 'shards', 'ready', 'leased', 'state'];
      print(options, answer, () => table({ nothing: 'No server runs.', heads, rows }, options));
    },
  );
  examples(command, 'ebbmark servers');
}
