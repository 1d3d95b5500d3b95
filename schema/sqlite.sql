-- Ebbmark on SQLite: the wide-column layout of cassandra.cql in one file.
--
-- Each primary key begins with the topic, and the rest sorts the topic's rows. A topic is only a key value, so an
-- unused topic costs nothing. The next tasks of a topic are one range read from its scan cursor.
--
-- Three tables are the queue. The others support them.
--   task        the task table: tasks by topic, priority and auto-increment id
--   checkpoint  the checkpoint table: the scan cursor and the completion cursor of each topic and priority
--   message     the full-message table: one row for each message id
--
-- Conditional-update preemption: a worker wins a task only by a conditional update, so no two workers win the same
-- one. Each update has the form UPDATE task SET … WHERE … AND version = ?, and one transaction carries all claims of a
-- commit. A commit that updates many logs goes through the table journal, and its versions are checked when its rows
-- reach their tables. Meanwhile the lock on the file keeps other writers out.
--
-- Times are milliseconds since 1970. Ebbmark creates these tables itself.
-- schema/write.ts generates this file from src/storage/tables.ts.

PRAGMA page_size = 8192;
PRAGMA auto_vacuum = INCREMENTAL;

-- The task table: tasks by topic, priority and auto-increment id. The tasks of one topic and tier form a log. The
-- server deletes ended tasks in ranges.
CREATE TABLE task (
  topic TEXT NOT NULL,                 -- The name of the topic.
  tier INTEGER NOT NULL,               -- The priority level, 0 to 9. Tier 10 holds dead letters.
  id INTEGER NOT NULL,                 -- The auto-increment id: 0, 1, 2, … in each log. See checkpoint.next_id.
  uid TEXT NOT NULL,                   -- A ULID that identifies the task, also after a move.
  due_at INTEGER,                      -- A retry waits until this time. Null: no delay.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  status TEXT NOT NULL,                -- ready, leased, done, expired, cancelled, or moved to another row.
  message_id TEXT,                     -- The producer's id for the task. See the table message.
  priority INTEGER NOT NULL,           -- The priority that the producer gave.
  attempt INTEGER NOT NULL,            -- The number of attempts, including the current one.
  max_attempts INTEGER,                -- Null: the topic's setting applies.
  max_run_ms INTEGER,                  -- The time-out of an attempt. Null: the topic's setting applies.
  era INTEGER NOT NULL,                -- The topic's era at the enqueue. A purge cancels tasks of earlier eras.
  enqueued_at INTEGER NOT NULL,        -- When the producer enqueued the task.
  expires_at INTEGER,                  -- A waiting task expires at this time. Null: never.
  lease_id TEXT,                       -- The last lease. It stays, so a repeated settlement gets the same answer.
  worker TEXT,                         -- The worker of the last lease.
  leased_at INTEGER,                   -- When the last lease began.
  lease_until INTEGER,                 -- When the last lease ends. A task that is still leased then has stalled.
  changed_at INTEGER NOT NULL,         -- When the status last changed.
  keep_until INTEGER,                  -- The server may delete the ended task after this time.
  reason TEXT,                         -- Why the task ended or moved.
  task_id TEXT,                        -- The id that callers knew before the task moved.
  metadata TEXT,                       -- The producer's metadata: a JSON object of strings.
  history TEXT,                        -- Earlier attempts, as JSON.
  progress ANY,                        -- The progress that a worker last saved.
  result ANY,                          -- The result from the worker's ack.
  payload ANY NOT NULL,                -- The producer's data.
  spare BLOB DEFAULT x'0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', -- Reserves room for the lease. The first update clears it.
  PRIMARY KEY (topic, tier, id)
) STRICT;

