/**
 * The table `scanner` has one row for each shard. The row stores the completion scanner's position in one *slice*: the
 * part of the checkpoint table that the shard's owner scans. It also counts the repairs by the shard's owners.
 */

import type { ScannerStatus } from '../../api/types.ts';
import { parseStored } from '../../core/json.ts';
import type { ScannerRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { NO_REPAIRS, type Repairs, sumOfRepairs } from '../scanner-protocol.ts';

const UNWALKED = {
  ...{ version: 0, afterTopic: '', startedAt: 0, lastStartedAt: null, lastFinishedAt: null },
  ...{ repairs: JSON.stringify(NO_REPAIRS), lastRepairAt: null },
};

const slicesOf = ({ store }: Engine) => Array.from({ length: store.shards }, (_, shard) => ({ shard }));

/** Parses a `scanner` row's repair counts. Unreadable counts restart at 0, so that they cannot stop the scanner. */
function repairsOf({ repairs }: ScannerRow): Repairs {
  const counts = Object.entries(parseStored(repairs) ?? {}).filter(([, count]) => Number.isSafeInteger(count));
  return { ...NO_REPAIRS, ...Object.fromEntries(counts) };
}

/** Returns the `scanner` rows of this server's shards. For a shard without a stored row, returns one with version 0. */
export function ownedSlices(engine: Engine): Promise<readonly ScannerRow[]> {
  const read = (): readonly ScannerRow[] => {
    const owned = slicesOf(engine).filter((key) => engine.owns('scanner', key));
    engine.state.need('scanner', owned);
    return owned.map((key) => engine.state.get('scanner', key) ?? { ...key, ...UNWALKED });
  };
  return engine.execute(read, () => false);
}

/** Changes a shard's `scanner` row, in the running decision. @param change returns null to leave the row as it is */
export function changeSlice(
  { state }: Engine,
  shard: number,
  change: (row: ScannerRow) => Partial<ScannerRow> | null,
): void {
  const stored = state.get('scanner', { shard });
  const row = stored ?? { shard, ...UNWALKED };
  const changes = change(row);
  if (changes !== null) state.put('scanner', stored, { ...row, ...changes, version: row.version + 1 });
}

/** Counts a repair in the first `scanner` row that this server owns, so that the count survives a crash. */
export function countRepair(engine: Engine, kind: keyof Repairs): Promise<void> {
  engine.counters.repairs++;
  const count = (): void => {
    const slice = slicesOf(engine).find((key) => engine.owns('scanner', key));
    if (slice === undefined) return;
    changeSlice(engine, slice.shard, (row) => ({
      repairs: JSON.stringify(sumOfRepairs([repairsOf(row), { ...NO_REPAIRS, [kind]: 1 }])),
      lastRepairAt: engine.env.now(),
    }));
  };
  return engine.execute(count, () => false);
}

/** Sums up the stored `scanner` rows of all shards, so every server gives the same answer. */
export async function scannerStatus(engine: Engine): Promise<ScannerStatus> {
  const slices = await engine.store.read('scanner', slicesOf(engine));
  const walked = slices.filter((slice) => slice !== null);
  const timesOf = (column: 'lastStartedAt' | 'lastFinishedAt' | 'lastRepairAt') =>
    walked.flatMap((slice) => slice[column] ?? []);
  const [starts, repairTimes] = [timesOf('lastStartedAt'), timesOf('lastRepairAt')];
  const isComplete = starts.length === slices.length;
  return {
    lastPass: isComplete
      ? { startedAt: Math.min(...starts), finishedAt: Math.max(...timesOf('lastFinishedAt')) }
      : null,
    repairs: sumOfRepairs(walked.map(repairsOf)),
    lastRepairAt: repairTimes.length === 0 ? null : Math.max(...repairTimes),
  };
}
