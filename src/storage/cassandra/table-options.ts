/** The options of each CQL table. The reason is the table's comment, so operators find it in the schema. */

/** Cassandra keeps a tombstone for this time. A weekly repair needs it, or deleted rows could come back. */
export const GRACE_S = 10 * 86_400;

const LEVELED = "{'class': 'LeveledCompactionStrategy'}";
/** Also compacts a file that is mostly tombstones when no new writes arrive. */
const PURGING = "{'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}";

type Options = readonly [compaction: string, graceS: number, reason: string];

const OVERWRITTEN: Options = [
  LEVELED,
  GRACE_S,
  'Leveled: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.',
];
const LISTED: Options = [
  PURGING,
  GRACE_S,
  'Leveled: one partition is read as a list. Grace of ten days: a deleted row must not come back. Do not raise it.',
];

const OPTIONS: Readonly<Record<string, Options>> = {
  task: [
    PURGING,
    GRACE_S,
    'Leveled: range deletions must soon meet their rows. Grace of ten days: a deleted task must not come back. Do not raise it.',
  ],
  delayed: [
    PURGING,
    GRACE_S,
    'Leveled: each row is deleted, and ranges are read. Grace of ten days: a cancelled task must not come back. Do not raise it.',
  ],
  message: [
    PURGING,
    GRACE_S,
    'Leveled: rows are read by key, and expire at different times. Grace of ten days: a free id must not be taken again. Do not raise it.',
  ],
  checkpoint: OVERWRITTEN,
  prefix_count: OVERWRITTEN,
  scanner: OVERWRITTEN,
  shard: OVERWRITTEN,
  meta: OVERWRITTEN,
  prefix: LISTED,
  schedule: LISTED,
  api_key: LISTED,
  server: [
    PURGING,
    3_600,
    'Leveled: one partition is read each second. Grace of an hour: a row that comes back has no open journal, and is deleted again.',
  ],
  active: [
    PURGING,
    0,
    'Leveled: a take-over reads whole partitions. No grace: tombstones go at once, and a pointer that comes back only costs a read.',
  ],
  journal: [
    LEVELED,
    GRACE_S,
    'Leveled: the same 64 rows are overwritten. Grace of ten days: a deleted journal must not come back as an open one.',
  ],
};

export function optionsOf(table: string): string {
  const [compaction, graceS, reason] = OPTIONS[table]!;
  // Most lookups of a message id find nothing. With leveled compaction, the default is 0.1.
  const filter = table === 'message' ? '\n  AND bloom_filter_fp_chance = 0.01' : '';
  return `WITH comment = '${reason}'\n  AND compaction = ${compaction}\n  AND gc_grace_seconds = ${graceS}${filter}`;
}
