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
import { appendRecent, FREE_SLOT, PREFIXES_VERSION, parseRecent } from '../state/prefix-slots.ts';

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
      const hasAllChanges = slots.changes >= changes;
      // If a refresh has not found the missing changes, the store has lost them. Another refresh would not help.
      const hasRefreshed = refreshedAt === changes;
      return hasAllChanges || hasRefreshed ? { answer: decide() } : changes;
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
  patch: Partial<Pick<PrefixRow, 'settings' | 'generation' | 'purgeKey' | 'revision'>>,
  isUrgent: boolean,
): void {
  const { prefixes, undo } = engine.state;
  const known = prefixes.rowOf(prefix);
  if (known === null) engine.memory.checkRoom('the settings of more prefixes', isUrgent);
  const row = known ?? { ...FREE_SLOT, slot: prefixes.slots.nextFree, prefix, incarnation: nextChange(engine) };
  putSlot(engine, row.slot, { ...row, ...patch });
  undo.afterDecision(() => cleanLater(engine, prefix));
}

/** Overwrites a slot (a reusable row of the table `prefix`), and records the change in the row `PREFIXES_VERSION`. */
export function putSlot(engine: Engine, slot: number, columns: typeof FREE_SLOT): void {
  const { state, env } = engine;
  const prefix = columns.prefix || state.prefixes.slots.get(slot)!.prefix;
  const put = (key: { slot: number }, values: typeof FREE_SLOT): number => {
    const before = state.get('prefix', key);
    const version = (before?.version ?? 0) + 1;
    state.put('prefix', before, { ...values, ...key, version });
    return version;
  };
  const version = put({ slot }, columns);
  const recent = appendRecent(state.get('prefix', PREFIXES_VERSION)?.recent ?? '', { slot, version });
  put(PREFIXES_VERSION, { ...FREE_SLOT, recent });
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

/** Brings this server's copy of the settings of prefixes up to date with the store. */
export async function refreshPrefixes(engine: Engine, log: QueueLogger): Promise<void> {
  if (!(await readChangedSlots(engine, log))) await readAllSlots(engine, log);
}

/**
 * Reads only the slots that have changed since the last refresh, so that a failover does not wait for all prefixes.
 * @returns false if the store's list of recent changes does not tell which slots those are
 */
async function readChangedSlots(engine: Engine, log: QueueLogger): Promise<boolean> {
  const { prefixes } = engine.state;
  const { slots, refreshedVersion: since } = prefixes;
  // Falls back to a full read if this is the first refresh, or if the last change that was seen has been rolled back.
  if (since === null || since > slots.changes) return false;
  const [counter] = await engine.store.read('prefix', [PREFIXES_VERSION]);
  const version = counter?.version ?? 0;
  if (version === since) return true;
  const recent = parseRecent(counter?.recent ?? '');
  if (version < since || version - since > recent.length) return false;

  const missed = recent.filter((change) => slots.isNewer(change));
  const keys = Array.from(new Set(missed.map(({ slot }) => slot)), (slot) => ({ slot }));
  for (const row of await engine.store.read('prefix', keys)) if (row !== null) await applyStored(engine, row, log);
  // If a change is still missing, its row has not reached the tables yet. `refreshedVersion` stays as it is, so the
  // next refresh reads that row again.
  if (missed.some((change) => slots.isNewer(change))) return true;
  if (slots.changes < version) return false;
  prefixes.refreshedVersion = version;
  return true;
}

async function readAllSlots(engine: Engine, log: QueueLogger): Promise<void> {
  let [version, changes] = [0, 0];
  for await (const page of pagesOf(engine.store, 'prefix', engine.env)) {
    for (const row of page) {
      if (row.slot === PREFIXES_VERSION.slot) {
        version = row.version;
        continue;
      }
      changes += row.version;
      await applyStored(engine, row, log);
    }
  }
  // Marks the refresh as complete only if it has seen all changes. If it has seen fewer, a changed row has not reached
  // the tables yet, and the next refresh must read it.
  if (changes >= version) engine.state.prefixes.refreshedVersion = version;
}

/** Like `applyPrefix`, for a row from the store, which may be damaged. */
function applyStored(engine: Engine, row: PrefixRow, log: QueueLogger): Promise<void> {
  if (engine.state.prefixes.slots.isNewer(row) && parseSettings(row.settings) === null)
    log.error({ prefix: row.prefix }, 'paused a prefix whose settings are unreadable; set them again, and resume it');
  return applyPrefix(engine, row);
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
  await Promise.all([
    topicScan.whileRescheduling(name, () => feeder.onSettingsChanged(name)),
    topicScan.reschedule(name),
  ]);
}
