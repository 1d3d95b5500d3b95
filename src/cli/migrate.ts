import { migrateStore } from '../open.ts';
import { readStoreSettings } from './config/read.ts';
import type { Environment, Flags } from './config/server-settings.ts';
import { storeFailure } from './failure.ts';
import { WARNINGS } from './output.ts';

/** Creates the store if it is missing. @returns a sentence for the user */
export async function migrate(flags: Flags, env: Environment): Promise<string> {
  const { address, options } = readStoreSettings(flags, env);
  const { schema, created } = await migrateStore({ ...options, log: WARNINGS }).catch((error: unknown) => {
    throw storeFailure(error, address, 'file');
  });
  return `${address.text} ${created ? 'was created' : 'is up to date'} (schema ${schema}).`;
}
