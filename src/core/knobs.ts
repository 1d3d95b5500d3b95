/**
 * A knob is an internal threshold: the size of a page, a batch or a step, or the period of a job. Knobs affect speed and
 * memory, never a promise. Users cannot set them.
 *
 * The simulator picks small values for each seed, as FoundationDB's does. So a simulation with 20 rows reaches code
 * that normally needs 10,000. Read a knob where you use it, and never copy it into a constant.
 */
import { SEGMENT_SIZE } from './bounds.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

export const KNOBS = {
  // ── The engine
  /** The maximum number of rows that one step of long work changes. */
  stepRows: 200,
  /** The maximum number of tasks to read ahead in a log. The loader reads fewer if the cache is short of room. */
  readAheadTasks: 200,
  /** Once the cache is half full, it keeps only this many never-leased tasks after each scan cursor. */
  frontTasks: 1_000,
  /** A checkpoint stores at most this many ranges of open tasks. */
  openRanges: 64,
  /** The minimum run of settled ids that splits a range of open tasks. Reading a shorter run is cheaper than one more query. */
  openRangeGap: 100,
  /**
   * The maximum number of tasks in one topic that wait for a retry in their original rows. Further retries move to new
   * rows. The limit saves memory, because one call can load a thousand topics with all such rows.
   */
  retriesInPlace: 2_000,
  /** The maximum number of timers that fire in one turn of the event loop. */
  timersPerTurn: 1_000,
  /** A timer queue is rebuilt when its cancelled timers outnumber the live ones by this many. */
  cancelledTimers: 1_000,
  /** After a handover, the engine checks this many resident topics for eviction in each turn of the event loop. */
  evictionsPerTurn: 1_000,
  /** The number of names in one chunk of the sorted index of topics. */
  nameChunk: 1_000,
  /** The page size of the completion scanner's walk. It must exceed the 13 rows that one topic can have. */
  scannerPageRows: 200,
  /** The number of topics that one step loads through an index. */
  indexPageTopics: 200,
  /** When a lease call finds too few ready topics, the feeder may add this many parked topics for each of its feeds. */
  admittedTopics: 20,
  /** The maximum number of selections for which the feeder keeps its place in memory. */
  selections: 2_000,
  /**
   * After a topic is loaded, this many commits update its index entries exactly. Later commits may leave stale ones.
   */
  exactCommits: 4,
  /** If a topic is still busy this long after its stored timer has fired, the engine replaces that timer. */
  timerRenewalMs: 15_000,
  /** The page size for lists in a shared store. It is small, so calls during a failover wait less. */
  sharedPageRows: 100,

  // ── The Cassandra store
  /** The number of task ids in one partition. */
  segmentSize: SEGMENT_SIZE,
  /** The time that one partition of the timer index covers. */
  timerPeriodMs: 3_600_000,
  /** One in this many deletions from the active index leaves a marker. A prime, so that all shards get some. */
  deletionsPerMarker: 127,
  /** The number of record slots in a journal. Kept low, so that a failover can read them all quickly. */
  journalRecords: 64,
  /** The page size for reading a journal. Eight records have a few megabytes. */
  journalPageRecords: 8,
  /** The maximum size of the commits that share a journal record. A larger commit gets a record of its own. */
  recordBytes: MIB,
  /** Content of this size is written straight to the tables. The journal record then holds only a reference. */
  largeBytes: 16 * KIB,
  /** Replaces `largeBytes` in a record that exceeds `recordBytes`. */
  largeInLargeRecordBytes: KIB,
  /** Content of this size is written before its commit is sent, so that it delays no other commit. */
  writeAheadBytes: 128 * KIB,
  /**
   * The length of one chunk of large content. Chunks of 512 KiB made result pages of 50 MB, which a small Cassandra
   * node failed to read.
   */
  chunkCharacters: 64 * KIB,
  /** The delay between a partition's change and its write. The write comes earlier if half of the journal is in use. */
  writeBehindMs: 1_000,
  /** Backpressure: the server refuses new tasks while the row buffer holds more than this. */
  unwrittenBytes: 64 * MIB,
  /** The maximum number of rows in one batch of writes. */
  batchRows: 100,
  /** The maximum number of concurrent batches. */
  concurrentBatches: 32,
  /**
   * The maximum number of concurrent reads of tables. It bounds how many reads can queue ahead of a commit in a node.
   */
  concurrentReads: 256,
  /** The page size for reads of tasks. Kept low, because each row can hold a chunk of large content. */
  pageRows: 100,
  /** The page size for scans of a whole table. */
  scanRows: 250,
  /** The maximum number of keys in one read. */
  readKeys: 100,
  /** The maximum number of topics in one read of checkpoints. */
  readTopics: 40,
  /**
   * The minimum row limit of a range read. Chunks of large content count as rows, so a lower limit would often return
   * no complete task.
   */
  leastReadRows: 10,

  // ── Several servers
  /** The period at which a server deletes the journals of former servers. */
  journalCleanerMs: 60_000,
  /** The duration of one long poll at a peer. */
  peerPollMs: 20_000,
  /** How long a call waits for its topic to get an owner that answers. */
  ownerWaitMs: 30_000,
};

export type Knobs = typeof KNOBS;
