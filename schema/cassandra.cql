-- Ebbmark on Cassandra: a priority queue for many topics in a wide-column layout, in the style of TableStore.
--
-- The first part of each primary key selects a partition, and the rest sorts the rows in it. A topic is only a key
-- value, so an unused topic costs nothing. The next tasks of a topic are one range read from its scan cursor.
--
-- Three tables are the queue. The others support them.
--   task        the task table: tasks by topic, priority and auto-increment id
--   checkpoint  the checkpoint table: the scan cursor and the completion cursor of each topic and priority
--   message     the full-message table: one row for each message id
--
-- Conditional-update preemption: a worker wins a task only by a conditional update, so no two workers win the same
-- one. One server owns each topic, and one conditional update carries all claims of its commit. See the table journal,
-- at the end.
--
-- Payloads, results and progress are JSON text, or "=" and base64 for bytes. A row with version 0 marks a deletion.
-- Times are milliseconds since 1970. Ebbmark creates these tables itself.
-- schema/write.ts generates this file from src/storage/tables.ts.

-- The task table: tasks by topic, priority and auto-increment id. The tasks of one topic and tier form a log. The
-- server deletes ended tasks in ranges.
CREATE TABLE IF NOT EXISTS ebbmark.task (
  topic text,                          -- The name of the topic.
  segment bigint,                      -- id / 10000. It bounds the size of a partition.
  tier bigint,                         -- The priority level, 0 to 9. Tier 10 holds dead letters.
  id bigint,                           -- The auto-increment id: 0, 1, 2, … in each log. See checkpoint.next_id.
  part text,                           -- Empty, or "NAME/N": then payload is chunk N of the large value "@NAME".
  uid text,                            -- A ULID that identifies the task, also after a move.
  due_at bigint,                       -- A retry waits until this time. Null: no delay.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  status text,                         -- ready, leased, done, expired, cancelled, or moved to another row.
  message_id text,                     -- The producer's id for the task. See the table message.
  priority bigint,                     -- The priority that the producer gave.
  attempt bigint,                      -- The number of attempts, including the current one.
  max_attempts bigint,                 -- Null: the topic's setting applies.
  max_run_ms bigint,                   -- The time-out of an attempt. Null: the topic's setting applies.
  era bigint,                          -- The topic's era at the enqueue. A purge cancels tasks of earlier eras.
  enqueued_at bigint,                  -- When the producer enqueued the task.
  expires_at bigint,                   -- A waiting task expires at this time. Null: never.
  lease_id text,                       -- The last lease. It stays, so a repeated settlement gets the same answer.
  worker text,                         -- The worker of the last lease.
  leased_at bigint,                    -- When the last lease began.
  lease_until bigint,                  -- When the last lease ends. A task that is still leased then has stalled.
  changed_at bigint,                   -- When the status last changed.
  keep_until bigint,                   -- The server may delete the ended task after this time.
  reason text,                         -- Why the task ended or moved.
  task_id text,                        -- The id that callers knew before the task moved.
  metadata text,                       -- The producer's metadata: a JSON object of strings.
  history text,                        -- Earlier attempts, as JSON.
  progress text,                       -- The progress that a worker last saved.
  result text,                         -- The result from the worker's ack.
  payload text,                        -- The producer's data.
  PRIMARY KEY ((topic, segment), tier, id, part)
) WITH comment = 'Leveled compaction: range deletions must soon meet their rows. Grace of ten days: a deleted task must not come back. Do not raise it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000;