-- The checkpoint table: one row for each topic and priority, with the scan cursor and the completion cursor. Both only
-- grow, and trimmed ≤ completion_cursor ≤ scan_cursor ≤ next_id. The completion scanner walks the tasks between the
-- two cursors, and re-enqueues stalled ones.
CREATE TABLE checkpoint (
  topic TEXT NOT NULL,                 -- The name of the topic.
  tier INTEGER NOT NULL,               -- As in the table task. Tier 11 counts the topic's delayed tasks.
  scan_cursor INTEGER NOT NULL,        -- Each task below this id was leased or has ended.
  completion_cursor INTEGER NOT NULL,  -- Each task below this id has ended.
  next_id INTEGER NOT NULL,            -- The id that the next task gets.
  trimmed INTEGER NOT NULL,            -- Each row below this id is deleted.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  ready INTEGER NOT NULL,              -- The number of ready tasks.
  delayed INTEGER NOT NULL,            -- The number of tasks that wait for their due time.
  leased INTEGER NOT NULL,             -- The number of leased tasks.
  purged_ready INTEGER NOT NULL,       -- How many of the ready tasks a purge has yet to cancel. Callers do not see them.
  purged_delayed INTEGER NOT NULL,     -- The same for the delayed tasks.
  purged_leased INTEGER NOT NULL,      -- The same for the leased tasks.
  bytes INTEGER NOT NULL,              -- The size of the ready and delayed tasks.
  large_bytes INTEGER NOT NULL,        -- No task row below large_until is larger than this. It bounds the memory of a read.
  large_until INTEGER NOT NULL,        -- Each task row from this id on is at most 4 KiB.
  wake_at INTEGER,                     -- No waiting task falls due or expires before this time. Null: none will.
  ready_since INTEGER,                 -- No ready task has waited since before this time. Null: none is ready.
  leased_at INTEGER,                   -- The time of the last lease, for the topic's limits.
  settled_at INTEGER,                  -- The time of the last settlement, for the topic's limits.
  last_lease_call INTEGER NOT NULL,    -- The number of the topic's last lease call that took a task of this log.
  created_at INTEGER,                  -- When the log got its first task. Null: unknown.
  lane INTEGER,                        -- The lane in the active index: the tier of the waiting tasks, or 12. Null: the log is idle.
  listed_at INTEGER,                   -- When the log entered its lane.
  timer_at INTEGER,                    -- The entry in the timer index: the owner loads the topic at this time. Null: never.
  open_ranges TEXT,                    -- Id ranges that cover all unsettled tasks: [from, to, …, from]. Null: any id.
  trim_marks TEXT,                     -- When the completion cursor passed which id, for retention: [time, span, id, …, time, span]. An id may be [id, first, last, …], with the ranges of segments above it in which tasks were settled in that span.
  PRIMARY KEY (topic, tier)
) STRICT, WITHOUT ROWID;

-- The full-message table: one row for each message id. The row prevents duplicates, and leads to the state of the
-- task. A task that has moved also has a row under its uid.
CREATE TABLE message (
  topic TEXT NOT NULL,                 -- The name of the topic.
  key TEXT NOT NULL,                   -- "m" and the message id, or "u" and the uid.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  uid TEXT NOT NULL,                   -- A ULID that identifies the task, also after a move.
  place TEXT NOT NULL,                 -- Where the task is: "TIER.ID" in the table task, or "dDUE" in the table delayed.
  settled_at INTEGER,                  -- When the task ended. Null: it has not ended.
  keep_until INTEGER,                  -- The end of the dedup window. Then the store may delete the row. Null: never.
  generation INTEGER NOT NULL,         -- The topic's generation at the enqueue. Rows of earlier ones do not count.
  held_by TEXT,                        -- The uid of an earlier task with this message id, which must end first. Null: there is none.
  held_due_at INTEGER,                 -- When the held task is due, if the earlier one has ended by then. Null: at once.
  PRIMARY KEY (topic, key)
) STRICT;

-- The receipt of each producer's last call in a shard. A retry of that call gets the same answer, and stores nothing.
CREATE TABLE producer (
  name TEXT NOT NULL,                  -- The first prefix of the producer's API key, if any, and a hash of the producer's id and of all those prefixes.
  shard INTEGER NOT NULL,              -- The receipt covers the topics of this shard.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  sequence INTEGER NOT NULL,           -- The highest sequence number in the receipt.
  keep_until INTEGER NOT NULL,         -- The store may delete the row after this time.
  value TEXT NOT NULL,                 -- For each task its sequence number, a checksum and its result, as JSON.
  PRIMARY KEY (name, shard)
) STRICT;

