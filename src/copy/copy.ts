/**
 * Copies a whole queue to another store. No server may have either store open.
 *
 *     step                                          seal of the source    seal of the target
 *     1. seal both stores                           source                target
 *     2. copy the rows                              source                target
 *     3. compare each row with the source           source                target
 *     4. recompute the counts of prefixes; audit    source                target
 *     5. without `keep`: mark the source            moved                 target
 *     6. unseal the target                          (as before)           –
 *     7. with `keep`: unseal the source             –                     –
 *
 * A seal is a row that keeps servers from opening a store (`storage/seal.ts`). Each commit to the target also stores
 * the copy's progress in the target's seal. After a crash, the same call resumes from that progress. The source cannot
 * have changed meanwhile, because it is sealed. Without `keep`, at least one store is sealed from step 1 on.
 */
import { ulid } from 'ulid';
import { auditStore } from '../audit/audit.ts';
import { wrongSums } from '../audit/prefix-sums.ts';
import type { AuditReport } from '../audit/report.ts';
import { QueueError } from '../core/errors.ts';
import type { AuditableStore } from '../storage/auditable-store.ts';
import { type Change, StoreDamagedError } from '../storage/store.ts';
import { expires, type Table } from '../storage/tables.ts';
import { batchesOf, cellsOf, keyOf, type Position, type TableRow } from './items.ts';
import { Seal } from './seal-writer.ts';
import { COPIED, itemsOf } from './source-rows.ts';

export interface StoreCopyOptions {
  /** Whether servers may use the source afterwards, as after a backup. Default: the source stays sealed. */
  readonly keep?: boolean;
  /**
   * Called after each batch, with the number of rows that the current step has processed. Only the
   * comparison knows its total: counting the rows beforehand would take another pass over the source.
   */
  readonly progress?: (step: 'copied' | 'compared' | 'recounted' | 'audited', rows: number, total?: number) => void;
}

interface Progress {
  readonly step: 'copied' | 'compared' | 'complete';
  /** Null: the step is at its beginning. */
  readonly position: Position | null;
  readonly rows: number;
  /** The expected number of rows of this step, taken from the previous step. */
  readonly total?: number;
}

const SUMS_PER_COMMIT = 1_000;

/**
 * Copies `source` to `target`, or resumes an interrupted copy.
 * @returns the audit of the target. The audit's findings do not stop the copy, because the source has the same faults
 * @throws StoreSealedError if a store belongs to another copy, or the source has already moved
 * @throws QueueError `invalid-input` if the target is not empty
 * @throws FencedError if another process has opened a keyspace meanwhile
 * @throws StoreDamagedError if the comparison finds a difference. Both stores then stay sealed
 */
export async function copyStore(
  source: AuditableStore,
  target: AuditableStore,
  options: StoreCopyOptions = {},
): Promise<AuditReport> {
  const [from, to] = [await Seal.of(source), await Seal.of(target)];
  await sealBoth(from, to);
  await fill(source, to, options);
  // Audits the target while it is still sealed. Waiting servers would open it as soon as the seal is gone.
  const report = await auditStore(target, { progress: (rows) => options.progress?.('audited', rows) });
  if (!options.keep) await from.markMoved();
  await to.remove();
  if (options.keep) await from.remove();
  return report;
}

/**
 * Removes the seal from the source of a copy, so that servers can open it again. An unfinished copy cannot be resumed
 * afterwards.
 * @returns whether it was sealed
 * @throws StoreSealedError if the store is itself an incomplete copy
 */
export async function unsealStore(store: AuditableStore): Promise<boolean> {
  const seal = await Seal.of(store);
  if (seal.row === null) return false;
  if (seal.row.state === 'target') throw seal.error();
  await seal.remove();
  return true;
}

/** Step 1: seals both stores, unless an earlier run has done so. */
async function sealBoth(from: Seal, to: Seal): Promise<void> {
  const [source, target] = [from.store, to.store];
  if (from.row?.state === 'target') throw from.error();
  if (to.row !== null) {
    if (to.row.state === 'target' && to.row.id === from.row?.id) return;
    const part = 'has a part of another copy, or of a copy whose source was unsealed';
    throw unusable(target, to.row.state === 'target' ? part : 'is not empty');
  }
  // Refuses a source that has already moved, even if it moved to this target's address. The store at that address may
  // have been deleted and recreated since.
  if (from.row?.state === 'moved') throw from.error();
  if (!(await isEmpty(target)))
    throw from.row?.peer === target.description ? mayBeComplete(to) : unusable(target, 'is not empty');
  const seal = { id: ulid(), version: 1, startedAt: target.now() };
  await from.replace({ ...seal, state: 'source', peer: target.description, progress: null });
  await to.replace({ ...seal, state: 'target', peer: source.description, progress: null });
}

