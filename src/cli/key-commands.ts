/** Commands on API keys: create, list, revoke. */
import { type Command, InvalidArgumentError, Option } from 'commander';
import type { KeyCalls } from '../api/keys.ts';
import { keyFromEnvironment } from '../client/key.ts';
import { type ApiKey, endOf, keyIdOf, ROLES, type Role } from '../core/api-key.ts';
import { QueueError } from '../core/errors.ts';
import { definedFields } from '../core/fields.ts';
import { duration, safeText } from '../core/text.ts';
import { durationMs, positive, several, topicPrefix } from './arguments.ts';
import type { Environment } from './config/server-settings.ts';
import { connectKeys, type KeyConnection } from './connect.ts';
import { keysAreOff, usage } from './failure.ts';
import { type ListOptions, note, type PageRequest, print, printList, shortTime } from './output.ts';
import { examples, flagsOf, type QueueOptions, withConnectionFlags, withWide } from './shared-flags.ts';

export function addKeyCommands(program: Command, env: Environment): void {
  const keys = program.command('keys').description('Manage API keys: create, list, revoke.').helpCommand(false);

  const create = keys
    .command('create')
    .description('Create an API key and print it. It is shown only once: the store keeps just its hash.')
    .argument('<name>', 'Name that tells people whose key it is.')
    .addOption(
      new Option(
        '--role <role>',
        'produce: enqueue tasks. consume: work on tasks. observe: look at everything. admin: manage topics and keys. Repeat it for more.',
      )
        .argParser(several(role))
        .makeOptionMandatory(),
    )
    .option(
      '--prefix <text>',
      'Only topics whose names begin with this. It must end with a slash, as mail/ does. Repeat it for more (default: all topics).',
      several(topicPrefix),
    )
    .option('--expires <time>', 'How long the key is valid, such as 90d (default: until it is revoked).', durationMs)
    .option(
      '--rate <n>',
      'Most requests a second to each server; settlements do not count (default: no limit).',
      positive,
    )
    .option('--burst <n>', 'With --rate: most requests at once (default: as --rate).', positive)
    .option('--description <text>', 'Notes for people.');
  withKeys(create, env, 'create', createKey);
  examples(
    create,
    'ebbmark keys create me --role admin --role produce --role consume --store sqlite:./ebbmark.db',
    'ebbmark keys create mailer --role consume --prefix mail/ --rate 100 --expires 90d',
  );
  create.addHelpText(
    'after',
    `
Create the first key on the store itself (--store), before the server starts. The running server creates further keys.
For that, put an admin key for all topics into EBBMARK_KEY, or the path of its file into EBBMARK_KEY_FILE.`,
  );

  const list = keys
    .command('list')
    .description('List API keys, also those that ended in the last month.')
    .option('--limit <n>', 'Most keys to list.', positive, 100)
    .option('--after <id>', 'Continue the list behind this key.');
  withKeys(withWide(list), env, 'use', listKeys);
  examples(list, 'ebbmark keys list');

  const revoke = keys
    .command('revoke')
    .description('Revoke an API key. It ends at once on this server, and within five seconds on others.')
    .argument('<id>', 'Id of the key, as ebbmark keys list shows it; or the key itself.');
  withKeys(revoke, env, 'use', async (calls, options: QueueOptions, id: string) => {
    const revoked = await calls.revokeKey(keyIdOf(id) ?? id);
    print(options, revoked, () => `${revoked.id} (${safeText(revoked.name)}) is revoked.`);
  });
  examples(revoke, 'ebbmark keys revoke 4f0c1d2e3b5a');
}

/** Sets the action of an API key command: connects, runs `work`, and disconnects. */
function withKeys<O extends QueueOptions, A extends readonly unknown[]>(
  command: Command,
  env: Environment,
  purpose: 'create' | 'use',
  work: (keys: KeyCalls, options: O, ...args: A) => Promise<unknown>,
): void {
  withConnectionFlags(command).action(async (...all: unknown[]) => {
    const options = all.at(-2) as O;
    const connection = await connectKeys(flagsOf(command, options), env, purpose);
    try {
      await work(connection.keys, options, ...(all.slice(0, -2) as unknown as A));
    } catch (error) {
      throw await withHint(error, connection, env);
    } finally {
      await connection.close();
    }
  });
}

/**
 * Adds instructions to a `forbidden` error if the call had no API key. That error means that the server has
 * authentication off.
 */
async function withHint(error: unknown, { server }: KeyConnection, env: Environment): Promise<unknown> {
  const isOff = error instanceof QueueError && error.code === 'forbidden' && keyFromEnvironment(env) === null;
  return isOff && server !== null ? keysAreOff(server.url, (await server.status()).queue.store) : error;
}

interface CreateFlags extends QueueOptions {
  readonly role: readonly Role[];
  readonly prefix?: readonly string[];
  readonly expires?: number;
  readonly rate?: number;
  readonly burst?: number;
  readonly description?: string;
}

async function createKey(calls: KeyCalls, options: CreateFlags, name: string): Promise<void> {
  const { role: roles, prefix, expires, rate, burst, description } = options;
  if (burst !== undefined && rate === undefined)
    throw usage('--burst needs --rate; for example: --rate 100 --burst 200');
  const made = await calls.createKey({
    name,
    roles,
    ...definedFields({ description, prefixes: prefix, ttlMs: expires }),
    ...(rate !== undefined && { rate: { perSecond: rate, ...definedFields({ burst }) } }),
  });
  // Standard output has only the key, so that a script can take it.
  print(options, made, () => made.key);
  if (!options.json)
    note(
      `Key ${made.id} for ${topicsText(made)} topics (${made.roles.join(', ')}). Keep it: it is shown only now.\nTo use it:  export EBBMARK_KEY=ebb_…`,
    );
}

function listKeys(calls: KeyCalls, options: ListOptions): Promise<void> {
  const readPage = (page: PageRequest) => calls.listKeys(page);
  return printList('keys', options, readPage, (found) => ({
    nothing: 'There are no API keys.',
    heads: ['id', 'name', 'roles', 'topics', 'rate', 'age', 'ends', ''],
    cut: ['name', 'topics'],
    rows: found.map((key) => [
      key.id,
      safeText(key.name),
      key.roles.join(' '),
      topicsText(key),
      key.rate === null
        ? null
        : `${key.rate.perSecond}/s${key.rate.burst === key.rate.perSecond ? '' : `, burst ${key.rate.burst}`}`,
      duration(Date.now() - key.createdAt),
      shortTime(endOf(key)),
      key.revokedAt === null ? '' : 'revoked',
    ]),
  }));
}

function role(text: string): Role {
  const found = ROLES.find((one) => one === text);
  if (found === undefined) throw new InvalidArgumentError(`It is not one of ${ROLES.join(', ')}; for example: consume`);
  return found;
}

const topicsText = ({ prefixes }: ApiKey): string =>
  prefixes === null ? 'all' : prefixes.map((prefix) => `${safeText(prefix)}*`).join(' ');