-- Delayed tasks, by topic and due time. A task moves to the table task when it falls due or ends.
CREATE TABLE delayed (
  topic TEXT NOT NULL,                 -- The name of the topic.
  due_at INTEGER NOT NULL,             -- When the task becomes ready.
  uid TEXT NOT NULL,                   -- A ULID that identifies the task, also after a move.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  status TEXT NOT NULL,                -- ready, leased, done, expired, cancelled, or moved to another row.
  message_id TEXT,                     -- The producer's id for the task. See the table message.
  priority INTEGER NOT NULL,           -- The priority that the producer gave.
  attempt INTEGER NOT NULL,            -- The number of attempts, including the current one.
  max_attempts INTEGER,                -- Null: the topic's setting applies.
  max_run_ms INTEGER,                  -- The time-out of an attempt. Null: the topic's setting applies.
  era INTEGER NOT NULL,                -- The topic's era at the enqueue. A purge cancels tasks of earlier eras.
  enqueued_at INTEGER NOT NULL,        -- When the producer enqueued the task.
  expires_at INTEGER,                  -- A waiting task expires at this time. Null: never.
  lease_id TEXT,                       -- The last lease. It stays, so a repeated settlement gets the same answer.
  worker TEXT,                         -- The worker of the last lease.
  leased_at INTEGER,                   -- When the last lease began.
  lease_until INTEGER,                 -- When the last lease ends. A task that is still leased then has stalled.
  changed_at INTEGER NOT NULL,         -- When the status last changed.
  keep_until INTEGER,                  -- The server may delete the ended task after this time.
  reason TEXT,                         -- Why the task ended or moved.
  task_id TEXT,                        -- The id that callers knew before the task moved.
  metadata TEXT,                       -- The producer's metadata: a JSON object of strings.
  history TEXT,                        -- Earlier attempts, as JSON.
  progress ANY,                        -- The progress that a worker last saved.
  result ANY,                          -- The result from the worker's ack.
  payload ANY NOT NULL,                -- The producer's data.
  PRIMARY KEY (topic, due_at, uid)
) STRICT;

-- Large payloads and results. The row of the task holds only "#" and the size, so its updates stay small.
CREATE TABLE content (
  topic TEXT NOT NULL,                 -- The name of the topic.
  uid TEXT NOT NULL,                   -- A ULID that identifies the task, also after a move.
  name TEXT NOT NULL,                  -- "payload" or "result".
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  value ANY NOT NULL,                  -- The payload or result.
  PRIMARY KEY (topic, uid, name)
) STRICT;

-- Topics that have settings of their own, or were purged. Other topics need no row.
CREATE TABLE topic (
  topic TEXT NOT NULL,                 -- The name of the topic.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  settings TEXT NOT NULL,              -- The topic's settings as JSON, without defaults.
  era INTEGER NOT NULL,                -- The number of purges of the topic.
  purging INTEGER NOT NULL,            -- 1: the server has not yet cancelled all tasks of earlier eras.
  generation INTEGER NOT NULL,         -- The number of purges that also freed the topic's message ids.
  purge_key TEXT,                      -- The idempotency key of the last purge. A retry of that purge cancels no further tasks.
  PRIMARY KEY (topic)
) STRICT, WITHOUT ROWID;

-- Settings for all topics below a prefix. Each server keeps a copy. Slot 0 counts and lists the changes.
CREATE TABLE prefix (
  slot INTEGER NOT NULL,               -- The number of the row. Rows are reused instead of deleted, so they leave no tombstones.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  prefix TEXT NOT NULL,                -- For example "crawl/*", or "*" for all topics. Empty: the slot is free.
  incarnation INTEGER NOT NULL,        -- The version of slot 0 when the prefix took this slot.
  settings TEXT NOT NULL,              -- The settings, as JSON.
  generation INTEGER NOT NULL,         -- The number of purges that freed the message ids below the prefix.
  purge_key TEXT,                      -- The idempotency key of the last such purge. A retry of that purge changes nothing.
  revision INTEGER NOT NULL,           -- The version of slot 0 at the last change of the settings ordered and retentionMs.
  recent TEXT NOT NULL,                -- Only in slot 0: the latest changes, oldest first, as "slot:version slot:version".
  PRIMARY KEY (slot)
) STRICT, WITHOUT ROWID;

