/**
 * A mutant is a small deliberate bug in the production code, which the simulator or a test must catch. README.md
 * explains how to write one, and how to update one after the code has changed.
 */
import type { Profile } from '../scenario.ts';

/** Replaces one snippet of a source file. */
export interface Edit {
  readonly file: string;
  /** Must occur exactly once in the file. Differences in white space are ignored. */
  readonly find: string;
  readonly replace: string;
}

export interface Mutant {
  readonly name: string;
  /** Describes the bug. */
  readonly note: string;
  /** The simulator must catch the mutant within this many seeds. */
  readonly seeds: number;
  /** Restricts the seeds to one profile, if the bug needs that kind of fault. */
  readonly profile?: Profile;
  /** A test file that must fail instead, if the simulator rarely or never reaches the bug. */
  readonly test?: string;
  readonly edits: readonly Edit[];
}

const ENGINE = 'src/engine/engine.ts';
const STATE = 'src/engine/state/state.ts';
const SCHEDULER = 'src/engine/scheduling/scheduler.ts';
const COMMIT = 'src/engine/group-commit.ts';
const UNDO = 'src/engine/state/undo-log.ts';
const CACHE = 'src/engine/state/row-cache.ts';
const RESIDENTS = 'src/engine/state/residents.ts';
const CHECKPOINTS = 'src/engine/state/checkpoints.ts';
const DERIVED = 'src/engine/derived-state.ts';
const RETRY = 'src/engine/commands/retry.ts';
const TOPICS = 'src/engine/state/topic.ts';
const TASKS = 'src/engine/state/transitions.ts';
const ORDER = 'src/engine/state/ordered-topics.ts';
const TRIMMING = 'src/engine/scheduling/retention.ts';
const WAITERS = 'src/engine/scheduling/lease-waiters.ts';
const PURGE = 'src/engine/commands/purge.ts';
const LEASE = 'src/engine/commands/lease.ts';
const SETTLE = 'src/engine/commands/settle.ts';
const JOURNAL = 'src/storage/sqlite/journal.ts';
const ENQUEUE = 'src/engine/commands/enqueue.ts';
const SCHEDULES = 'src/engine/commands/cron-schedules.ts';

const one = (
  name: string,
  note: string,
  file: string,
  find: string,
  replace: string,
  more: Partial<Mutant> = {},
): Mutant => ({ name, note, seeds: 200, edits: [{ file, find, replace }], ...more });

