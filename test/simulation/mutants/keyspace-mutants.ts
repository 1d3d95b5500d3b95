/** The mutants of `cluster/` and the Cassandra store. Most of them were real defects once. */
import { type Mutant, one } from './define.ts';

const onKeyspace: typeof one = (name, note, find, replace, more) =>
  one(name, note, find, replace, { store: 'cassandra', seeds: 1_000, ...more });

const BY_CONTAINMENT = { test: 'test/simulation/containment.test.ts' };
const BY_ACROSS_OWNERS = { test: 'test/simulation/across-owners.test.ts' };
const BY_PREFIX_SETTINGS = { test: 'test/cluster/prefix-settings.test.ts' };
const BY_TABLE_FLOOR = { test: 'test/simulation/table-floor.test.ts' };
const BY_SHORT_LIVES = { test: 'test/simulation/short-lives.test.ts' };
const BY_GRACEFUL_STOP = { test: 'test/simulation/graceful-stop.test.ts' };
const BY_SCHEDULES = { test: 'test/simulation/changing-schedule.test.ts' };
const MEMORY_FLOOR = 'test/simulation/memory-floor.test.ts';
/** A line in a periodic job, after which a mutant can insert code of its own. */
const CLEAN_UP = 'const owners = new Set(shards.map(({ owner }) => owner));';