const unusable = ({ description }: AuditableStore, why: string): QueueError =>
  new QueueError('invalid-input', `${description} ${why}. Copy to a new file or keyspace; the command creates it.`);

/**
 * The error for a target that has rows but no seal. A crash of an earlier run can cause this in two ways:
 * - The run had finished and unsealed the target. The rows are the complete copy.
 * - The run had not sealed the target yet. A server has written the rows since.
 */
const mayBeComplete = ({ store }: Seal): QueueError =>
  new QueueError(
    'invalid-input',
    `${store.description} is not empty, and not sealed. If nothing else has written to it, it is the complete copy of an earlier run, and only the source is left to unseal. Otherwise copy to a new file or keyspace.`,
  );

async function isEmpty(store: AuditableStore): Promise<boolean> {
  for (const table of COPIED) if ((await store.scan(table, null, 1)).length > 0) return false;
  return true;
}

/** Steps 2 to 4, without the audit: copies the rows, compares them, and recomputes the counts of prefixes. */
async function fill(source: AuditableStore, seal: Seal, { progress }: StoreCopyOptions): Promise<void> {
  const { store: target } = seal;
  const route = { source, target, startedAt: seal.row!.startedAt };
  let at: Progress = JSON.parse(seal.row!.progress ?? 'null') ?? { step: 'copied', position: null, rows: 0 };
  const advance = async (next: Progress, changes: readonly Change[] = []): Promise<void> => {
    await seal.advance(JSON.stringify(next), changes);
    at = next;
  };
  while (at.step !== 'complete') {
    const { step } = at;
    for await (const { rows, position } of batchesOf(itemsOf(route, at.position))) {
      if (step === 'compared') {
        // This empty commit fails if another process has opened the source since these rows were read.
        await source.commit([], []);
        await compare(target, rows);
      }
      await advance({ ...at, position, rows: at.rows + rows.length }, step === 'copied' ? insertsOf(target, rows) : []);
      progress?.(step, at.rows, at.total);
    }
    await advance({ step: step === 'copied' ? 'compared' : 'complete', position: null, rows: 0, total: at.rows });
  }
  const sums: Change[] = [];
  let recounted = 0;
  for await (const change of wrongSums(target, () => progress?.('recounted', ++recounted))) {
    sums.push({ table: 'prefixCount', ...change });
    if (sums.length === SUMS_PER_COMMIT) await advance(at, sums.splice(0));
  }
  await advance(at, sums);
}

/** Whether a row's retention is over, so that the store may have deleted the row by itself. */
const hasExpired = ({ table, row }: TableRow, now: number): boolean =>
  expires(table) && ((cellsOf(row).keepUntil as number | null) ?? Number.POSITIVE_INFINITY) <= now;

function insertsOf(target: AuditableStore, rows: readonly TableRow[]): readonly Change[] {
  const now = target.now();
  return rows.flatMap((one) =>
    hasExpired(one, now) ? [] : ({ table: one.table, before: null, after: one.row } as Change),
  );
}

/** Checks that the target has these rows. @throws StoreDamagedError */
async function compare(target: AuditableStore, rows: readonly TableRow[]): Promise<void> {
  for (const table of new Set<Table>(rows.map((one) => one.table))) {
    const wanted = rows.filter((one) => one.table === table);
    const found = await target.read(table, wanted.map(({ row }) => row) as never);
    const now = target.now();
    const wrong = wanted.find((one, index) => !hasExpired(one, now) && !isSameRow(one.row, found[index] ?? {}));
    if (wrong === undefined) continue;
    const key = JSON.stringify(keyOf(table, wrong.row));
    throw new StoreDamagedError(`${target.description}: the row ${key} of the table ${table} differs from the source`);
  }
}

const isSameRow = (wanted: object, found: object): boolean =>
  Object.entries(cellsOf(wanted)).every(([column, cell]) => {
    const other = cellsOf(found)[column];
    return (
      cell === other || (cell instanceof Uint8Array && other instanceof Uint8Array && Buffer.compare(cell, other) === 0)
    );
  });
