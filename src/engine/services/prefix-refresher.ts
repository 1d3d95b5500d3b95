/**
 * The prefix refresher keeps a server's copy of the prefix settings current. The owner of shard 0 changes these
 * settings and tells its peers. A peer that misses the message finds the change here.
 */
import type { QueueLogger } from '../../api/logger.ts';
import { parseSettings } from '../../core/settings.ts';
import { pagesOf } from '../../storage/store.ts';
import type { PrefixRow } from '../../storage/tables.ts';
import { reschedulePrefix } from '../commands/configure.ts';
import type { Engine } from '../engine.ts';
import { PREFIXES_VERSION } from '../state/prefixes.ts';

/** Reads the settings of all prefixes, unless none has changed since the last read. */
export async function refreshPrefixes(engine: Engine, log: QueueLogger): Promise<void> {
  const { prefixes } = engine.state;
  if (prefixes.refreshedVersion !== null) {
    const [marker] = await engine.store.read('prefix', [PREFIXES_VERSION]);
    if ((marker?.version ?? 0) === prefixes.refreshedVersion) return;
  }
  let [version, changes] = [0, 0];
  for await (const page of pagesOf(engine.store, 'prefix')) {
    for (const row of page) {
      if (row.prefix === PREFIXES_VERSION.prefix) {
        version = row.version;
        continue;
      }
      changes += row.version;
      if (prefixes.isNewer(row) && parseSettings(row.settings) === null)
        log.error(
          { prefix: row.prefix },
          'paused a prefix whose settings are unreadable; set them again, and resume it',
        );
      await applyPrefix(engine, row);
    }
  }
  // The version in the row `PREFIXES_VERSION` equals the sum of all other versions. If the sum is lower, a changed row
  // has not reached the tables yet. The version is then not recorded, so that the next run reads again.
  if (changes >= version) prefixes.refreshedVersion = version;
}

/** Applies the settings of a prefix to its topics, unless this server has the same or newer settings. */
export async function applyPrefix(engine: Engine, row: PrefixRow): Promise<void> {
  const { state } = engine;
  if (!state.prefixes.isNewer(row)) return;
  state.prefixes.configure(row.prefix, row);
  await reschedulePrefix(engine, row.prefix);
}