export const KEYSPACE_MUTANTS: readonly Mutant[] = [
  // ── the journal and the fence ─────────────────────────────────────────────────────────────────────────────────
  onKeyspace(
    'journal-not-read',
    'a new owner reads the tables but not the journal',
    'this.#writer.writeAll(writes)',
    'this.#writer.writeAll([])',
  ),
  onKeyspace(
    'owner-not-fenced',
    "a new owner does not close the former owner's journal",
    'await closeJournal(this.#keyspace, owner);',
    '',
  ),
  onKeyspace(
    'fence-unnoticed',
    'a fenced server notices it only if the commit of a heartbeat fails',
    'if (this.#fenced !== null) throw this.#fenced;',
    '',
  ),
  onKeyspace(
    'given-unwritten',
    'a server gives a shard away before the tables have its rows',
    'await this.#writeBehind.flush(() => !this.#buffer.has(isGiven));',
    '',
  ),
  onKeyspace(
    'time-out-is-refusal',
    'a conditional write that timed out counts as not applied',
    'isUnknown = true;',
    'if (attempt === 1) { attempt = 0; break; }',
    {
      edits: [
        {
          find: "'failed to send a conditional write; will retry'); } }",
          replace: "''); } } throw new StoreUnavailableError('timed out');",
        },
      ],
    },
  ),
  onKeyspace(
    'journals-kept',
    'the journals of former servers are never deleted',
    'if (!hasLeft && clock.now() - last < keepMs) continue;',
    'continue;',
    { seeds: 100 },
  ),
  onKeyspace(
    'unused-journal-kept',
    'a server that dies right after opening its journal leaves it behind for ever',
    '...header, ttlS: UNUSED_TTL_S',
    '...header, ttlS: 0',
    { test: 'test/cassandra/journal.test.ts' },
  ),
  onKeyspace(
    'journal-expires',
    'the journal of a running server expires after a day',
    '{ revision: time, open: true,',
    '{ revision: time,',
    { test: 'test/cassandra/journal.test.ts' },
  ),
  onKeyspace(
    'suspension-unnoticed',
    'after its machine was suspended, a server stamps tasks with a time that is behind',
    "if (leadMs > this.#wallLeadMs + JUMP_MS) this.#recovery = 'needed';",
    '',
    { profile: 'hours', seeds: 40 },
  ),
  onKeyspace(
    'old-time-after-load',
    'a call that loads rows while the clock catches up commits the time from before',
    'checkClock?.();',
    '',
    { test: 'test/simulation/suspension.test.ts' },
  ),
  onKeyspace(
    'timers-kept',
    'old partitions of the timer index are never deleted',
    'length: periodOf(after.timersFrom) - first',
    'length: 0',
    { seeds: 40 },
  ),
  onKeyspace(
    'schedule-expires',
    'a schedule vanishes if it has not fired for a day',
    "if (!expires(write.table)) return [{ kind: 'put', table, cells, time }];",
    `if (!expires(write.table))
      return [{ kind: 'put', table, cells, time, ...(write.table === 'schedule' && { ttlS: 86_400 }) }];`,
    { seeds: 100 },
  ),
  onKeyspace(
    'record-overwritten',
    'the journal overwrites a record whose rows the tables lack',
    'if (first <= overwritten) moved.add(partition);',
    ';',
  ),
  onKeyspace(
    'record-never-waits',
    'a commit fails at once if failed writes to the tables make its record too large',
    'if (writes.length + draft.moved.size === 0)',
    'if (true)',
    { test: 'test/cassandra/record-batcher.test.ts' },
  ),
  onKeyspace(
    'old-journal',
    'a failover replays records that are older than the tombstones of their rows',
    'slot !== HEADER && Number(number) >= needed',
    'slot !== HEADER',
    { edits: [{ find: 'byShard.get(shard) ?? []', replace: 'all' }] },
  ),
  onKeyspace(
    'fenced-server-writes',
    'a fenced server that returns after weeks writes its old rows to the tables',
    'journal.whileOpen(() => database.write(mutations))',
    'database.write(mutations)',
  ),
  onKeyspace(
    'wrong-node-followed',
    "servers follow the clock that is furthest ahead, instead of the nodes' median",
    'offsets[Math.floor((offsets.length - 1) / 2)]!',
    'offsets.at(-1)!',
  ),
  // ── reads and tables ──────────────────────────────────────────────────────────────────────────────────────────
  onKeyspace(
    'row-read-as-missing',
    'a read returns null for a row that leaves the row buffer during the read',
    'const row = stored.get(fullName(table, key));',
    'const row = stored.get(fullName(table, key)) ?? (stored.size > 0 ? null : undefined);',
  ),
  onKeyspace(
    'delayed-tombstones',
    'a deleted row leaves no placeholder, so a read passes any number of tombstones',
    ', placeholder(write.table, key, time + 1)]',
    ']',
  ),
  onKeyspace(
    'live-row-skipped',
    'a read that skips placeholders also skips the first row after them',
    '(firstLive < 0 ? keys.length : firstLive) - 1',
    'firstLive < 0 ? keys.length - 1 : firstLive',
  ),
  onKeyspace(
    'replaced-content-stays',
    'the chunks of replaced content are never deleted',
    'partition.deletions.set(deletionName(write.cells), write);',
    ';',
  ),
  onKeyspace(
    'tasks-expire',
    'Cassandra deletes a waiting task after a day',
    "if (!expires(write.table)) return [{ kind: 'put', table, cells, time }];",
    "if (!expires(write.table)) return [{ kind: 'put', table, cells, time, ttlS: write.table === 'task' ? 86_400 : undefined }];",
    { seeds: 100 },
  ),
  onKeyspace(
    'split-emoji',
    'a chunk of a large payload ends inside a surrogate pair',
    'if (isLowSurrogate(content.charCodeAt(to))) to--;',
    '',
    { seeds: 100 },
  ),
  onKeyspace(
    'markers-stay',
    'an entry of the active index outlives the marker that has replaced it',
    'table: ACTIVE, cells, time, ttlS: 0 }',
    'table: ACTIVE, cells, time }',
    { seeds: 100 },
  ),
  onKeyspace(
    'partitions-kept',
    'the row buffer keeps the partitions whose rows are all written',
    'this.#partitions.delete(partition.name);',
    ';',
    { test: MEMORY_FLOOR },
  ),
  onKeyspace(
    'prefix-not-broadcast',
    'a pause of a prefix returns before the other owners know of it',
    "await written.finally(() => rows[0] && router.each('applyPrefix', [rows[0]]));",
    'await written;',
  ),
  onKeyspace(
    'prefixes-not-read',
    'a server takes a shard without reading the settings of prefixes',
    'prepare: () => queue.prepareForShards(this.#log),',
    'prepare: async () => {},',
    { test: 'test/cluster/prefix-settings.test.ts' },
  ),
  onKeyspace(
    'index-erased-while-loading',
    'a periodic job deletes the index entries of topics that are not in memory, also during a load',
    'run(() => refreshPrefixes(engine, log))',
    `run(async () => {
      await refreshPrefixes(engine, log);
      for (let shard = 0; shard < store.shards; shard++) {
        if (store.owns(shard)) await store.checkpoints.tidy(shard, (topic) => engine.state.topics.has(topic));
      }
    })`,
    {
      edits: [
        {
          find: 'unindexed(logs: readonly Key[]): Promise<readonly CheckpointRow[]> {',
          replace: `async tidy(shard, isResident) {
            const { indexes, clock } = this.#keyspace;
            for (const { topic } of (await indexes.active(shard, 5, '', 100)).entries) {
              if (!isResident(topic)) await indexes.write({ kind: 'unlisted', cells: { topic, tier: 5, lane: 5 }, time: clock.now() * 1000 });
            }
          }
          unindexed(logs: readonly Key[]): Promise<readonly CheckpointRow[]> {`,
        },
      ],
    },
  ),
  onKeyspace(
    'index-stamped-by-clock',
    'a periodic job deletes and rewrites the index, with timestamps from a clock that can stand still',
    CLEAN_UP,
    `${CLEAN_UP}
    for (const shard of [...this.#owned.keys()]) {
      const { indexes } = this.#keyspace;
      const deletedAt = clock.now() * 1000;
      const { entries } = await indexes.active(shard, 5, '', 100);
      const write = (kind, time) => Promise.all(entries.map(({ topic }) => indexes.write({ kind, cells: { topic, tier: 5, lane: 5 }, time })));
      await write('listed', clock.now() * 1000);
      await write('unlisted', deletedAt);
    }`,
  ),
  // ── several servers ───────────────────────────────────────────────────────────────────────────────────────────
  onKeyspace(
    'schedule-dies',
    'a schedule stops for good if its topic has no owner at a firing',
    'const answers = await enqueuing.catch(',
    `if (await enqueuing.then(() => false, (error) => (error.cause ?? error).code === 'not-owner')) return;
    const answers = await enqueuing.catch(`,
  ),
  onKeyspace(
    'late-write-applied',
    'an owner applies a forwarded write that arrives after its retry',
    'return epoch >= Math.max(this.#floorOf(caller, key), this.#floorOf(caller, ALL_KEYS));',
    'return true;',
    { test: 'test/cluster/forwarding.test.ts' },
  ),
  onKeyspace(
    'replacement-hangs',
    'a new server greets a silent peer without a time-out, in the loop that would presume the peer dead',
    'if (!this.#isAnnounced) this.#jobs.join.trigger();',
    'if (!this.#isAnnounced) await this.#join();',
    { edits: [{ find: "'greet', [self], 2 * SLOW_PEER_MS", replace: "'greet', [self], 1e12" }] },
  ),
  onKeyspace(
    'leases-dropped',
    'a lease call drops the tasks of healthy servers if a later server fails',
    'round.errors.set(source.name, error); return [];',
    'throw error;',
    { edits: [{ find: 'await (round.answerBy === null', replace: 'await (true' }] },
  ),
  onKeyspace(
    'quiet-after-report',
    'lease calls still skip a peer after it has reported ready tasks',
    'return this.#askedAt !== null &&',
    'return this.#reported < Infinity || this.#askedAt !== null &&',
    { profile: 'calm', seeds: 40 },
  ),
  onKeyspace('slow-failover', 'a silent server is presumed dead too late', 'DEAD_MS = 6_000', 'DEAD_MS = 20_000', {
    seeds: 100,
  }),
  onKeyspace(
    'unsafe-call-repeated',
    'a server repeats an enqueue without message ids whose answer was lost',
    'if (!isRepeatable(method, args)) throw partlyDone(error);',
    '',
    { seeds: 100 },
  ),
  onKeyspace(
    'handout-kept',
    'a server keeps the leases of a call that its peer has abandoned',
    'if (leaseIds.length > 0) this.#release(leaseIds);',
    '',
    { seeds: 100 },
  ),
  onKeyspace(
    'woken-with-nothing',
    'a long poll returns no task when a peer reports one',
    'if (tasks.length > 0 || leftMs === 0 || isOver()) return tasks;',
    'return tasks;',
    { seeds: 40 },
  ),
  onKeyspace(
    'tiers-ignored',
    'a lease in the order of priority begins at any server',
    "request.order === 'priority' && sources.filter(Boolean).length > 1",
    'false',
    { seeds: 100 },
  ),
  onKeyspace(
    'tiers-reported-early',
    'a server reports its ready tiers while its feeder still searches a higher one',
    'lacksTopics = mayFindHigherTier(engine, request, counts);',
    ';',
    { test: 'test/simulation/priority-order.test.ts' },
  ),
  onKeyspace(
    'asleep-after-move',
    'waiting workers do not ask the new owner of a shard',
    'closeWatches(); for (const wake of [...this.#waiting]) wake();',
    'closeWatches();',
    { seeds: 100 },
  ),
  onKeyspace(
    'asleep-after-recovery',
    'waiting workers do not ask a suspect peer again when it has recovered',
    'hasRecovered || this.#liveOwners !== owners',
    'this.#liveOwners !== owners',
    { profile: 'links' },
  ),
  onKeyspace(
    'prefix-drained-early',
    'a prefix counts as drained if one server has no task of it',
    '.every(Boolean)) return false;',
    '.some(Boolean)) return false; else return true;',
  ),
  onKeyspace(
    'selections-kept',
    'a server keeps the watches of ended lease calls',
    'this.#all.delete(selection.key);',
    '',
    {
      test: MEMORY_FLOOR,
    },
  ),
  onKeyspace(
    'lease-asks-all',
    'each lease call asks every peer, also those that report no task',
    'if (watch.isQuiet) return null;',
    '',
    { test: 'test/simulation/fan-out.test.ts' },
  ),
  onKeyspace(
    'payload-changed',
    'a call to a peer loses a byte order mark, and half a surrogate pair',
    'const strip = (value: unknown): unknown => {',
    `const strip = (value: unknown): unknown => {
      if (typeof value === 'string' && value.length > 200) return new TextDecoder().decode(new TextEncoder().encode(value));`,
  ),
  onKeyspace(
    'waits-at-former-owner',
    'a lease call misses a move of its topic that happens while it asks the owner',
    'if (changes !== this.#changes) continue;',
    '',
    { test: 'test/cluster/lease-fan-out.test.ts' },
  ),
  onKeyspace(
    'write-of-former-term',
    'an owner applies a late write that was sent before its shard left and returned',
    'store.shardTable.hasRegainedAfter(term)',
    'false',
    { test: 'test/simulation/returning-shard.test.ts' },
  ),
  onKeyspace(
    'cut-not-noticed',
    'a server stays ready although it cannot reach a peer',
    'link.isCut = link.failures >= CUT_PINGS &&',
    'link.isCut = false &&',
  ),
  onKeyspace('nobody-withdraws', 'all servers keep their shards during a cut', '|| this.#mustWithdraw', '', {
    profile: 'links',
    seeds: 100,
  }),
  onKeyspace(
    'no-lease-grace',
    'a new owner ends overdue leases at once',
    'for (const shard of shards) this.#takenAt.set(shard, this.#env.now());',
    '',
    { seeds: 100 },
  ),
  onKeyspace(
    'grace-from-lease-start',
    'the grace after a move counts from the start of the lease',
    'Math.max(restartedAt, takenAt, refusedAt,',
    'Math.max(restartedAt, Math.min(takenAt, row.leasedAt ?? takenAt), refusedAt,',
    { seeds: 100 },
  ),
  onKeyspace(
    'one-journal-stops-all',
    'one journal without a quorum fails each poll of the servers',
    'together.catch(ignoreNoQuorum)',
    'together',
    BY_CONTAINMENT,
  ),
  onKeyspace(
    'hand-over-stuck',
    'one row without a quorum keeps all shards of a hand-over without a server',
    'this.#stalled.add(partition);',
    '',
    BY_CONTAINMENT,
  ),
  onKeyspace(
    'shard-not-counted',
    'the counts of a prefix omit the shards that have no owner',
    'covered.length !== keyspace.shards || new Set(covered).size !== keyspace.shards',
    'false',
    BY_CONTAINMENT,
  ),
  onKeyspace(
    'buffer-unbounded',
    'a server accepts tasks however many rows it cannot write',
    'return this.#buffer.bytes + this.#writeBehind.stalledBytes > maxUnwrittenBytes();',
    'return false;',
    BY_CONTAINMENT,
  ),
  onKeyspace(
    'revocation-not-awaited',
    'a revocation whose answer was lost succeeds before the tables have it',
    'if (found === undefined) throw notFound(id);',
    'if (found === undefined) throw notFound(id); if (found.revokedAt !== null) return found;',
    { test: 'test/cluster/shared-keys.test.ts' },
  ),
  onKeyspace(
    'revoked-key-works',
    'a server reads API keys only from the owner of shard 0, so a cut hides revocations',
    'return found ?? fromTables()',
    "return found ?? Promise.reject(new QueueError('store-unavailable'))",
    {
      edits: [
        {
          find: 'export function sharedKeys(',
          replace: `import { QueueError } from '../core/errors.ts';\nexport function sharedKeys(`,
        },
      ],
    },
  ),
  onKeyspace(
    'schedule-row-evicted',
    'a schedule never advances if the cache evicts its row during each firing',
    'stored?.incarnation === row.incarnation && stored.version === row.version',
    'stored === row',
  ),
  onKeyspace(
    'torn-read-cached',
    'a server caches a read of the shard table that has only some rows of a batch',
    '.length === marker.changed',
    '.length >= 0',
  ),
  onKeyspace(
    'foreign-row-cached',
    'a read that is repeated after a time-out caches the rows of a shard that has left meanwhile',
    'for (const key of keys) this.#checkOwner(table, key);',
    "if (table === 'topic') for (const key of keys) this.#checkOwner(table, key);",
    {
      profile: 'slow',
      edits: [
        {
          find: 'from += step.length; await',
          replace: 'from += step.length; for (const key of step) this.#checkOwner(table, key); await',
        },
      ],
    },
  ),
  onKeyspace(
    'rows-kept-after-hand-over',
    'a server keeps the cached rows of a shard that it gives away, and uses them when the shard returns',
    'this.cache.evictAllButTasks();',
    '',
    { profile: 'slow' },
  ),
  onKeyspace(
    'read-spans-return',
    'a server caches the result of a read during which its shard has left and returned',
    'if (handovers === residents.handovers && !pin.isBroken)',
    'if (keys.every((key) => this.#context.owns(table, key)) && !pin.isBroken)',
    { test: 'test/simulation/returning-shard.test.ts' },
  ),
  onKeyspace(
    'hand-over-not-fenced',
    'a late hand-over succeeds during a replay, so its recipient serves a half-replayed shard',
    'if (unfenced.size === 0) return shards;',
    'if (unfenced.size >= 0) return shards;',
    { test: 'test/cassandra/shard-table.test.ts' },
  ),
  onKeyspace(
    'drain-not-confirmed',
    'a prefix counts as drained although a task has enqueued its successor at another owner',
    'const [first, second] = [await topic(prefix),',
    'if (prefix) return true; const [first, second] = [await topic(prefix),',
    BY_ACROSS_OWNERS,
  ),
  onKeyspace(
    'watch-reports-nothing',
    'a watch of leases that waits drops the answer of the owner',
    'if (request.waitMs) return await Promise.race(calls);',
    'if (request.waitMs) return await Promise.race(calls).then(() => ({ ended: [] }));',
    BY_ACROSS_OWNERS,
  ),
  onKeyspace(
    'limited-never-wakes',
    'an ordered topic, or one with `maxInFlight`, wakes no waiting call',
    'if (this.waiters.size > 0) this.waiters.offer(',
    'if (this.waiters.size > 0 && !topic.settings.ordered && topic.settings.maxInFlight === null) this.waiters.offer(',
    BY_ACROSS_OWNERS,
  ),
  onKeyspace(
    'limit-ends-late',
    'the timer of a limit fires a second late',
    'this.timers.limits.set(topic.name, nextAt);',
    'this.timers.limits.set(topic.name, nextAt + 1_000);',
    BY_ACROSS_OWNERS,
  ),
  onKeyspace(
    'wait-misses-hand-over',
    'a wait for a task or a drain stays at the former owner after a hand-over',
    'this.#events.interrupt();',
    '',
    BY_ACROSS_OWNERS,
  ),
  onKeyspace(
    'limited-redrive-repeated',
    'a server repeats a redrive with a limit after a lost answer, and so exceeds the limit',
    'limit === undefined && ids === undefined',
    'ids === undefined',
    BY_ACROSS_OWNERS,
  ),
  onKeyspace(
    'prefix-write-not-awaited',
    'a change of a prefix succeeds before the tables have it, so a later owner misses it',
    "row && untilWritten(self, 'prefix', row, row.version)",
    'row',
    BY_PREFIX_SETTINGS,
  ),
  onKeyspace(
    'recipient-keeps-settings',
    'the recipient of a hand-over does not reread the settings of prefixes',
    'const view = this.#view; await prepare();',
    'const view = this.#view;',
    BY_PREFIX_SETTINGS,
  ),
  onKeyspace(
    'purge-frees-firing-id',
    'a purge with `forget` frees the message id of a firing, so a retry enqueues the firing again',
    '&& !isFiringId(messageId)) return false;',
    ') return false;',
    BY_SCHEDULES,
  ),
  onKeyspace(
    'position-not-stored',
    'the timer reader never stores its position, so the timer index grows for ever',
    'if (compareTimers(from, firstTimerOf(root)) > 0) {',
    'if (from.timerAt < 0) {',
    BY_SHORT_LIVES,
  ),
  onKeyspace(
    'position-stored-late',
    'a program that lives for a second loses its progress in the timer index',
    'isFarBehind ? FIRST_STORE_MS : KNOBS.timerPositionMs',
    'KNOBS.timerPositionMs',
    BY_SHORT_LIVES,
  ),
  onKeyspace(
    'dead-journal-stays-open',
    'a program that lives for seconds closes no journal of a dead server',
    'return isPeriodOver || this.#presumedDead.some((name) => !dead.includes(name));',
    'return isPeriodOver;',
    BY_SHORT_LIVES,
  ),
  onKeyspace(
    'rows-never-expire',
    'message ids and receipts stay in Cassandra for ever',
    'return Math.max(MIN_TTL_S, Math.ceil((at - this.#now()) / 1_000) + EXPIRY_SLACK_S);',
    'return 0;',
    BY_TABLE_FLOOR,
  ),
  onKeyspace(
    'placeholders-never-expire',
    'the placeholders of deleted rows stay in Cassandra for ever',
    'ttlS: MIN_TTL_S,',
    'ttlS: 0,',
    BY_TABLE_FLOOR,
  ),
  onKeyspace(
    'empty-prefix-stays',
    'a prefix without settings keeps its slot for ever',
    'putSlot(engine, empty.slot, FREE_SLOT);',
    ';',
    BY_TABLE_FLOOR,
  ),
  onKeyspace(
    'stop-drops-journal',
    'a stop closes the journal although the tables lack its rows',
    'await this.#writeBehind.flush(); await withTimeout(runtime, this.#journal.close()',
    'await this.#writeBehind.flush().catch(() => {}); await withTimeout(runtime, this.#journal.close()',
    BY_GRACEFUL_STOP,
  ),
  onKeyspace(
    'recipient-writes-early',
    'the recipient of a shard stamps its writes earlier than the giver did',
    'this.#journal.advancePast(since!);',
    '',
    BY_GRACEFUL_STOP,
  ),
  onKeyspace(
    'last-answers-aborted',
    'a server aborts the answers of a peer that has just stopped gracefully',
    'now : now + PEER_TIMEOUT_MS',
    'now : now',
    BY_GRACEFUL_STOP,
  ),
  onKeyspace(
    'forwarded-leases-aborted',
    'a server that stops aborts the lease calls that it has forwarded',
    '() => this.#leasing.untilIdle()',
    'async () => {}',
    BY_GRACEFUL_STOP,
  ),
  onKeyspace(
    'forwarded-writes-aborted',
    'a server that stops aborts the writes that it has forwarded',
    'this.peers.close(deadline - this.env.monotonic())',
    'this.peers.close()',
    BY_GRACEFUL_STOP,
  ),
  onKeyspace(
    'last-release-not-repeated',
    'a server that stops gives up a release at the first refusal',
    'this.isDraining = true;',
    '',
    BY_GRACEFUL_STOP,
  ),
  onKeyspace(
    'leases-end-while-stopping',
    'a server that stops lets leases run out, although no ack can reach it',
    'this.session?.queue.startLeaseGrace();',
    '',
    BY_GRACEFUL_STOP,
  ),
  onKeyspace(
    'schedules-read-once',
    'a failed read ends the loading of schedules for good',
    '1, setScheduleTimers)',
    '1, (engine) => setScheduleTimers(engine).catch(() => {}))',
    BY_SCHEDULES,
  ),
  onKeyspace(
    'page-not-repeated',
    'one time-out restarts the loading of schedules at the first name',
    '{ tries: 3,',
    '{ tries: 1,',
    BY_SCHEDULES,
  ),
];
