/**
 * Small wrong changes to production code, each of which the simulator or a test has to catch. README.md, in this folder, says how
 * to write one, and what to do where the code they name has changed.
 */
import type { Profile } from '../scenario.ts';

/** A change of one place. */
export interface Edit {
  readonly file: string;
  /** Stands exactly once in the file, however it is broken into lines. */
  readonly find: string;
  readonly replace: string;
}

export interface Mutant {
  readonly name: string;
  /** What is wrong with it. */
  readonly note: string;
  /** It is caught by one of the seeds 1 to this. */
  readonly seeds: number;
  /** Only in simulations of this kind, where it takes that trouble to be caught. */
  readonly profile?: Profile;
  /** A test file that has to fail instead, if simulations never or seldom get to the mistake. */
  readonly test?: string;
  readonly edits: readonly Edit[];
}

const ENGINE = 'src/engine/engine.ts';
const STATE = 'src/engine/state/state.ts';
const FOLLOW = 'src/engine/scheduling/scheduler.ts';
const TOPICS = 'src/engine/state/topic.ts';
const TASKS = 'src/engine/state/transitions.ts';
const ORDER = 'src/engine/state/ordered-topics.ts';
const TRIMMING = 'src/engine/scheduling/retention.ts';
const WAITERS = 'src/engine/scheduling/lease-waiters.ts';
const QUEUE = 'src/engine/queue.ts';
const LEASE = 'src/engine/commands/lease.ts';
const SETTLE = 'src/engine/commands/settle.ts';
const JOURNAL = 'src/storage/sqlite/journal.ts';
const ENQUEUE = 'src/engine/commands/enqueue.ts';
const SCHEDULES = 'src/engine/commands/schedules.ts';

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
    'if (isAnswer(answer) || !this.#isRemote) await this.#joinCommit();',
    'if (isAnswer(answer)) this.#joinCommit().catch(() => {});',
  ),
  one(
    'reads-do-not-wait',
    'an answer that changes nothing does not wait for the commits that it rests on',
    ENGINE,
    'batch.changes = this.state.take();',
    'batch.changes = this.state.take(); if (batch.changes.length === 0 && this.#trimmed.length === 0) return batch.durable.resolve();',
    { profile: 'unavailable', seeds: 600 },
  ),
  one(
    'half-a-decision',
    'a decision that throws leaves what it has changed so far',
    STATE,
    'for (const { held, before } of this.#steps.reverse()) this.#set(held, before, true);',
    '',
  ),
  one(
    'refusal-not-undone',
    'memory keeps what the store has refused',
    ENGINE,
    'this.state.rollBack(refused.map(({ changes }) => changes).reverse(), this.owns);',
    '',
  ),
  one(
    'undone-in-wrong-order',
    'commits that were refused are taken back first one first',
    ENGINE,
    'this.state.rollBack(refused.map(({ changes }) => changes).reverse(), this.owns);',
    'this.state.rollBack(refused.map(({ changes }) => changes), this.owns);',
  ),
  one(
    'logs-not-restored',
    'counts and times of a log stay as they were with the refused commits',
    STATE,
    'counts.restore();',
    '',
    { profile: 'unavailable', seeds: 600 },
  ),
  one(
    'next-survives-refusal',
    'a call is answered though it rests on a commit that was refused while the next one was put together',
    ENGINE,
    'if (this.#next !== null) refused.push(this.#next); this.#next = null;',
    '',
    { profile: 'unavailable', seeds: 600 },
  ),
  // ── what memory holds ─────────────────────────────────────────────────────────────────────────────────────────
  one(
    'read-replaces-memory',
    'a row that was read takes the place of a newer one in memory',
    STATE,
    'if (this.#find(table, key) === undefined) this.#hold(table, key, row);',
    'this.#hold(table, key, row);',
  ),
  one(
    'dropped-while-read',
    'a settled row is forgotten while an older one is being read',
    STATE,
    'if (this.#reads.size === 0 && (isOver',
    'if ((isOver',
  ),
  one(
    'forgotten-while-read',
    'a row that has changed is forgotten while an older one is being read',
    STATE,
    '!held.isChanged && held.changedNth < since',
    '!held.isChanged',
  ),
  one(
    'topic-forgotten-early',
    'a topic is forgotten while commits of it are on their way',
    STATE,
    'this.#resting.size <= mostResting || restingNth > this.#taken - underWay',
    'this.#resting.size <= mostResting',
    { profile: 'unavailable', seeds: 600 },
  ),
  one(
    'topics-never-forgotten',
    'a topic in which there is nothing to do stays in memory',
    STATE,
    'if (topic.isIdle) this.#resting.set(topic, this.#taken + 1);',
    '',
  ),
  one(
    'trimmed-topic-stays',
    'a topic whose last tasks were deleted stays in memory',
    'src/engine/services/log-trimmer.ts',
    'state.updateTopicSize(topic);',
    '',
  ),
  // ── leases ────────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'loaded-tier-first',
    'a lease takes from a lower tier while the front of the highest one is not in memory',
    LEASE,
    'if (retry === undefined || row === undefined) return undefined;',
    'if (retry === undefined || row === undefined) { call.requests.length = 0; return null; }',
  ),
  one(
    'loading-topic-loses-turn',
    'a topic that would have to be loaded is passed by',
    LEASE,
    'if (requests.length > 0) throw new CacheMiss(requests);',
    '',
  ),
  one(
    'purged-is-leased',
    'a task that was purged, and not cancelled yet, is handed out',
    LEASE,
    'row.era < era ||',
    'row.era < 0 ||',
    { profile: 'unavailable', seeds: 600 },
  ),
  one(
    'gate-ignored',
    'a lease does not ask whether the limits of a topic allow it',
    LEASE,
    'Math.min(most, topic.allowance(env).allowed)',
    'Math.min(most, topic.allowance(env).allowed > 0 ? 1e9 : 0)',
  ),
  one(
    'more-than-asked',
    'a lease takes more of a topic than it was asked for',
    LEASE,
    'Math.min(most, topic.allowance',
    'Math.min(1e9, topic.allowance',
  ),
  one(
    'leases-not-counted',
    'the interval and the rate of a topic do not know of leases',
    LEASE,
    'topic.countLeases(count, env);',
    '',
  ),
  one(
    'settlements-not-counted',
    'the cooldown of a topic does not know of settlements',
    SETTLE,
    'topic.countSettlement(env);',
    '',
  ),
  one(
    'limits-begin-anew',
    'after a start nobody knows when a topic was last served',
    TOPICS,
    'const lastLeaseAt = last(this.logs.map(({ leasedAt }) => leasedAt));',
    'const lastLeaseAt = last([]);',
    { profile: 'crashes', seeds: 600 },
  ),
  one(
    'nobody-is-woken',
    'a lease call that waits is not told of new tasks',
    WAITERS,
    'left -= Math.min(waiter.request.max, waiter.request.maxPerTopic); this.wake(waiter, topic);',
    'left -= Math.min(waiter.request.max, waiter.request.maxPerTopic);',
    { profile: 'calm' },
  ),
  // ── settlements ───────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'any-lease-settles',
    'who has lost a lease can settle the task',
    SETTLE,
    "if (row?.leaseId !== leaseId) return refused(input.leaseId, 'lease-lost');",
    "if (row === null) return refused(input.leaseId, 'lease-lost');",
  ),
  one(
    'contradiction-accepted',
    'a lease that ended in one way can be ended in another',
    SETTLE,
    'return isSame ?',
    'return isSame || !isSame ?',
  ),
  one(
    'released-attempt-counts',
    'a task that was given back unworked has lost an attempt',
    SETTLE,
    '{ attempt: row.attempt - 1, ...ended',
    '{ attempt: row.attempt, ...ended',
    { profile: 'calm' },
  ),
  one(
    'one-attempt-more',
    'a task is tried once more than it may be',
    SETTLE,
    'isDead || row.attempt >= (row',
    'isDead || row.attempt > (row',
  ),
  one(
    'retry-at-once',
    'a task that was to wait for its next attempt is handed out at once',
    SETTLE,
    'const dueAt = waitMs > 0 ?',
    'const dueAt = waitMs > 1e9 ?',
  ),
  one(
    'lease-ends-early',
    'a task is handed out again before its lease is over',
    FOLLOW,
    'return row.leaseUntil! + GRACE_MS;',
    'return row.leaseUntil! - GRACE_MS;',
  ),
  // ── message ids and schedules ─────────────────────────────────────────────────────────────────────────────────
  one(
    'id-free-at-once',
    'a message id is given away as soon as its task is settled',
    ENQUEUE,
    'if (settledAt === null) return true;',
    'if (settledAt === null) return true; if (settledAt > 0) return false;',
  ),
  one(
    'moved-without-a-trace',
    'the row of a message id does not follow its task',
    TASKS,
    "state.put('message', pointer, changed(pointer, { place: placeOf(placed) }));",
    "state.put('message', pointer, changed(pointer, {}));",
  ),
  one('left-and-stayed', 'a task that moves stays where it was as well', TASKS, "status: 'moved',", "status: 'ready',"),
  one(
    'firing-id-forgotten',
    'the id of a firing can be given away before its schedule has gone on',
    'src/core/message.ts',
    'dedupWindowMs === null || !(isFiringId(messageId)',
    'dedupWindowMs === null || !(isFiringId(messageId.slice(1))',
    { profile: 'schedules', seeds: 600 },
  ),
  one(
    'firing-without-id',
    'a firing that is enqueued again is another task',
    SCHEDULES,
    'messageId: firingId(row, at),',
    '',
    { profile: 'schedules', seeds: 600 },
  ),
  // ── what falls due ────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'delayed-too-early',
    'a delayed task is handed out before its time',
    'src/engine/services/delayed-promoter.ts',
    'const due = left.filter(({ dueAt }) => dueAt <= now);',
    'const due = left.filter(({ dueAt }) => dueAt <= now + 300);',
  ),
  one(
    'delayed-asleep',
    'after a start nobody wakes for delayed tasks',
    FOLLOW,
    'if (log.tier === DELAYED_TIER) this.#armDelayed(log); } this.setTimers(topic);',
    '} this.setTimers(topic);',
  ),
  one(
    'leases-asleep',
    'after a start nobody sees that a lease runs out',
    FOLLOW,
    '} this.setTimers(topic); this.offer(topic); }',
    '} this.offer(topic); }',
  ),
  one(
    'retries-lost',
    'after a start nobody knows of tasks that came back before',
    ENGINE,
    "(row.status === 'leased' || row.status === 'ready')",
    "row.status === 'leased'",
  ),
  one(
    'purge-given-up',
    'a purge during which the store fails is never finished',
    QUEUE,
    'catch(() => this.#services.purgeFinisher.add([name]));',
    'catch(() => {});',
    { test: 'test/engine/faults.test.ts' },
  ),
  // ── cursors and trimming ──────────────────────────────────────────────────────────────────────────────────────
  one(
    'completion-passes-leases',
    'the completion cursor passes tasks that workers have',
    FOLLOW,
    'while (log.completionCursor < log.scanCursor && !log.open?.has(log.completionCursor)) log.completionCursor++;',
    'log.completionCursor = log.scanCursor;',
  ),
  one(
    'scan-passes-tasks',
    'the scan cursor passes a task that was never handed out',
    FOLLOW,
    'if (row === undefined || (row !== null && isUntouched(row))) break;',
    "if (row === undefined || (row !== null && isUntouched(row) && row.messageId !== 'm1')) break;",
  ),
  one(
    'trimmed-too-early',
    'settled tasks are deleted before their retention is over',
    TRIMMING,
    'log.marks[0]!.at + windowOf(log) + log.topic.settings.retentionMs <= now;',
    'log.marks[0]!.at + windowOf(log) <= now;',
  ),
  one(
    'trimmed-with-the-others',
    'a task that takes long is deleted with the segment that it stands in',
    TRIMMING,
    'closableSegments(log.completionCursor, log.scanCursor, log.open ?? [], size)',
    'closableSegments(log.completionCursor, log.scanCursor, [], size)',
    { profile: 'hours', seeds: 600 },
  ),
  one(
    'trim-given-up',
    'tasks whose deletion was refused are never deleted',
    FOLLOW,
    'this.#moved = []; this.retention.restore(log, this.#env.now());',
    'this.#moved = [];',
    { profile: 'hours', seeds: 1_000 },
  ),
  one(
    'out-of-order',
    'an ordered topic gives its next task while a worker has the one before',
    ORDER,
    "if (places.some(({ leased }) => leased > 0)) return 'worker';",
    '',
  ),
  one(
    'overtaken-retry',
    'an ordered topic goes on while a failed task waits for its next attempt',
    ORDER,
    "if (places.some(({ delayed }) => delayed > 0)) return 'attempt';",
    '',
  ),
  one(
    'later-ones-stay',
    'a task of an ordered topic comes back, and the worker keeps the later ones of its lease',
    SETTLE,
    'if (ordered) giveBackLater(state, topic, row, patch.leaseId !== null, now);',
    '',
    { seeds: 1_000 },
  ),

  // ── caught by tests ───────────────────────────────────────────────────────────────────────────────────────────
  one(
    'forgotten-once-sent',
    'memory forgets a row that was sent to the store after a read began',
    STATE,
    'held.changedNth = this.#changes;',
    '',
    { test: 'test/engine/faults.test.ts' },
  ),
  one(
    'job-runs-twice',
    'a background job starts again for a key that still waits for rows',
    'src/engine/services/background-job.ts',
    'if (this.#running.has(key)) this.#running.set(key, true); else',
    '',
    { test: 'test/engine/background-job.test.ts' },
  ),
  one(
    'all-in-one-step',
    'a redrive changes all its tasks in one decision, and leases wait',
    TASKS,
    'const STEP = 200;',
    'const STEP = 1e9;',
    { test: 'test/engine/faults.test.ts' },
  ),
  one(
    'few-buckets',
    'the message ids of a topic lie in too few partitions',
    'src/storage/cassandra/layout.ts',
    'const BUCKETS = 64;',
    'const BUCKETS = 16;',
    { test: 'test/cassandra/layout.test.ts' },
  ),
  one(
    'journal-not-read',
    'an audit or a new holder reads the tables without the rows of the journal',
    'src/storage/cassandra/shard-table.ts',
    'await tables.writeAll(writes);',
    '',
    { test: 'test/slow/cassandra/storage.test.ts' },
  ),
  one(
    'one-partition-stops-all',
    'a partition that cannot be written holds up the others',
    'src/storage/cassandra/row-buffer.ts',
    'if (!this.#writing.has(partition)) yield',
    'if (this.#writing.size === 0) yield',
    { test: 'test/cassandra/row-buffer.test.ts' },
  ),
  one(
    'woken-and-forgotten',
    'a refused commit leaves a woken worker without a commit',
    ENGINE,
    'if (this.scheduler.waiters.hasWoken) void this.#joinCommit();',
    '',
    { test: 'test/engine/faults.test.ts' },
  ),
  one(
    'limits-set-back',
    'a change that is taken back makes the last lease look older',
    FOLLOW,
    '!isRollback && before?.status !== after?.status',
    'before?.status !== after?.status',
    { test: 'test/engine/faults.test.ts' },
  ),
  one(
    'reported-lease-runs-out',
    'a lease runs out while its large result is being written',
    'src/engine/services/lease-reaper.ts',
    "if (row.status === 'leased' && engine.writeAhead.isReported(row)) at = Math.max(at, now + REPORTED_MS);",
    '',
    { test: 'test/engine/large.test.ts' },
  ),
  one(
    'small-overtakes-in-log',
    'a small task overtakes a large one of the same log',
    'src/engine/state/write-ahead.ts',
    'if (before.length > 0) {',
    'if (before.length < 0) {',
    { test: 'test/storage/sqlite/large.test.ts' },
  ),
  one(
    'record-deleted-early',
    'SQLite deletes a record of the journal before the tables have its rows',
    JOURNAL,
    'this.#deleteBefore.run(needed ?? this.#nth);',
    'this.#deleteBefore.run(this.#nth);',
    { test: 'test/storage/sqlite/journal.test.ts' },
  ),
  one(
    'trim-sees-old-reference',
    'a trim deletes the large payload of a task whose move waits in the journal',
    JOURNAL,
    '|| isApart(before as string) ',
    '',
    { test: 'test/storage/sqlite/journal.test.ts' },
  ),
  one(
    'written-row-forgotten',
    'memory forgets a written row that a running read may have missed',
    'src/storage/cassandra/row-buffer.ts',
    ' || entry.missedBy >= oldest',
    '',
    { test: 'test/cassandra/row-buffer.test.ts' },
  ),
  one(
    'undone-topic-forgotten',
    'memory forgets a topic at rest while an undone decision has left its logs to write',
    STATE,
    'if (counts instanceof Log && !this.isActive(counts.topic)) this.updateTopicSize(counts.topic);',
    '',
    { seeds: 600 },
  ),
];
