/**
 * A knob is an internal threshold: the size of a page, a batch or a step, or the period of a job. Knobs affect speed
 * and memory, never a promise. Users cannot set them.
 *
 * The simulator picks small values for each seed, as FoundationDB's does. So a simulation with 20 rows reaches code
 * that normally needs 10,000. Read a knob where you use it, and never copy it into a constant.
 */
import { ANSWER_BYTES, RECORD_RUNS_MS, SEGMENT_SIZE } from './bounds.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

export const KNOBS = {
  // ── The engine
  /** The maximum number of rows that one step of long work changes. */
  stepRows: 200,
  /** The maximum number of steps that start in one turn of the event loop. */
  stepsPerSlice: 200,
  /** The maximum number of tasks to read ahead in a log. The loader reads fewer if the cache is short of room. */
  readAheadTasks: 200,
  /** Once the cache is half full, it keeps only this many never-leased tasks after each scan cursor. */
  frontTasks: 1_000,
  /** A checkpoint stores at most this many ranges of open tasks. */
  openRanges: 64,
  /**
   * A checkpoint stores the id ranges of its open tasks. A gap of at least this many settled tasks splits a range in
   * two. Reading through a smaller gap is cheaper than one more query.
   */
  openRangeGap: 100,
  /**
   * The maximum number of retries that a topic keeps in their original rows. Further retries move to new rows. The
   * limit saves memory, because loading a topic reads all such rows, and one call can load a thousand topics.
   */
  retriesInPlace: 2_000,
  /** The maximum number of timers that fire in one turn of the event loop. One can take 0.4 ms, with many feeds. */
  timersPerTurn: 200,
  /** A timer queue is rebuilt when its cancelled timers outnumber the live ones by this many. */
  cancelledTimers: 1_000,
  /** After a handover, the engine checks this many resident topics for eviction in each turn of the event loop. */
  evictionsPerTurn: 1_000,
  /** The number of names in one chunk of the sorted index of topics. */
  nameChunk: 250,
  /** The page size of the completion scanner. It must exceed one topic's 13 rows: 12 checkpoints and its settings. */
  scannerPageRows: 200,
  /** The number of topics that one step loads through an index. */
  indexPageTopics: 200,
  /** How many prefixes one step starts to read from a remote store. One lease call can involve 8,000 prefixes. */
  prefixesPerStep: 64,
  /**
   * An enqueue into many topics is split, so that each decision updates the counts of about this many prefixes at most.
   * One call can involve 8,000 prefixes.
   */
  prefixesPerEnqueue: 2_000,
  /**
   * The most parked topics that one feed unparks when a lease call finds too few ready topics. A feed searches one
   * prefix for parked topics (`prefix-feed.ts`).
   */
  admittedTopics: 20,
  /** How many newly ready topics each feed remembers, to give them an early first turn (`newcomers.ts`). */
  newcomers: 50,
  /**
   * If a feed's pass over the index finds at most this many parked topics, the feed unparks them. Unparking more would
   * crowd the ready topics, and a small tenant would wait long for its turn.
   */
  fewTopics: 2_000,
  /** An enqueue unparks its topic if the topic has at most this many ready tasks. */
  smallTopicRows: 10,
  /** An enqueue also unparks its topic if this many commits have changed the topic since it was loaded. */
  busyTopicCommits: 10,
  /**
   * A feed's scan of the active index skips topics that were added more than this long after the scan began. The next
   * scan finds them. Otherwise new topics with ascending names could prolong one scan for ever.
   */
  listedLaterMs: 10_000,
  /** How many pages in a row a feed or the completion scanner reads, while it skips all their topics as too new. */
  skippedPages: 32,
  /** At least this many empty feeds fit into the feeder's cache. A feed searches one prefix for parked topics. */
  selections: 2_000,
  /** The feeds may together hold this many names of topics, or more if the heap is large (`feed-cache.ts`). */
  feedNames: 20_000,
  /**
   * A lease by prefix fails with `busy` while this many feeds wait to read the index. For a call with an API key, only
   * that key's feeds count, and the limit is `KNOBS.selections` instead.
   */
  waitingFeeds: 10_000,
  /**
   * The limit on cached feeds that match one topic, because each change of the topic may update them all. It allows
   * leases by priority from four nested prefixes, with ten feeds each (one per tier).
   */
  feedsPerTopic: 48,
  /**
   * The number of commits for which a newly loaded topic keeps its index entries exact. Later commits may leave the
   * entries stale, which saves index writes for busy topics (`index-entries.ts`).
   */
  exactCommits: 4,
  /**
   * How long a fired timer may stay in the timer index before the timer reader replaces it. The reader's stored
   * position cannot advance past such a timer.
   */
  timerRenewalMs: 15_000,
  /**
   * The page size for listing API keys and prefixes (`pagesOf`) in a store with several shards. It is small, so calls
   * during a failover wait less.
   */
  sharedPageRows: 100,
  /** The maximum size of the large rows in one step. A single row may exceed it. */
  stepBytes: 4 * MIB,
  /**
   * A row above this size counts as large. A log's checkpoint records the size of its large rows, so that reads of the
   * log fetch fewer rows. Smaller rows need no record: `stepRows` of them take less than 1 MB.
   */
  largeRowBytes: 4 * KIB,
  /**
   * The bytes that concurrent reads may reserve in one pool of `ReadBudget`. The decoding pools have their own limit.
   */
  readPoolBytes: 32 * MIB,
  /** The size of a transfer window: the bytes of large rows in flight to a remote store, or from it. */
  transferBytes: MIB,
  /** How long one read or write counts against its transfer window. */
  transferMs: 1_000,
  /**
   * How far the cache may grow during one read. A running read pins all newly cached rows, so they cannot be evicted.
   * If the cache grows by more than this, it unpins them, and the read restarts.
   */
  pinnedBytes: 64 * MIB,
  /** A topic with many open tasks can load slowly. After this time, a batch of topics continues without it. */
  slowLoadMs: 250,
  /**
   * The memory for unfinished slow loads of topics (`slow-loads.ts`), enough for about 4,000. While it is used up,
   * further slow loads are refused, and their topics are briefly unavailable.
   */
  pendingLoadBytes: 32 * MIB,
  /**
   * A topic loads separately from its batch if one of its logs has more pages of open tasks than this
   * (`engine/loading/slow-loads.ts`).
   */
  quickPages: 2,
  /** The size of each `ReadBudget` pool for decoding payloads and results, in bytes after parsing. */
  decodingBytes: 16 * MIB,
  /** The smallest read that reserves memory from the read budget. So smaller reads never wait behind large ones. */
  leastReservedBytes: 256 * KIB,
  /** Content up to this parsed size is decoded without reserving memory. */
  smallContentBytes: 16 * KIB,
  /**
   * The number of loads that a usual decision needs: one each for the topic, message ids, tasks and content. A call
   * that needs more yields to the event loop after each extra load.
   */
  usualLoads: 4,
  /**
   * After this many loads, a lease call returns the tasks that it has (Q10). In a log with a large task, each read
   * fetches only a few rows. Without this limit, a call for 1,000 tasks could hold its share of the read budget for 250
   * reads.
   */
  leaseLoads: 8,
  /** If a log has more ids than this between its cursors, the loader reads them in steps, between other calls. */
  fewOpenTasks: 10,
  /** The maximum number of message ids that an enqueue prefetches. */
  prefetchedIds: 32,
  /**
   * The number of topics among which a large lease call divides its tasks. It uses more topics if these have too few
   * tasks.
   */
  topicsPerLease: 32,
  /** A lease call gives up after it has tried about this many topics whose limits forbid a lease or a prefetch. */
  skippedTopics: 1_000,
  /**
   * A peer can ask this server how many tasks are ready. The server counts the tasks of at most this many parked topics
   * (per tier, for a lease by priority), because it may have to load each topic first.
   */
  reportedTopics: 16,
  /**
   * The longest back-off for which a retry stays in its row. A longer one makes it a delayed task, because an open task
   * blocks the completion cursor.
   */
  backoffInPlaceMs: 3_600_000,
  /**
   * Limits the cleanup in one call of `ReadyTopics.first`, which removes topics whose shard has moved to another
   * server. After roughly this many topics, the call stops, and may return fewer topics than requested.
   */
  handedOverTopics: 4_000,
  /**
   * The size of the feeder's cache of call counters. Lease calls for the same topics and tiers share a counter. The
   * feeder uses it to alternate between parked and ready topics.
   */
  selectionBytes: 4 * MIB,
  /** A lease by priority moves to lower tiers after this many consecutive index reads have found no topic. */
  prioritySteps: 4,
  /** A lease call stops waiting for parked topics after this many consecutive index reads have found none. */
  searchSteps: 8,
  /**
   * The table `round` caches where each search for parked topics has stopped. In each shard, it is a hash table with
   * `roundSets` buckets of `roundsPerSet` rows. On Cassandra, these rows form one partition of up to about 30 MB.
   */
  roundSets: 32_749,
  roundsPerSet: 8,
  /** While a search for parked topics finds none, it stores its index position once in this many reads. */
  stepsPerPosition: 8,
  /** A new owner preloads its active topics (the warm-up). With more topics than this, it does so in the background. */
  awaitedTopics: 1_000,
  /**
   * The number of topics that a background warm-up reads at once from a remote store. It is small, because the reads
   * and commits of callers queue behind these reads. After a failover, many callers return at just that moment.
   */
  backgroundTopics: 8,
  /**
   * When tasks become ready, the server first wakes only one waiting lease call. If that call is still loading rows or
   * searching after this time, the server wakes the other calls too.
   */
  wokenCallMs: 200,
  /** The delay between telling a peer about a topic's ready tasks, and offering the remaining tasks to other calls. */
  peerOfferMs: 50,
  /** The minimum time between two writes of the timer reader's position in a shard, except right after a start. */
  timerPositionMs: 5_000,
  /** The page size of the timer reader while it is not behind. Most reads find only a few due timers. */
  timerPageRows: 16,
  /**
   * The timer reader pauses while more topics than this wait for the other services. Those topics are evicted last,
   * so loading more would fill the memory.
   */
  serviceBacklog: 1_000,
  /**
   * The server may shed topics (evict them despite due work) while more than this many wait for the services. If the
   * waiting topics take too much memory, it sheds them below this number too. The timer reader pauses meanwhile, so the
   * services catch up before the shed topics are reloaded.
   */
  shedBacklog: 3_000,
  /**
   * The timer look-ahead preloads topics when the timer reader lags by more than this time. While the look-ahead has no
   * work, it sleeps for the same time.
   */
  lookaheadMs: 250,
  /** The page size of the timer look-ahead, and the size of its sample of due timers. */
  lookaheadRows: 1_000,
  /** The number of pages that one step of the timer look-ahead reads in each shard, before it loads topics. */
  lookaheadPages: 10,
  /** The number of shards that the timer look-ahead reads at once. Each holds a page in memory. */
  lookaheadShards: 32,
  /** The maximum number of topics that the timer look-ahead has preloaded, and that still have work for a service. */
  lookaheadTopics: 50,
  /**
   * How many ranges of tasks the completion scanner reads at most when it visits a log. The limit keeps a long log from
   * delaying the scan of other logs.
   */
  scannerReadsPerLog: 5,
  /** The number of topics, or schedules, for which one service works at once. */
  jobSlots: 200,
  /** The number of topics in which a redrive or a discard works at once. */
  walkedTopics: 16,
  /** How long the prefix cleaner waits before it frees the row of a prefix that has no settings left. */
  emptyPrefixMs: 60_000,
  /** The period at which a server reads the settings of prefixes, in case it has missed a change. */
  prefixRefreshMs: 2_000,
  /** The number of changes of prefixes that the store lists. A server that is further behind reads all prefixes. */
  recentPrefixChanges: 200,
  /** The period at which the outcomes of a schedule's tasks are copied into its row (`run-recorder.ts`). */
  runRecorderMs: RECORD_RUNS_MS,
  /** The number of schedules in one read. With their payloads, a read takes up to 4 MiB. */
  schedulePageRows: 16,
  /** The page size of `scanPages`, which reads a whole table. */
  auditPageRows: 1_000,
  /**
   * A waiting lease call is *wide* if it names more topics and prefixes than this. A lease by priority counts each of
   * them once per tier. Wide calls share the budget `searchesPerCommit`.
   */
  wideSearches: 30,
  /**
   * The budget of searches that all wide lease calls (`wideSearches`) share in one commit. A call needs one search for
   * each topic or prefix. Without this budget, one event could wake hundreds of wide calls, and stall the server (Q10).
   */
  searchesPerCommit: 5_000,
  /** The number of pages of open tasks that the loader reads at once in a log. */
  parallelPages: 8,
  /**
   * After each scan, `Deadlines` pauses 1 ms per this many ids: 10 ms for 20,000. The pause is about as long as the
   * scan, so scans cannot run back to back.
   */
  deadlinesPerPauseMs: 2_000,
  /** Lease calls get smaller answers while more bytes of leased rows than this wait to be parsed (Q10). */
  grantedBytes: 4 * ANSWER_BYTES,
  /**
   * The size limit of each cache in `scheduling/lease-grace.ts`. These caches record when the store failed to accept
   * workers' reports.
   */
  refusalBytes: 4 * MIB,

  // ── Queries
  /** The maximum number of rows that one page of a topic's tasks reads. */
  listRows: 5_000,
  /** The number of rows that one search for tasks across topics reads. */
  searchRows: 20_000,
  /** The number of bytes to read for one page of a topic's tasks, or for one search across topics. */
  queryBytes: 4 * ANSWER_BYTES,
  /** The number of rows that a query reads by key and parses in one turn of the event loop. */
  queryReadRows: 25,
  /** A walk over all leases (`eachLease`) yields to other calls after this many leases. */
  leasesPerStep: 5_000,
  /**
   * The maximum number of active topics for which `readySince` computes the time of the oldest ready task exactly.
   * Above this limit, it returns the value cached by the last scan.
   */
  exactTopics: 1_000,
  /** The fewest topics that a scan of resident topics visits between two pauses. That takes about 0.02 ms. */
  scanSliceTopics: 50,
  /** The maximum number of results in the query cache. */
  cachedResults: 64,
  /**
   * The maximum memory of all cached query results. It is also a second, separate limit: on evicted topics that stay in
   * the heap because a cached result refers to them (Q10).
   */
  cachedResultBytes: 12 * MIB,

  // ── The Cassandra store
  /** The number of task ids in one partition. */
  segmentSize: SEGMENT_SIZE,
  /** The time that one partition of the timer index covers. */
  timerPeriodMs: 3_600_000,
  /**
   * One in this many deletions from the active index writes a marker (an expiring row) instead of a tombstone. Markers
   * count towards a read's row limit, so they bound the tombstones that one read scans. The number is prime, so that
   * all shards get markers.
   */
  deletionsPerMarker: 127,
  /** The number of record slots in a journal. Kept low, so that a failover can read them all quickly. */
  journalRecords: 64,
  /** The page size for reading a journal. Eight records have a few megabytes. */
  journalPageRecords: 8,
  /** The maximum size of the commits that share a journal record. A larger commit gets a record of its own. */
  recordBytes: MIB,
  /**
   * The maximum size of the rows that a journal record carries over from the record that it overwrites. These rows are
   * not in the tables yet. Above the limit, commits wait for the table writes.
   */
  carriedBytes: 10 * MIB,
  /** Content of at least this size goes straight to the tables. The journal record holds only a reference. */
  largeBytes: 16 * KIB,
  /** If a journal record would exceed `recordBytes`, the store uses this lower threshold instead of `largeBytes`. */
  largeInLargeRecordBytes: KIB,
  /** Content of at least this size is written before its commit, so that it delays no other commit. */
  writeAheadBytes: 128 * KIB,
  /** The most content that one decision may put into a journal record. It leaves 2 MiB of the record for other data. */
  journaledContentBytes: 10 * MIB,
  /**
   * The length of one chunk of large content. Chunks of 512 KiB made result pages of 50 MB, which a small Cassandra
   * node failed to read.
   */
  chunkCharacters: 64 * KIB,
  /** The delay between a partition's change and its write. The write comes earlier if half of the journal is in use. */
  writeBehindMs: 1_000,
  /** How long the store retries a conditional write while Cassandra is unavailable. The commit then rolls back. */
  giveUpMs: 10_000,
  /**
   * Backpressure: the server refuses new tasks while more bytes than this are in the journal but not yet in the tables.
   * A small heap lowers the limit.
   */
  unwrittenBytes: 64 * MIB,
  /**
   * The memory limit for rows that the tables already have, but that stay in the row buffer for a running read. A small
   * heap lowers the limit.
   */
  bufferPinBytes: 16 * MIB,
  /**
   * Backpressure: the engine throttles writes while the write-behind has more writes under way than this, one for each
   * partition. The time of a stop or a failover grows with that number.
   */
  backlogPartitions: 2_000,
  /** The write-behind's limit on rows in flight while a tenant is active. At the limit, further partitions wait. */
  pacedRows: 200,
  /** The maximum number of rows in one batch of writes. */
  batchRows: 100,
  /** The maximum number of concurrent batches. */
  concurrentBatches: 32,
  /**
   * The maximum number of concurrent reads of tables. It bounds how many reads can queue ahead of a commit in a node.
   */
  concurrentReads: 256,
  /** The maximum number of reads in flight while a tenant is active (`read-scheduler.ts`). */
  pacedReads: 16,
  /** The maximum number of rows that concurrent reads ask for. */
  concurrentRows: 4_000,
  /** A read of up to this many rows does not count for `concurrentRows`, so it never waits behind long ones. */
  shortReadRows: 16,
  /** The page size for reads of tasks. Kept low, because each row can hold a chunk of large content. */
  pageRows: 100,
  /** The page size for scans of a whole table. */
  scanRows: 250,
  /** The number of deleted rows that `placeholderRun` skips in one read. Cassandra warns above 1,000 tombstones. */
  skippedRows: 1_000,
  /** The maximum number of keys in one read. */
  readKeys: 100,
  /** The maximum number of topics in one read of checkpoints. */
  readTopics: 40,
  /**
   * The minimum row limit of a range read. Chunks of large content count as rows, so a lower limit would often return
   * no complete task.
   */
  leastReadRows: 10,
  /** The size limit of one batch. A single row may exceed it. */
  batchBytes: 512 * KIB,
  /** The period at which a server reads the database's clock. */
  clockSyncMs: 3_000,
  /**
   * The most partitions whose circuit breaker for reads may be open at once. Each open breaker probes its partition in
   * the background, and more probes could crowd out other requests.
   */
  openBreakers: 256,

  // ── Several servers
  /** The period of a server's heartbeats. */
  heartbeatMs: 1_000,
  /** The period at which a server reads the owners of all shards. */
  shardPollMs: 1_000,
  /** The period at which a server pings its peers. */
  pingMs: 1_000,
  /** The period at which a server asks a peer whether a bulk call is still running. */
  bulkProbeMs: 10_000,
  /** How long a server waits to poll a peer again, if the peer answered early and lease calls still wait. */
  repollMs: 250,
  /**
   * The most long polls to peers that a server keeps open between lease calls. The server needs one poll at each peer
   * for each set of topics and priorities that workers ask for. Each poll occupies a connection.
   */
  idleWatches: 2_048,
  /** The size of the cache that records, for each set of topics and priorities, which server a lease asks first. */
  rotationBytes: 4 * MIB,
  /**
   * The most lease ids that a server remembers from lease calls that peers have forwarded. If a peer abandons such a
   * call, the server releases its leases. Leases whose ids were evicted run out instead.
   */
  handoutLeases: 50_000,
  /** The period at which a server deletes the journals of former servers. */
  journalCleanerMs: 60_000,
  /** More former servers than this indicate a crash loop. The cleaner then deletes their journals sooner. */
  formerServers: 64,
  /**
   * The number of API keys for which the write fence (`write-fence.ts`) keeps a separate fencing token. Evicted keys
   * share one token.
   */
  fencedKeys: 100,
  /** The duration of one long poll at a peer. */
  peerPollMs: 20_000,
  /** How long a call waits for its topic to get an owner that answers. */
  ownerWaitMs: 30_000,
};

export type Knobs = typeof KNOBS;
