import { count, safeText } from '../core/text.ts';
import { migrateStore, type QueueLogger } from '../open.ts';
import { StoreInUseError, StoreOutdatedError } from '../storage/store.ts';
import { convertStore } from '../upgrade/convert.ts';
import { type Environment, type Flags, readStoreSettings, type StoreAddress } from './config.ts';
import { CommandError, storeFailure } from './failure.ts';
import { note } from './output.ts';

/** Warnings appear at once; the result comes at the end. */
const WARNINGS: QueueLogger = { info() {}, warn: (_fields, message) => note(`Warning: ${message}`), error() {} };

/** Creates or upgrades a store. @returns what it did, as text */
export async function migrate(flags: Flags, env: Environment): Promise<string> {
  const { address, options } = readStoreSettings(flags, env);
  const migration = await migrateStore({ ...options, log: WARNINGS }).catch((error: unknown) => {
    // A file of the earlier format; nothing else is refused as outdated here.
    if (error instanceof StoreOutdatedError && address.kind === 'sqlite') return null;
    const told = storeFailure(error, address, 'file');
    if (!(error instanceof StoreInUseError)) throw told;
    throw new CommandError(`${(told as Error).message}\nA server upgrades its store itself when it starts.`);
  });
  if (migration === null) return convert(address as SqliteAddress);
  const { from, to, applied } = migration;
  if (applied.length === 0) return `${address.text} is up to date (schema ${to}).`;
  return `${address.text} was ${from === 0 ? 'created' : 'upgraded'}: schema ${from} → ${to} (${applied.join(', ')}).`;
}

type SqliteAddress = Extract<StoreAddress, { readonly kind: 'sqlite' }>;

async function convert(address: SqliteAddress): Promise<string> {
  const { tasks, replaced } = await convertStore(address.path).catch((error: unknown) => {
    throw storeFailure(error, address, 'file');
  });
  return [
    `${address.text} was brought to the present format: ${count(tasks)} ${tasks === 1 ? 'task' : 'tasks'}, with all settings, schedules and keys.`,
    `The earlier store is now ${safeText(replaced, 500)}`,
  ].join('\n');
}