-- The counts of the tasks below a prefix. The row of the prefix "*" also describes the indexes of its shard.
CREATE TABLE prefix_count (
  prefix TEXT NOT NULL,                -- As in the table prefix.
  shard INTEGER NOT NULL,              -- Each shard counts its own topics.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  topics INTEGER NOT NULL,             -- The number of active topics.
  ready INTEGER NOT NULL,              -- The number of ready tasks.
  delayed INTEGER NOT NULL,            -- The number of tasks that wait for their due time.
  leased INTEGER NOT NULL,             -- The number of leased tasks.
  dead INTEGER NOT NULL,               -- The number of dead letters.
  done INTEGER NOT NULL,               -- The number of completed tasks.
  generation INTEGER NOT NULL,         -- The generation of the prefix in which the count of completed tasks began.
  lanes INTEGER NOT NULL,              -- For "*": the lanes of the active index that were ever used, as a bit set.
  timers_from INTEGER,                 -- For "*": no checkpoint.timer_at is earlier. Null: the shard never had a timer.
  timers_from_topic TEXT,              -- For "*": no timer at exactly timers_from has an earlier topic. Null: any may have.
  PRIMARY KEY (prefix, shard)
) STRICT, WITHOUT ROWID;

-- The prefix walker's progress. It makes the index entries below a prefix follow the prefix's settings.
CREATE TABLE prefix_walk (
  slot INTEGER NOT NULL,               -- As in the table prefix. The next prefix in that slot reuses the row.
  shard INTEGER NOT NULL,              -- The owner of each shard walks its topics.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  revision INTEGER NOT NULL,           -- The prefix.revision that the walk applies.
  next_topic TEXT,                     -- The walk goes on at this name. Null: it is finished.
  PRIMARY KEY (slot, shard)
) STRICT, WITHOUT ROWID;

-- The feeder's place in the active index, for recent selections of topics. A restart goes on from there.
CREATE TABLE round (
  shard INTEGER NOT NULL,              -- Each shard has its own rounds.
  slot INTEGER NOT NULL,               -- A hash of the selection gives it a few slots to choose from.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  selection TEXT NOT NULL,             -- The priorities and the prefix that leases ask for.
  next_topic TEXT NOT NULL,            -- The round goes on at this name.
  started_at INTEGER NOT NULL,         -- When the round began.
  stored_at INTEGER NOT NULL,          -- When the row was written. A selection without a free slot replaces the oldest row.
  PRIMARY KEY (shard, slot)
) STRICT, WITHOUT ROWID;

-- The completion scanner's progress. The owner of each shard walks one slice of the checkpoint table.
CREATE TABLE scanner (
  shard INTEGER NOT NULL,              -- The shard, and the number of its slice.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  after_topic TEXT NOT NULL,           -- The running pass goes on after this topic. Empty: no pass is in this slice.
  started_at INTEGER NOT NULL,         -- When the pass began that has visited this slice last, or is visiting it.
  last_started_at INTEGER,             -- When the last pass began that has finished this slice. Null: none has.
  last_finished_at INTEGER,            -- When that pass finished this slice.
  repairs TEXT NOT NULL,               -- The repairs of all passes, as JSON: a count for each kind.
  last_repair_at INTEGER,              -- The time of the last repair. Null: there was none.
  PRIMARY KEY (shard)
) STRICT, WITHOUT ROWID;

-- Rates, backlogs and durations for charts. Each span has a ring of rows, and a new step overwrites the oldest.
CREATE TABLE history (
  span TEXT NOT NULL,                  -- 5m, 1h, 1d or 7d.
  slot INTEGER NOT NULL,               -- The position in the ring.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  starts_at INTEGER NOT NULL,          -- The start of the step.
  ends_at INTEGER NOT NULL,            -- The row covers the time up to here.
  value TEXT NOT NULL,                 -- The events and counts of the busiest topics and prefixes, as JSON.
  PRIMARY KEY (span, slot)
) STRICT, WITHOUT ROWID;