export const MUTANTS: readonly Mutant[] = [
  // ── answers and commits ───────────────────────────────────────────────────────────────────────────────────────
  one(
    'answer-before-commit',
    'a call is answered before its change is durable',
    ENGINE,
    'if (needsCommit(answer) || !commits.isRemote) await commits.join();',
    'if (needsCommit(answer)) void commits.join();',
  ),
  one(
    'reads-do-not-wait',
    'a read-only call does not wait for the commits that it has seen',
    COMMIT,
    'this.#sent.push(sent);',
    'if (sent.commit.changes.length === 0) durable.resolve(); this.#sent.push(sent);',
    { profile: 'unavailable', seeds: 600 },
  ),
  one('half-a-decision', 'a command that throws is not rolled back', UNDO, 'undoUntil(this.#entries, start);', ''),
  one(
    'refusal-not-undone',
    'a refused commit is not rolled back in the cache',
    COMMIT,
    'this.#state.rollBack(refused.map(({ commit }) => commit));',
    '',
  ),
  one(
    'undone-in-wrong-order',
    'refused commits are rolled back oldest first',
    UNDO,
    '[...refused, this.seal()].reverse()',
    '[...refused, this.seal()]',
  ),
  one(
    'logs-not-restored',
    'a rollback does not restore the counts and times of a log',
    STATE,
    'target.restore(before as never);',
    '',
    { profile: 'unavailable', seeds: 600 },
  ),
  one(
    'next-survives-refusal',
    'a call succeeds although the preceding commit was refused',
    COMMIT,
    'this.#next?.reject(error); this.#next = null;',
    '',
    { profile: 'unavailable', seeds: 600 },
  ),
  // ── the cache ─────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'read-replaces-memory',
    'a row from a slow read overwrites a newer row in the cache',
    CACHE,
    'if (known !== undefined) return known;',
    'if (known !== undefined && known.row === row) return known;',
  ),
  one(
    'dropped-while-read',
    'a settled row is evicted while a read of its older version is in flight',
    CACHE,
    'this.#pins.size === 0 && !this',
    '!this',
  ),
  one(
    'forgotten-while-read',
    'a changed row is evicted while a read of its older version is in flight',
    CACHE,
    'if (!cached.isDirty && cached.sequence >= pinnedFrom) return;',
    '',
  ),
  one(
    'topic-forgotten-early',
    'a topic is evicted while its commits are in flight',
    RESIDENTS,
    'this.cache.commits - commitsInFlight',
    'this.cache.commits + 1',
    { profile: 'unavailable', seeds: 600 },
  ),
  one(
    'topics-never-forgotten',
    'an idle topic is never evicted',
    RESIDENTS,
    'if (topic.isIdle) this.#idle.set(topic, this.cache.commits + 1);',
    '',
  ),
  one(
    'trimmed-topic-stays',
    'a topic is not evicted after its last tasks are deleted',
    STATE,
    'this.#observer.onTopicChanged(topic); this.residents.update(topic);',
    'this.#observer.onTopicChanged(topic); if (decision.rows.length > 0) this.residents.update(topic);',
  ),
  // ── leases ────────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'loaded-tier-first',
    'a lease takes from a lower tier because the highest tier is not cached',
    LEASE,
    'if (retry === undefined || row === undefined) return undefined;',
    'if (retry === undefined || row === undefined) { call.misses.length = 0; return null; }',
  ),
  one(
    'loading-topic-loses-turn',
    'a lease skips a topic that is not cached',
    LEASE,
    'if (misses.length > 0) throw new CacheMiss(misses);',
    '',
  ),
  one(
    'purged-is-leased',
    'a purged task is leased before the purge has cancelled it',
    LEASE,
    'row.era < era ||',
    'row.era < 0 ||',
    { profile: 'unavailable', seeds: 600 },
  ),
  one(
    'allowance-ignored',
    'a lease ignores the limits of its topic',
    LEASE,
    'Math.min(limit, topic.allowance(env).allowed)',
    'Math.min(limit, topic.allowance(env).allowed > 0 ? 1e9 : 0)',
  ),
  one(
    'more-than-asked',
    'a lease takes more tasks from a topic than the worker requested',
    LEASE,
    'Math.min(limit, topic.allowance',
    'Math.min(1e9, topic.allowance',
  ),
  one(
    'leases-not-counted',
    'leases do not count towards the interval and the rate of their topic',
    DERIVED,
    ': afterLease(limits, settings, 1, now)',
    ': limits',
  ),
  one(
    'settlements-not-counted',
    'a settlement does not start the cooldown of its topic',
    DERIVED,
    '? afterSettle(limits, now)',
    '? limits',
  ),
  one(
    'limits-begin-anew',
    'a restart loses the time of the last lease of a topic',
    TOPICS,
    'const lastLeaseAt = last(this.logs.map(({ leasedAt }) => leasedAt));',
    'const lastLeaseAt = last([]);',
    { profile: 'crashes', seeds: 600 },
  ),
  one('nobody-is-woken', 'a new task does not wake a waiting lease call', WAITERS, 'this.#wake(waiter, topic);', '', {
    profile: 'calm',
  }),
  // ── settlements ───────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'any-lease-settles',
    'a worker can settle a task with a stale lease',
    SETTLE,
    'if (row?.leaseId !== leaseId) return lost(state, item, row);',
    'if (row === null) return lost(state, item, row);',
  ),
  one(
    'contradiction-accepted',
    'an ended lease accepts a different settlement',
    SETTLE,
    'return isSame ?',
    'return isSame || !isSame ?',
  ),
  one(
    'released-attempt-counts',
    'a release uses up an attempt',
    RETRY,
    'attempt: row.attempt - 1, history:',
    'attempt: row.attempt, history:',
    { profile: 'calm' },
  ),
  one(
    'one-attempt-more',
    'a task gets one attempt more than maxAttempts',
    RETRY,
    'isDead || row.attempt >= (row',
    'isDead || row.attempt > (row',
  ),
  one('retry-at-once', 'a retry ignores its delay', RETRY, 'waitMs > 0 ? Math.min(', 'waitMs > 1e9 ? Math.min('),
  one(
    'lease-ends-early',
    'a task is leased again before its lease expires',
    'src/engine/state/task-row.ts',
    '(row.leaseUntil ?? 0) + GRACE_MS',
    '(row.leaseUntil ?? 0) - GRACE_MS',
  ),
  // ── message ids and schedules ─────────────────────────────────────────────────────────────────────────────────
  one(
    'id-free-at-once',
    'a message id can be reused before its dedup window has passed',
    ENQUEUE,
    'if (settledAt === null) return true;',
    'if (settledAt === null) return true; if (settledAt > 0) return false;',
  ),
  one(
    'moved-without-a-trace',
    'the message row is not updated when its task moves',
    TASKS,
    "state.put('message', pointer, changed(pointer, { place: placeOf(placed) }));",
    "state.put('message', pointer, changed(pointer, {}));",
  ),
  one('left-and-stayed', 'a moved task also stays live in its old row', TASKS, "status: 'moved',", "status: 'ready',"),
  one(
    'firing-id-forgotten',
    'the message id of a firing expires before its schedule records the firing',
    'src/core/message-keys.ts',
    'dedupWindowMs === null || !(isFiringId(messageId)',
    'dedupWindowMs === null || !(isFiringId(messageId.slice(1))',
    { profile: 'schedules', seeds: 600 },
  ),
  one('firing-without-id', 'a repeated firing creates a second task', SCHEDULES, 'messageId: firingId(row, at),', '', {
    profile: 'schedules',
    seeds: 600,
  }),
  // ── timers ────────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'delayed-too-early',
    'a delayed task is leased before it is due',
    'src/engine/services/delayed-promoter.ts',
    'const due = left.filter(({ dueAt }) => dueAt <= now);',
    'const due = left.filter(({ dueAt }) => dueAt <= now + 300);',
  ),
  one(
    'delayed-asleep',
    'a restart sets no timer for delayed tasks',
    DERIVED,
    '} scheduler.restore(topic);',
    '} scheduler.update(topic);',
  ),
  one(
    'leases-asleep',
    'a restart sets no timer for leases',
    SCHEDULER,
    'this.addDelayed(topic, log.wakeAt); this.update(topic);',
    'this.addDelayed(topic, log.wakeAt); this.offer(topic);',
  ),
  one(
    'retries-lost',
    'a restart loses the tasks that wait for a retry',
    'src/engine/loader.ts',
    'if (!isSettled(row)) open.push',
    "if (row.status === 'leased') open.push",
  ),
  one(
    'purge-given-up',
    'a purge is not resumed after a store error',
    PURGE,
    'catch(() => finishLater([topic]));',
    'catch(() => {});',
    { test: 'test/engine/faults.test.ts' },
  ),
  // ── cursors and trimming ──────────────────────────────────────────────────────────────────────────────────────
  one(
    'completion-passes-leases',
    'the completion cursor passes leased tasks',
    CHECKPOINTS,
    'log.open?.lowestFrom(log.completionCursor) ?? log.scanCursor',
    'log.scanCursor',
  ),
  one(
    'scan-passes-tasks',
    'the scan cursor passes a task that was never leased',
    CHECKPOINTS,
    'row !== undefined && !isUntouched(row)',
    "row !== undefined && (!isUntouched(row) || row.messageId === 'm1')",
  ),
  one(
    'trimmed-too-early',
    'settled tasks are deleted before their retention has passed',
    TRIMMING,
    'at + windowMs(log) + log.topic.settings.retentionMs;',
    'at + windowMs(log);',
  ),
  one(
    'trimmed-with-the-others',
    'a long-running task is deleted with its segment',
    TRIMMING,
    'between.filter((segment) => !occupied.has(segment))',
    'between',
    { profile: 'hours', seeds: 600 },
  ),
  one(
    'trim-given-up',
    'a refused deletion is never retried',
    UNDO,
    'this.record(Reflect.set, target, field, before);',
    "if (field !== 'marks') this.record(Reflect.set, target, field, before);",
    { profile: 'hours', seeds: 1_000 },
  ),
  one(
    'out-of-order',
    'an ordered topic leases a task while the previous task is still leased',
    ORDER,
    "if (live.some(({ leased }) => leased > 0)) return 'worker';",
    '',
  ),
  one(
    'overtaken-retry',
    'an ordered topic continues while a failed task waits for its retry',
    ORDER,
    "if (live.some(({ delayed }) => delayed > 0)) return 'attempt';",
    '',
  ),
  one(
    'later-ones-stay',
    'a failed task of an ordered topic does not recall the later tasks of its lease',
    RETRY,
    'if (ordered) releaseFollowers(engine, topic, row, byWorker, now);',
    '',
    { seeds: 1_000 },
  ),

  one(
    'limits-survive-abort',
    "an aborted decision still counts against the topic's limits",
    UNDO,
    'this.record(Reflect.set, target, field, before);',
    "if (field !== 'limits') this.record(Reflect.set, target, field, before);",
    { test: 'test/engine/rollback.test.ts' },
  ),
  // ── caught by tests ───────────────────────────────────────────────────────────────────────────────────────────
  one(
    'forgotten-once-sent',
    'the cache evicts a row that was committed after a read began',
    CACHE,
    'cached.sequence = this.#writes;',
    '',
    { test: 'test/engine/faults.test.ts' },
  ),
  one(
    'job-runs-twice',
    'a background job starts again for a key whose first run is still loading rows',
    'src/engine/services/keyed-job.ts',
    'if (this.#running.has(key)) this.#running.set(key, true); else',
    '',
    { test: 'test/engine/jobs.test.ts' },
  ),
  one(
    'all-in-one-step',
    'a redrive changes all of its tasks in one step, which blocks leases',
    'src/core/knobs.ts',
    'stepRows: 200,',
    'stepRows: 1e9,',
    { test: 'test/engine/faults.test.ts' },
  ),
  one(
    'few-buckets',
    'the message ids of a topic are spread over too few partitions',
    'src/storage/cassandra/layout.ts',
    'const BUCKETS = 64;',
    'const BUCKETS = 16;',
    { test: 'test/cassandra/layout.test.ts' },
  ),
  one(
    'journal-not-read',
    'an audit or a new owner reads the tables but not the journal',
    'src/storage/cassandra/shard-table.ts',
    'await writer.writeAll(writes);',
    '',
    { test: 'test/slow/cassandra/storage.test.ts' },
  ),
  one(
    'one-partition-stops-all',
    'an unavailable partition blocks the writes to other partitions',
    'src/storage/cassandra/row-buffer.ts',
    'if (!this.#writing.has(partition)) yield',
    'if (this.#writing.size === 0) yield',
    { test: 'test/cassandra/row-buffer.test.ts' },
  ),
  one(
    'woken-and-forgotten',
    'after a refused commit, no new commit serves a worker that was already woken',
    ENGINE,
    'if (this.scheduler.waiters.hasWoken) void this.commits.join();',
    '',
    { test: 'test/engine/faults.test.ts' },
  ),
  one(
    'reported-lease-runs-out',
    'a lease expires while its large result is being written',
    'src/engine/services/lease-reaper.ts',
    "if (row.status === 'leased' && engine.writeAhead.isReported(row)) at = Math.max(at, now + REPORTED_MS);",
    '',
    { test: 'test/engine/task-content.test.ts' },
  ),
  one(
    'small-overtakes-in-log',
    'a small task overtakes a large one of the same log',
    'src/engine/state/content-write-ahead.ts',
    'if (before.length > 0) {',
    'if (before.length < 0) {',
    { test: 'test/storage/sqlite/large.test.ts' },
  ),
  one(
    'record-deleted-early',
    'SQLite deletes a journal record before the tables have its rows',
    JOURNAL,
    'this.#deleteBefore.run(needed ?? this.#next);',
    'this.#deleteBefore.run(this.#next);',
    { test: 'test/storage/sqlite/journal.test.ts' },
  ),
  one(
    'trim-sees-old-reference',
    'a trim deletes the large payload of a task whose move is still in the journal',
    JOURNAL,
    '|| isContentRef(before as string) ',
    '',
    { test: 'test/storage/sqlite/journal.test.ts' },
  ),
  one(
    'written-row-forgotten',
    'the cache evicts a written row that a read in flight may have missed',
    'src/storage/cassandra/row-buffer.ts',
    ' || entry.missedBy >= oldest',
    '',
    { test: 'test/cassandra/row-buffer.test.ts' },
  ),
];