-- The checkpoint table: one row for each topic and priority, with the scan cursor and the completion cursor. Both only
-- grow, and trimmed ≤ completion_cursor ≤ scan_cursor ≤ next_id. The completion scanner walks the tasks between the
-- two cursors, and re-enqueues stalled ones. The row with tier -1 holds the topic's settings in the last five columns,
-- so one read returns all.
CREATE TABLE IF NOT EXISTS ebbmark.checkpoint (
  topic text,                          -- The name of the topic.
  segment bigint,                      -- Always 0, so that the row has the same replicas as the first tasks.
  tier bigint,                         -- As in the table task. Tier 11 counts the topic's delayed tasks.
  scan_cursor bigint,                  -- Each task below this id was leased or has ended.
  completion_cursor bigint,            -- Each task below this id has ended.
  next_id bigint,                      -- The id that the next task gets.
  trimmed bigint,                      -- Each row below this id is deleted.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  ready bigint,                        -- The number of ready tasks.
  delayed bigint,                      -- The number of tasks that wait for their due time.
  leased bigint,                       -- The number of leased tasks.
  purged_ready bigint,                 -- How many of the ready tasks a purge has yet to cancel. Callers do not see them.
  purged_delayed bigint,               -- The same for the delayed tasks.
  purged_leased bigint,                -- The same for the leased tasks.
  bytes bigint,                        -- The size of the ready and delayed tasks.
  large_bytes bigint,                  -- No task row below large_until is larger than this. It bounds the memory of a read.
  large_until bigint,                  -- Each task row from this id on is at most 4 KiB.
  wake_at bigint,                      -- No waiting task falls due or expires before this time. Null: none will.
  ready_since bigint,                  -- No ready task has waited since before this time. Null: none is ready.
  leased_at bigint,                    -- The time of the last lease, for the topic's limits.
  settled_at bigint,                   -- The time of the last settlement, for the topic's limits.
  last_lease_call bigint,              -- The number of the topic's last lease call that took a task of this log.
  created_at bigint,                   -- When the log got its first task. Null: unknown.
  lane bigint,                         -- The lane in the active index: the tier of the waiting tasks, or 12. Null: the log is idle.
  listed_at bigint,                    -- When the log entered its lane.
  timer_at bigint,                     -- The entry in the timer index: the owner loads the topic at this time. Null: never.
  open_ranges text,                    -- Id ranges that cover all unsettled tasks: [from, to, …, from]. Null: any id.
  trim_marks text,                     -- When the completion cursor passed which id, for retention: [time, span, id, …, time, span]. An id may be [id, first, last, …], with the ranges of segments above it in which tasks were settled in that span.
  settings text,                       -- The topic's settings as JSON, without defaults.
  era bigint,                          -- The number of purges of the topic.
  purging bigint,                      -- 1: the server has not yet cancelled all tasks of earlier eras.
  generation bigint,                   -- The number of purges that also freed the topic's message ids.
  purge_key text,                      -- The idempotency key of the last purge. A retry of that purge cancels no further tasks.
  PRIMARY KEY ((topic, segment), tier)
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- The full-message table: one row for each message id. The row prevents duplicates, and leads to the state of the
-- task. A task that has moved also has a row under its uid.
CREATE TABLE IF NOT EXISTS ebbmark.message (
  topic text,                          -- The name of the topic.
  bucket bigint,                       -- A hash of the key. It spreads a topic over partitions.
  key text,                            -- "m" and the message id, or "u" and the uid.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  uid text,                            -- A ULID that identifies the task, also after a move.
  place text,                          -- Where the task is: "TIER.ID" in the table task, or "dDUE" in the table delayed.
  settled_at bigint,                   -- When the task ended. Null: it has not ended.
  keep_until bigint,                   -- The end of the dedup window. Then the store may delete the row. Null: never.
  generation bigint,                   -- The topic's generation at the enqueue. Rows of earlier ones do not count.
  held_by text,                        -- The uid of an earlier task with this message id, which must end first. Null: there is none.
  held_due_at bigint,                  -- When the held task is due, if the earlier one has ended by then. Null: at once.
  PRIMARY KEY ((topic, bucket), key)
) WITH comment = 'Leveled compaction: rows are read by key, and expire at different times. Grace of ten days: a free id must not be taken again. Do not raise it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000
  AND bloom_filter_fp_chance = 0.01;

-- The receipt of each producer's last call in a shard. A retry of that call gets the same answer, and stores nothing.
CREATE TABLE IF NOT EXISTS ebbmark.producer (
  name text,                           -- The first prefix of the producer's API key, if any, and a hash of the producer's id and of all those prefixes.
  shard bigint,                        -- The receipt covers the topics of this shard.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  sequence bigint,                     -- The highest sequence number in the receipt.
  keep_until bigint,                   -- The store may delete the row after this time.
  value text,                          -- For each task its sequence number, a checksum and its result, as JSON.
  PRIMARY KEY ((name), shard)
) WITH comment = 'Leveled compaction: rows are overwritten, read by key, and expire. Grace of ten days: an old receipt must not come back.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000;

-- Delayed tasks, by topic and due time. A task moves to the table task when it falls due or ends.
CREATE TABLE IF NOT EXISTS ebbmark.delayed (
  topic text,                          -- The name of the topic.
  segment bigint,                      -- Always 0, so that the row has the same replicas as the first tasks.
  due_at bigint,                       -- When the task becomes ready.
  uid text,                            -- A ULID that identifies the task, also after a move.
  part text,                           -- Empty, or "NAME/N": then payload is chunk N of the large value "@NAME".
  version bigint,                      -- 1 for a new row. Each change adds 1.
  status text,                         -- ready, leased, done, expired, cancelled, or moved to another row.
  message_id text,                     -- The producer's id for the task. See the table message.
  priority bigint,                     -- The priority that the producer gave.
  attempt bigint,                      -- The number of attempts, including the current one.
  max_attempts bigint,                 -- Null: the topic's setting applies.
  max_run_ms bigint,                   -- The time-out of an attempt. Null: the topic's setting applies.
  era bigint,                          -- The topic's era at the enqueue. A purge cancels tasks of earlier eras.
  enqueued_at bigint,                  -- When the producer enqueued the task.
  expires_at bigint,                   -- A waiting task expires at this time. Null: never.
  lease_id text,                       -- The last lease. It stays, so a repeated settlement gets the same answer.
  worker text,                         -- The worker of the last lease.
  leased_at bigint,                    -- When the last lease began.
  lease_until bigint,                  -- When the last lease ends. A task that is still leased then has stalled.
  changed_at bigint,                   -- When the status last changed.
  keep_until bigint,                   -- The server may delete the ended task after this time.
  reason text,                         -- Why the task ended or moved.
  task_id text,                        -- The id that callers knew before the task moved.
  metadata text,                       -- The producer's metadata: a JSON object of strings.
  history text,                        -- Earlier attempts, as JSON.
  progress text,                       -- The progress that a worker last saved.
  result text,                         -- The result from the worker's ack.
  payload text,                        -- The producer's data.
  PRIMARY KEY ((topic, segment), due_at, uid, part)
) WITH comment = 'Leveled compaction: each row is deleted, and ranges are read. Grace of ten days: a cancelled task must not come back. Do not raise it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000;

-- Settings for all topics below a prefix. Each server keeps a copy. Slot 0 counts and lists the changes.
CREATE TABLE IF NOT EXISTS ebbmark.prefix (
  shard bigint,                        -- Always 0: the table is one partition.
  slot bigint,                         -- The number of the row. Rows are reused instead of deleted, so they leave no tombstones.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  prefix text,                         -- For example "crawl/*", or "*" for all topics. Empty: the slot is free.
  incarnation bigint,                  -- The version of slot 0 when the prefix took this slot.
  settings text,                       -- The settings, as JSON.
  generation bigint,                   -- The number of purges that freed the message ids below the prefix.
  purge_key text,                      -- The idempotency key of the last such purge. A retry of that purge changes nothing.
  revision bigint,                     -- The version of slot 0 at the last change of the settings ordered and retentionMs.
  recent text,                         -- Only in slot 0: the latest changes, oldest first, as "slot:version slot:version".
  PRIMARY KEY ((shard), slot)
) WITH comment = 'Leveled compaction: one partition is read as a list. Grace of ten days: a deleted row must not come back. Do not raise it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000;

-- The counts of the tasks below a prefix. The row of the prefix "*" also describes the indexes of its shard.
CREATE TABLE IF NOT EXISTS ebbmark.prefix_count (
  prefix text,                         -- As in the table prefix.
  shard bigint,                        -- Each shard counts its own topics.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  topics bigint,                       -- The number of active topics.
  ready bigint,                        -- The number of ready tasks.
  delayed bigint,                      -- The number of tasks that wait for their due time.
  leased bigint,                       -- The number of leased tasks.
  dead bigint,                         -- The number of dead letters.
  done bigint,                         -- The number of completed tasks.
  generation bigint,                   -- The generation of the prefix in which the count of completed tasks began.
  lanes bigint,                        -- For "*": the lanes of the active index that were ever used, as a bit set.
  timers_from bigint,                  -- For "*": no checkpoint.timer_at is earlier. Null: the shard never had a timer.
  timers_from_topic text,              -- For "*": no timer at exactly timers_from has an earlier topic. Null: any may have.
  PRIMARY KEY ((prefix), shard)
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- The completion scanner's progress. The owner of each shard walks one slice of the checkpoint table.
CREATE TABLE IF NOT EXISTS ebbmark.scanner (
  part bigint,                         -- Always 0: the table is one partition.
  shard bigint,                        -- The shard, and the number of its slice.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  after_topic text,                    -- The running pass goes on after this topic. Empty: no pass is in this slice.
  started_at bigint,                   -- When the pass began that has visited this slice last, or is visiting it.
  last_started_at bigint,              -- When the last pass began that has finished this slice. Null: none has.
  last_finished_at bigint,             -- When that pass finished this slice.
  repairs text,                        -- The repairs of all passes, as JSON: a count for each kind.
  last_repair_at bigint,               -- The time of the last repair. Null: there was none.
  PRIMARY KEY ((part), shard)
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- The prefix walker's progress. It makes the index entries below a prefix follow the prefix's settings.
CREATE TABLE IF NOT EXISTS ebbmark.prefix_walk (
  slot bigint,                         -- As in the table prefix. The next prefix in that slot reuses the row.
  shard bigint,                        -- The owner of each shard walks its topics.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  revision bigint,                     -- The prefix.revision that the walk applies.
  next_topic text,                     -- The walk goes on at this name. Null: it is finished.
  PRIMARY KEY ((slot), shard)
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- The feeder's place in the active index, for recent selections of topics. A restart goes on from there.
CREATE TABLE IF NOT EXISTS ebbmark.round (
  shard bigint,                        -- Each shard has its own rounds.
  slot bigint,                         -- A hash of the selection gives it a few slots to choose from.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  selection text,                      -- The priorities and the prefix that leases ask for.
  next_topic text,                     -- The round goes on at this name.
  started_at bigint,                   -- When the round began.
  stored_at bigint,                    -- When the row was written. A selection without a free slot replaces the oldest row.
  PRIMARY KEY ((shard), slot)
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- Rates, backlogs and durations for charts. Each span has a ring of rows, and a new step overwrites the oldest.
CREATE TABLE IF NOT EXISTS ebbmark.history (
  span text,                           -- 5m, 1h, 1d or 7d.
  slot bigint,                         -- The position in the ring.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  starts_at bigint,                    -- The start of the step.
  ends_at bigint,                      -- The row covers the time up to here.
  value text,                          -- The events and counts of the busiest topics and prefixes, as JSON.
  PRIMARY KEY ((span), slot)
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- Schedules. Each firing of a schedule enqueues one task.
CREATE TABLE IF NOT EXISTS ebbmark.schedule (
  shard bigint,                        -- Always 0: the table is one partition.
  name text,                           -- The name of the schedule.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  incarnation text,                    -- A ULID that tells the schedule from a deleted one of the same name.
  topic text,                          -- The topic that gets the tasks.
  pattern text,                        -- The cron pattern.
  time_zone text,                      -- The time zone of the pattern.
  priority bigint,                     -- The priority of the tasks. Null: the default.
  ttl_ms bigint,                       -- The time to live of the tasks. Null: the default.
  max_attempts bigint,                 -- The attempts of each task. Null: the default.
  catch_up_ms bigint,                  -- The server skips firings that are overdue by more than this.
  paused bigint,                       -- 1: the schedule does not fire.
  created_at bigint,                   -- When the schedule was created.
  updated_at bigint,                   -- When its definition last changed.
  fired_up_to bigint,                  -- The server has enqueued or skipped all firings up to this time.
  next_at bigint,                      -- The next firing. Null: there is none.
  last_fired_for bigint,               -- The time of the last firing that enqueued a task.
  last_tasks text,                     -- The tasks of the last firings, the oldest first, each as ID or ID=OUTCOME.
  fired bigint,                        -- The number of firings that enqueued a task.
  missed bigint,                       -- The number of skipped firings.
  refusal text,                        -- Why the topic refused the last firing. Null: it did not.
  metadata text,                       -- The metadata of the tasks.
  payload text,                        -- The payload of the tasks.
  PRIMARY KEY ((shard), name)
) WITH comment = 'Leveled compaction: one partition is read as a list. Grace of ten days: a deleted row must not come back. Do not raise it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000
  AND memtable_flush_period_in_ms = 300000;

-- API keys. The table holds only hashes of their secrets.
CREATE TABLE IF NOT EXISTS ebbmark.api_key (
  shard bigint,                        -- Always 0: the table is one partition.
  id text,                             -- The id of the key.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  value text,                          -- The name, hash, roles and prefixes of the key, as JSON.
  PRIMARY KEY ((shard), id)
) WITH comment = 'Leveled compaction: one partition is read as a list. Grace of ten days: a deleted row must not come back. Do not raise it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000;

-- At most one row, written by `ebbmark copy`. While it exists, no server starts on this store.
CREATE TABLE IF NOT EXISTS ebbmark.seal (
  shard bigint,                        -- Always 0: the table is one partition.
  id text,                             -- A ULID for the copy. Its source and its target have the same.
  version bigint,                      -- 1 for a new row. Each change adds 1.
  state text,                          -- source or target while the copy is incomplete. Then moved, in the source.
  peer text,                           -- The other store of the copy.
  started_at bigint,                   -- When the copy began.
  progress text,                       -- In the target: how far the copy has come, as JSON.
  PRIMARY KEY ((shard), id)
) WITH comment = 'Leveled compaction: one partition is read as a list. Grace of ten days: a deleted row must not come back. Do not raise it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 864000;

-- The active index: the logs that have rows. Leases find topics here that are not in memory.
CREATE TABLE IF NOT EXISTS ebbmark.active (
  shard int,                           -- The shard of the topic.
  lane bigint,                         -- See checkpoint.lane.
  topic text,                          -- The topic of the log.
  tier bigint,                         -- The tier of the log.
  listed_at bigint,                    -- When the log entered the lane. -1: it has left, and the row only bounds reads.
  PRIMARY KEY ((shard, lane), topic, tier)
) WITH comment = 'Leveled compaction: partitions are read in ranges. No grace: tombstones go at once. The owner deletes an entry that comes back when it meets it.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 0;

-- The timer index: when the owner must load which topic. The owner reads it forwards, and drops whole partitions
-- behind it.
CREATE TABLE IF NOT EXISTS ebbmark.timer (
  shard int,                           -- The shard of the topic.
  period bigint,                       -- timer_at in whole hours.
  timer_at bigint,                     -- See checkpoint.timer_at. The row stays when that column changes.
  topic text,                          -- The topic to load.
  PRIMARY KEY ((shard, period), timer_at, topic)
) WITH comment = 'Leveled compaction: partitions are read in ranges, and dropped whole. No grace: nobody reads a partition that comes back.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 0;

-- The owner of each shard. A server takes or gives a shard by a conditional update of owner and since.
CREATE TABLE IF NOT EXISTS ebbmark.shard (
  part text,                           -- "all". The one row of the partition "count" has the number of shards in place of a shard.
  shard int,                           -- A hash of a topic's name selects its shard. The row -1 names the last change.
  owner text,                          -- The name of the server.
  since bigint,                        -- When the owner got the shard, in microseconds. Each change raises it.
  changed int,                         -- Only in the row -1: how many shards the last change has set. A reader may see only some at first.
  PRIMARY KEY ((part), shard)
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- The servers that use the keyspace, and how their peers reach them.
CREATE TABLE IF NOT EXISTS ebbmark.server (
  part text,                           -- Always "all": the table is one partition.
  server text,                         -- A random name. A server takes a new one each time it joins.
  address text,                        -- The URL for peers. Null: peers cannot call the server.
  candidate text,                      -- The URL of a server that has failed to join, or has withdrawn. Otherwise null.
  secret text,                         -- Peers send it with each call. Empty: the server has left.
  PRIMARY KEY ((part), server)
) WITH comment = 'Leveled compaction: one partition is read each second. Grace of an hour: a row that comes back has no open journal, and is deleted again.'
  AND compaction = {'class': 'LeveledCompactionStrategy', 'unchecked_tombstone_compaction': 'true'}
  AND gc_grace_seconds = 3600;

-- Values that are fixed when the keyspace is created.
CREATE TABLE IF NOT EXISTS ebbmark.meta (
  name text,                           -- "schema", "shards" or "consistency".
  value text,                          -- The schema version, the number of shards, or the consistency.
  PRIMARY KEY ((name))
) WITH comment = 'Leveled compaction: rows are overwritten and read by key. Grace of ten days: a cleared value must not come back before a repair.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;

-- The conditional update happens here. Each server has a journal: a header and 64 records. A commit is one batch that
-- writes a record, and updates the header IF revision = ? AND open = true. The record holds all changes of the commit,
-- also its claims of tasks. The server copies them to the other tables about a second later.
CREATE TABLE IF NOT EXISTS ebbmark.journal (
  server text,                         -- The name of the server.
  slot int,                            -- -1 is the header. 0 to 63 are records, which the server overwrites in turn.
  revision bigint,                     -- Header: the time of the last commit, in microseconds. Also the heartbeat.
  open boolean,                        -- Header: a failover sets it to false, which fences the server.
  id text,                             -- Record: a random id. It tells whether a write that timed out was applied.
  number bigint,                       -- Record: its sequence number. Header: the oldest record that the tables need.
  bytes int,                           -- Record: the size of the column record. A failover uses it to bound its reads.
  record text,                         -- Record: the changed rows, as JSON.
  PRIMARY KEY ((server), slot)
) WITH comment = 'Leveled compaction: the same 64 rows are overwritten. Grace of ten days: a deleted journal must not come back as an open one.'
  AND compaction = {'class': 'LeveledCompactionStrategy'}
  AND gc_grace_seconds = 864000;