-- Schedules. Each firing of a schedule enqueues one task.
CREATE TABLE schedule (
  name TEXT NOT NULL,                  -- The name of the schedule.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  incarnation TEXT NOT NULL,           -- A ULID that tells the schedule from a deleted one of the same name.
  topic TEXT NOT NULL,                 -- The topic that gets the tasks.
  pattern TEXT NOT NULL,               -- The cron pattern.
  time_zone TEXT NOT NULL,             -- The time zone of the pattern.
  priority INTEGER,                    -- The priority of the tasks. Null: the default.
  ttl_ms INTEGER,                      -- The time to live of the tasks. Null: the default.
  max_attempts INTEGER,                -- The attempts of each task. Null: the default.
  catch_up_ms INTEGER NOT NULL,        -- The server skips firings that are overdue by more than this.
  paused INTEGER NOT NULL,             -- 1: the schedule does not fire.
  created_at INTEGER NOT NULL,         -- When the schedule was created.
  updated_at INTEGER NOT NULL,         -- When its definition last changed.
  fired_up_to INTEGER NOT NULL,        -- The server has enqueued or skipped all firings up to this time.
  next_at INTEGER,                     -- The next firing. Null: there is none.
  last_fired_for INTEGER,              -- The time of the last firing that enqueued a task.
  last_tasks TEXT NOT NULL,            -- The tasks of the last firings, the oldest first, each as ID or ID=OUTCOME.
  fired INTEGER NOT NULL,              -- The number of firings that enqueued a task.
  missed INTEGER NOT NULL,             -- The number of skipped firings.
  refusal TEXT,                        -- Why the topic refused the last firing. Null: it did not.
  metadata TEXT,                       -- The metadata of the tasks.
  payload ANY NOT NULL,                -- The payload of the tasks.
  PRIMARY KEY (name)
) STRICT, WITHOUT ROWID;

-- API keys. The table holds only hashes of their secrets.
CREATE TABLE api_key (
  id TEXT NOT NULL,                    -- The id of the key.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  value TEXT NOT NULL,                 -- The name, hash, roles and prefixes of the key, as JSON.
  PRIMARY KEY (id)
) STRICT, WITHOUT ROWID;

-- At most one row, written by `ebbmark copy`. While it exists, no server starts on this store.
CREATE TABLE seal (
  id TEXT NOT NULL,                    -- A ULID for the copy. Its source and its target have the same.
  version INTEGER NOT NULL,            -- 1 for a new row. Each change adds 1.
  state TEXT NOT NULL,                 -- source or target while the copy is incomplete. Then moved, in the source.
  peer TEXT NOT NULL,                  -- The other store of the copy.
  started_at INTEGER NOT NULL,         -- When the copy began.
  progress TEXT,                       -- In the target: how far the copy has come, as JSON.
  PRIMARY KEY (id)
) STRICT, WITHOUT ROWID;

-- Updates of tasks and checkpoints that are durable, but not yet in their tables. A start replays them.
CREATE TABLE journal (
  number INTEGER,                      -- The sequence number of the commit.
  record TEXT NOT NULL,                -- The updates, as JSON.
  PRIMARY KEY (number)
) STRICT;

-- Chunks of very large values. The server writes them one by one, before the commit that refers to them.
CREATE TABLE chunk (
  name TEXT NOT NULL,                  -- "@" and a random id. content.value holds this name instead of the value.
  number INTEGER NOT NULL,             -- The position of the chunk in the value.
  value ANY NOT NULL,                  -- The text or bytes of the chunk.
  PRIMARY KEY (name, number)
) STRICT;

-- Values in the table chunk that no commit refers to yet. The server deletes them if none follows.
CREATE TABLE loose (
  name TEXT,                           -- As in the table chunk.
  PRIMARY KEY (name)
) STRICT, WITHOUT ROWID;

-- The active index: the logs that have rows. Leases find topics here that are not in memory.
CREATE INDEX checkpoint_active ON checkpoint (lane, topic, listed_at) WHERE lane IS NOT NULL;

-- The timer index: when the server must load which topic.
CREATE INDEX checkpoint_timer ON checkpoint (timer_at, topic) WHERE timer_at IS NOT NULL;

-- Message ids by the end of their dedup window, for their deletion.
CREATE INDEX message_end ON message (keep_until) WHERE keep_until IS NOT NULL;

-- Receipts of producers by their end, for their deletion.
CREATE INDEX producer_end ON producer (keep_until);

-- Deletes the chunks of a deleted value.
CREATE TRIGGER content_deleted AFTER DELETE ON content BEGIN DELETE FROM chunk WHERE name = old.value; END;

-- Deletes the chunks of a replaced value.
CREATE TRIGGER content_replaced AFTER UPDATE OF value ON content BEGIN DELETE FROM chunk WHERE name = old.value; END;

-- Marks the file as an Ebbmark store.
PRAGMA application_id = 1164075627;
PRAGMA user_version = 1;
