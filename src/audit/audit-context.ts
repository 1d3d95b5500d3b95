/** The state that all checks of one audit share: the store, the findings and the progress. */

import { pMapIterable } from 'p-map';
import { type AuditableStore, scanRows } from '../storage/auditable-store.ts';
import type { Change } from '../storage/store.ts';
import type { PrefixRow } from '../storage/tables.ts';
import { type Fault, Findings } from './report.ts';
import { RULES, type Rule } from './rules.ts';

export interface AuditOptions {
  /** Whether to repair faults where possible. Default: only report them. */
  readonly repair?: boolean;
  /** The number of examples for each rule in the report. Default: 5. */
  readonly limit?: number;
  /** Called with the number of rows that were read so far. */
  readonly progress?: (rows: number) => void;
}

/** The number of logs or message ids that the audit checks at once. Each check holds at most one page. */
const CONCURRENCY = 16;
/** The most bytes that a check may read while other checks run. A larger check runs alone. */
const SHARED_BYTES = 1024 * 1024;

export class Audit {
  readonly store: AuditableStore;
  readonly options: AuditOptions;
  readonly findings: Findings;
  entries = 0;
  messages = 0;
  /** The number of checkpoints read while recomputing the sums of prefixes. It counts towards the progress. */
  recounted = 0;
  areCheckpointsRight = true;
  #purgedPrefixes: readonly PrefixRow[] | null = null;

  constructor(store: AuditableStore, options: AuditOptions) {
    this.store = store;
    this.options = options;
    this.findings = new Findings(RULES, options.limit);
  }

  /** The prefixes whose purges have freed message ids. */
  async purgedPrefixes(): Promise<readonly PrefixRow[]> {
    if (this.#purgedPrefixes !== null) return this.#purgedPrefixes;
    const rows: PrefixRow[] = [];
    for await (const row of scanRows(this.store, 'prefix')) if (row.generation > 0) rows.push(row);
    this.#purgedPrefixes = rows;
    return rows;
  }

  /**
   * Runs `check` for each item. On a remote store, several checks run at once, to hide latency. They run one at a time:
   * - With `repair`, because two repairs may change the same row.
   * - On SQLite, because the audit does not know there how much content a check will read.
   */
  async checkEach<T>(items: Iterable<T> | AsyncIterable<T>, check: (item: T) => Promise<void>): Promise<void> {
    const concurrency = this.options.repair || this.store.file ? 1 : CONCURRENCY;
    for await (const _ of pMapIterable(items, check, { concurrency }));
  }

  /** Like `checkEach`, but items larger than `SHARED_BYTES` are checked one at a time. */
  async checkBySize<T>(
    items: readonly T[],
    bytesOf: (item: T) => number,
    check: (item: T) => Promise<void>,
  ): Promise<void> {
    await this.checkEach(
      items.filter((item) => bytesOf(item) <= SHARED_BYTES),
      check,
    );
    for (const item of items) if (bytesOf(item) > SHARED_BYTES) await check(item);
  }

  showProgress(): void {
    this.options.progress?.(this.entries + this.recounted + this.messages);
  }

  /**
   * Records a finding.
   * @param left the manual remedy, if the audit cannot repair the fault. Null: the audit rewrites the row
   */
  report(rule: Rule, at: Partial<Fault>, detail: string, left: string | null): void {
    const { repair = false } = this.options;
    this.findings.add({
      ...{ topic: '', tier: null, id: null, uid: null, key: null, ...at, rule, detail },
      did: repair && left === null ? 'rewritten' : null,
      left: repair ? left : null,
    });
  }

  async repair(...changes: readonly Change[]): Promise<void> {
    if (this.options.repair) await this.store.commit(changes, []);
    else if (changes.some(({ table }) => table === 'checkpoint')) this.areCheckpointsRight = false;
  }
}
