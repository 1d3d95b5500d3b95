/**
 * Stores the settings of prefixes, and keeps each server's copy of them current. The owner of shard 0 changes the
 * settings and tells its peers. A peer that misses the message finds the change through `refreshPrefixes`.
 */
import { type QueueLogger, silentLogger } from '../../api/logger.ts';
import { KNOBS } from '../../core/knobs.ts';
import { parseSettings } from '../../core/settings.ts';
import { pagesOf } from '../../storage/store.ts';
import type { PrefixRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { FREE_SLOT, PREFIXES_VERSION } from '../state/prefix-slots.ts';

/** Returns the sequence number of the next change of any prefix. Call it in the decision that makes the change. */
export const nextChange = ({ state }: Engine): number => (state.get('prefix', PREFIXES_VERSION)?.version ?? 0) + 1;

/**
 * Like `Engine.execute`, for a decision that needs the latest settings of all prefixes. A new owner of shard 0 may lack
 * the last changes of its predecessor, and then reads them first.
 */
export async function withAllPrefixes<A>(engine: Engine, decide: () => A): Promise<A> {
  const { slots } = engine.state.prefixes;
  for (let refreshedAt = 0; ; await refreshPrefixes(engine, silentLogger)) {
    const outcome = await engine.execute(() => {
      const changes = nextChange(engine) - 1;
      // Runs `decide` once this server has seen all changes of prefixes, or has tried a refresh for them. A change that
      // is missing even after a refresh was lost by the store, so further refreshes would loop for ever.
      return slots.changes >= changes || refreshedAt === changes ? { answer: decide() } : changes;
    });
    if (typeof outcome === 'object') return outcome.answer;
    refreshedAt = outcome;
  }
}

/**
 * Changes or creates the row of a prefix. Call it inside `withAllPrefixes`.
 * @param isUrgent see `MemoryBudget.checkRoom`
 * @throws QueueError `store-full` if a new row does not fit
 */
export function changePrefix(
  engine: Engine,
  prefix: string,
  patch: Partial<Pick<PrefixRow, 'settings' | 'generation' | 'revision'>>,
  isUrgent: boolean,
): void {
  const { prefixes, undo } = engine.state;
  const known = prefixes.rowOf(prefix);
  if (known === null) engine.memory.checkRoom('the settings of more prefixes', isUrgent);
  const row = known ?? { ...FREE_SLOT, slot: prefixes.slots.nextFree, prefix, incarnation: nextChange(engine) };
  putSlot(engine, row.slot, { ...row, ...patch });
  undo.afterDecision(() => cleanLater(engine, prefix));
}

/** Overwrites a slot (a reusable row of the table `prefix`), and raises the version of the row `PREFIXES_VERSION`. */
export function putSlot(engine: Engine, slot: number, columns: typeof FREE_SLOT): void {
  const { state, env } = engine;
  const prefix = columns.prefix || state.prefixes.slots.get(slot)!.prefix;
  const put = (key: { slot: number }, values: typeof FREE_SLOT): void => {
    const before = state.get('prefix', key);
    state.put('prefix', before, { ...values, ...key, version: (before?.version ?? 0) + 1 });
  };
  put({ slot }, columns);
  put(PREFIXES_VERSION, FREE_SLOT);
  // If this change is rolled back, reschedules the prefix's topics with the restored settings. This cannot be left to
  // the caller, which may time out before the rollback.
  state.undo.record(() => env.soon(() => void reschedulePrefix(engine, prefix)));
}

/** If a prefix has no settings left, restarts the timer after which the prefix cleaner frees its row. */
export function cleanLater({ state, emptyPrefixes, env }: Engine, prefix: string): void {
  if (state.prefixes.emptyRowOf(prefix) === null) return;
  emptyPrefixes.clear(prefix);
  emptyPrefixes.set(prefix, env.now() + KNOBS.emptyPrefixMs);
}

/** Reads the settings of all prefixes, unless none has changed since the last read. */
export async function refreshPrefixes(engine: Engine, log: QueueLogger): Promise<void> {
  const { prefixes } = engine.state;
  // Skips the full read if the stored change counter is the same as at the last refresh (`refreshedVersion`). That test
  // is unsafe if the change with that number was rolled back, because a later change may reuse the number.
  if (prefixes.refreshedVersion !== null && prefixes.refreshedVersion <= prefixes.slots.changes) {
    const [marker] = await engine.store.read('prefix', [PREFIXES_VERSION]);
    if ((marker?.version ?? 0) === prefixes.refreshedVersion) return;
  }
  let [version, changes] = [0, 0];
  for await (const page of pagesOf(engine.store, 'prefix', engine.env)) {
    for (const row of page) {
      if (row.slot === PREFIXES_VERSION.slot) {
        version = row.version;
        continue;
      }
      changes += row.version;
      if (prefixes.slots.isNewer(row) && parseSettings(row.settings) === null)
        log.error(
          { prefix: row.prefix },
          'paused a prefix whose settings are unreadable; set them again, and resume it',
        );
      await applyPrefix(engine, row);
    }
  }
  // Marks the refresh as complete only if it has seen all changes. `version` counts the changes made, and `changes`
  // counts those in the rows just read. If a changed row has not reached the tables yet, the next refresh reads again.
  if (changes >= version) prefixes.refreshedVersion = version;
}

/** Applies a row of the table `prefix` to the topics, unless this server has the same or a newer row. */
export async function applyPrefix(engine: Engine, row: PrefixRow): Promise<void> {
  const { prefixes } = engine.state;
  if (!prefixes.slots.isNewer(row)) return;
  await Promise.all(prefixes.configure(row.slot, row).map((prefix) => reschedulePrefix(engine, prefix)));
}

/**
 * Applies a prefix's new settings to its topics: recomputes their timers and readiness. If their index entries may be
 * outdated, it also starts the prefix walker, which corrects them.
 */
export async function reschedulePrefix(engine: Engine, name: string): Promise<void> {
  const { state, feeder, topicScan, walkPrefixes } = engine;
  if (state.prefixes.revisionOf(name) > 0) walkPrefixes([name]);
  cleanLater(engine, name);
  feeder.onSettingsChanged(name);
  await topicScan.reschedule(name);
}
