/**
 * The compaction strategy and `gc_grace_seconds` of each table. The reasons go into the table's CQL `comment`, so that
 * operators find them in the schema.
 */
import { GRACE_S } from '../wide-tables.ts';

const LEVELED = "{'class': 'LeveledCompactionStrategy'}";
/** Also compacts an SSTable that consists mostly of tombstones, even without new writes. */
const PURGING = "{'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}";

type Options = readonly [compaction: string, graceS: number, reason: string];

const OVERWRITTEN: Options = [
  LEVELED,
  GRACE_S,
  'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.',
];
const LISTED: Options = [
  PURGING,
  GRACE_S,
  'Leveled compaction: one partition is read as a list. Grace of ten days: a deleted row must not come back. Do not raise it.',
];

const OPTIONS: Readonly<Record<string, Options>> = {
  task: [
    PURGING,
    GRACE_S,
    'Leveled compaction: range deletions must soon meet their rows. Grace of ten days: a deleted task must not come back. Do not raise it.',
  ],
  delayed: [
    PURGING,
    GRACE_S,
    'Leveled compaction: each row is deleted, and ranges are read. Grace of ten days: a cancelled task must not come back. Do not raise it.',
  ],
  message: [
    PURGING,
    GRACE_S,
    'Leveled compaction: rows are read by key, and expire at different times. Grace of ten days: a free id must not be taken again. Do not raise it.',
  ],
  producer: [
    PURGING,
    GRACE_S,
    'Leveled compaction: rows are overwritten, read by key, and expire. Grace of ten days: an old receipt must not come back.',
  ],
  checkpoint: OVERWRITTEN,
  prefix_count: OVERWRITTEN,
  prefix_walk: OVERWRITTEN,
  scanner: OVERWRITTEN,
  round: OVERWRITTEN,
  history: OVERWRITTEN,
  shard: OVERWRITTEN,
  meta: OVERWRITTEN,
  prefix: LISTED,
  schedule: LISTED,
  api_key: LISTED,
  seal: LISTED,
  server: [
    PURGING,
    3_600,
    'Leveled compaction: one partition is read each second. Grace of an hour: a row that comes back has no open journal, and is deleted again.',
  ],
  active: [
    PURGING,
    0,
    'Leveled compaction: partitions are read in ranges. No grace: tombstones go at once. The owner deletes an entry that comes back when it meets it.',
  ],
  timer: [
    PURGING,
    0,
    'Leveled compaction: partitions are read in ranges, and dropped whole. No grace: nobody reads a partition that comes back.',
  ],
  journal: [
    LEVELED,
    GRACE_S,
    'Leveled compaction: the same 64 rows are overwritten. Grace of ten days: a deleted journal must not come back as an open one.',
  ],
};

const EXTRA_OPTIONS: Readonly<Record<string, string>> = {
  // Most lookups of a message id find nothing, so the table needs a better Bloom filter than the default of 0.1.
  message: 'bloom_filter_fp_chance = 0.01',
  // Flushes the memtable every five minutes, to speed up listings. Deleted schedules leave placeholder rows, which
  // `placeholder-merger.ts` removes. But reads keep scanning the removed rows until the memtable is flushed.
  schedule: 'memtable_flush_period_in_ms = 300000',
};

/** How long Cassandra keeps the tombstones of a table, in seconds. */
export const graceOf = (table: string): number => OPTIONS[table]![1];

export function optionsOf(table: string): string {
  const [compaction, graceS, reason] = OPTIONS[table]!;
  const extra = table in EXTRA_OPTIONS ? `\n  AND ${EXTRA_OPTIONS[table]}` : '';
  return `WITH comment = '${reason}'\n  AND compaction = ${compaction}\n  AND gc_grace_seconds = ${graceS}${extra}`;
}
