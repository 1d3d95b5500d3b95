/** The conformance suite of the store port. A driver's test file only supplies a factory. */
import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { shardOf } from '../../src/core/message-keys.ts';
import type { CheckpointPage } from '../../src/storage/checkpoint-walk.ts';
import type { ActivePage, TimerEntry, TimerPage } from '../../src/storage/indexes.ts';
import { type Change, FencedError, type Store, StoreUnavailableError } from '../../src/storage/store.ts';
import { type ApiKeyRow, type DelayedRow, type Rows, TABLES, type Table } from '../../src/storage/tables.ts';
import { common, delayed, insertAll, log, message, put, task } from './rows.ts';

export interface Opened {
  readonly store: Store;
  /** Opens the database anew, as after a process that died at this moment: nothing of the old store may be finished. */
  restart(): Promise<Store>;
  /** Another server takes the shards; absent for a database that one process has to itself. */
  readonly takeOver?: () => Promise<Store>;
  /** Removes all that was kept. */
  dispose(): Promise<void>;
}

export function storeConformance(name: string, open: () => Promise<Opened>): void {
  describe(`${name}: a store of the engine`, () => {
    let opened: Opened;
    let store: Store;
    beforeAll(async () => {
      opened = await open();
      store = opened.store;
    });
    afterAll(async () => {
      await store.close();
      await opened.dispose();
    });
    const write = (...changes: readonly Change[]): Promise<void> => store.commit(changes, []);

    it.each(Object.entries(fullRows()))('returns each column of a row: %s', async (table, row) => {
      const name = table as Table;
      if (name === 'content' && store.largeBytes === Number.POSITIVE_INFINITY) return;
      const [empty, full] = [withoutOptional(name, row), row];
      await write(put(name, null, empty), put(name, null, full));
      const found = await store.read(name, [empty, full] as never);
      expect(found).toEqual([empty, full]);
    });

    it('tells JSON text from bytes, and keeps both as they are', async () => {
      const contents = ['"text"', new Uint8Array([0, 34, 255]), '"\\ud800 \\u0000"', new Uint8Array(0)];
      const rows = contents.map((payload, id) => task(`content ${randomUUID()}`, id, { payload }));
      await write(...rows.map((row) => put('task', null, row)));
      const found = await store.read('task', rows);
      expect(found.map((row) => row!.payload)).toEqual(contents);
    });

    it('finds names of every alphabet, and answers null for missing rows', async () => {
      const topics = ["it's", 'a "b" %_', 'шлях/шлюз', '🜁', 'a/b', 'a/B'].map((name) => `${name} ${randomUUID()}`);
      const rows = topics.map((topic) => task(topic, 0));
      await write(...rows.map((row) => put('task', null, row)));
      const missing = { topic: topics[0]!, tier: 5, id: 1 };
      expect(await store.read('task', [rows[3]!, missing, ...rows])).toEqual([rows[3], null, ...rows]);
    });

    it('replaces and deletes rows', async () => {
      const [first, second] = [message('a'), message('b')];
      await write(put('message', null, first), put('message', null, second));
      const changed = { ...first, version: 7, settledAt: 1_700_000_000_000, keepUntil: 1_900_000_000_000 };
      await write(put('message', first, changed), { table: 'message', before: second, after: null });
      expect(await store.read('message', [first, second])).toEqual([changed, null]);
      await write(put('message', null, second));
      expect(await store.read('message', [second])).toEqual([second]);
    });

    it('reads a log from an id on, over the borders of segments, and no other log', async () => {
      const topic = `range ${randomUUID()}`;
      const rows = Array.from({ length: 30 }, (_, index) => task(topic, 9_985 + index));
      const others = [task(topic, 9_990, { tier: 4 }), task(topic, 9_990, { tier: 6 }), task(`${topic}a`, 9_990)];
      await write(
        ...[...rows, ...others].map((row) => put('task', null, row)),
        put('checkpoint', null, { ...log(topic, 5), nextId: 10_020 }),
      );
      const from = (id: number, limit: number) => store.readRange('task', { topic, tier: 5, id }, limit);
      expect(await from(0, 100)).toEqual(rows);
      expect(await from(9_990, 20)).toEqual(rows.slice(5, 25));
      expect(await from(10_014, 20)).toEqual(rows.slice(29));
      expect(await from(10_015, 20)).toEqual([]);
      const heads = await (store.readTaskHeads?.({ topic, tier: 5, id: 9_990 }, 20) ?? from(9_990, 20));
      expect(heads).toMatchObject(rows.slice(5, 25).map(({ id, status, leaseId }) => ({ id, status, leaseId })));
    });

    it('reads delayed tasks in the order of their time', async () => {
      const topic = `delayed ${randomUUID()}`;
      const at = (dueAt: number, uid: string): DelayedRow => ({ ...delayed(topic), dueAt, uid });
      const year = 366 * 86_400_000;
      const start = 1_700_000_000_000;
      const rows = [at(start + 5, 'B'), at(start, 'C'), at(start + year, 'A'), at(start, 'D'), at(start + 9, 'A')];
      await write(...rows.map((row) => put('delayed', null, row)));
      const inOrder = [rows[1], rows[3], rows[0], rows[4], rows[2]];
      expect(await store.readRange('delayed', { topic, dueAt: 0, uid: '' }, 10)).toEqual(inOrder);
      expect(await store.readRange('delayed', { topic, dueAt: start, uid: 'CC' }, 2)).toEqual([rows[3], rows[0]]);
    });

    it('deletes ranges of a log', async () => {
      const topic = `trim ${randomUUID()}`;
      const rows = Array.from({ length: 20 }, (_, index) => task(topic, 9_990 + index));
      const other = task(topic, 9_995, { tier: 6 });
      await write(
        ...[...rows, other].map((row) => put('task', null, row)),
        put('checkpoint', null, { ...log(topic, 5), nextId: 10_020 }),
      );
      await store.commit([], [{ topic, tier: 5, from: 0, to: 10_001 }]);
      expect(await store.readRange('task', { topic, tier: 5, id: 0 }, 100)).toEqual(rows.slice(11));
      expect(await store.read('task', [other])).toEqual([other]);
    });

    it('lists the topics of some lanes in the order of their bytes, before and after a restart', async () => {
      const names = ['a', '\u{e000}', '😀'].flatMap((letter) =>
        [1, 2, 3, 4, 5, 6, 7, 8].map((n) => `page ${letter}${n}`),
      );
      const logs = names.flatMap((topic, index) => [log(topic, index % 3), log(topic, 7)]);
      await write(...logs.map((row) => put('checkpoint', null, row)));
      await write(put('checkpoint', logs[0]!, { ...logs[0]!, version: 4, lane: 12 }));
      const listed = async (shard: number, lanes: readonly number[]): Promise<readonly string[]> => {
        const found: string[] = [];
        for (let from: string | null = 'page '; from?.startsWith('page ');) {
          const { entries, next }: ActivePage = await store.readActive(shard, lanes, from, 2);
          found.push(...entries.map(({ topic }) => topic).filter((topic) => topic.startsWith('page ')));
          from = next;
        }
        return found;
      };
      for (const isRestarted of [false, true]) {
        if (isRestarted) store = await opened.restart();
        for (let shard = 0; shard < store.shards; shard++) {
          const own = names.filter((name) => shardOf(name, store.shards) === shard);
          expect(await listed(shard, [0, 1, 2, 7])).toEqual(own);
          expect(await listed(shard, [12])).toEqual(own.filter((name) => name === names[0]));
          expect(await listed(shard, [1])).toEqual(own.filter((name) => names.indexOf(name) % 3 === 1));
        }
      }
    });

    it('lists timers by their time, over several hours, before and after a restart', async () => {
      const start = 1_800_000_000_000;
      const timers = Array.from({ length: 60 }, (_, index) => ({
        timerAt: start + (index >> 2) * 1_000_000,
        topic: `timer ${100 + index}`,
      }));
      await write(...timers.map(({ topic, timerAt }) => put('checkpoint', null, { ...log(topic, 5), timerAt })));
      for (const isRestarted of [false, true]) {
        if (isRestarted) store = await opened.restart();
        for (let shard = 0; shard < Math.min(4, store.shards); shard++) {
          const found: TimerEntry[] = [];
          for (
            let from: TimerEntry | null = { timerAt: start, topic: '' };
            from && from.timerAt <= timers.at(-1)!.timerAt;
          ) {
            const { entries, next }: TimerPage = await store.readTimers(shard, from, 3);
            found.push(...entries);
            from = next;
          }
          expect(found).toEqual(timers.filter(({ topic }) => shardOf(topic, store.shards) === shard));
        }
      }
    });

    it('walks each checkpoint once, idle ones too, and finds all active ones in the index', async () => {
      const topics = Array.from({ length: 300 }, () => `walk ${randomUUID()}`);
      const active = topics.flatMap((topic) => [log(topic, 1), log(topic, 5)]);
      const idle = topics.map((topic) => ({
        ...log(topic, 9),
        nextId: 0,
        trimmed: 0,
        delayed: 0,
        lane: null,
        timerAt: null,
      }));
      await write(...[...active, ...idle].map((row) => put('checkpoint', null, row)));
      expect(await store.checkpoints.unindexed([...active, ...idle])).toEqual([]);
      // A restart leaves all rows in the tables.
      store = await opened.restart();
      const walked: string[] = [];
      for (let slice = 0; slice < store.shards; slice++) {
        let after: string | null = null;
        do {
          const { rows, next }: CheckpointPage = await store.checkpoints.page(slice, after, 14);
          walked.push(...rows.map(({ topic, tier }) => `${topic} ${tier}`));
          after = next;
        } while (after !== null);
      }
      const expected = [...active, ...idle].map(({ topic, tier }) => `${topic} ${tier}`);
      expect(walked.filter((name) => name.startsWith('walk')).sort()).toEqual(expected.sort());
      expect(await store.checkpoints.unindexed([...active, ...idle])).toEqual([]);
    });

    it('applies pipelined commits in order', async () => {
      const key = (version: number): ApiKeyRow => ({ id: 'turn', version, value: `{"n":${version}}` });
      const order: number[] = [];
      const commits = [1, 2, 3, 4, 5].map((version) => {
        const change = put('apiKey', version === 1 ? null : key(version - 1), key(version));
        const commit = store.commit(version === 4 ? [] : [version === 5 ? put('apiKey', key(3), key(5)) : change], []);
        void commit.then(() => order.push(version));
        return commit;
      });
      await Promise.all(commits);
      expect(order).toEqual([1, 2, 3, 4, 5]);
      expect(await store.read('apiKey', [key(1)])).toEqual([key(5)]);
    });

    it('includes pending commits in a read', async () => {
      const topic = `unread ${randomUUID()}`;
      const rows = Array.from({ length: 5 }, (_, id) => task(topic, id));
      const first = write(...rows.slice(0, 3).map((row) => put('task', null, row)));
      const changed = { ...rows[1]!, version: 2, status: 'done' } as const;
      const second = write(put('task', rows[1]!, changed), ...rows.slice(3).map((row) => put('task', null, row)));
      const third = store.commit([], [{ topic, tier: 5, from: 0, to: 1 }]);
      const [range, found] = await Promise.all([store.readRange('task', rows[0]!, 4), store.read('task', rows)]);
      expect(range).toEqual([changed, ...rows.slice(2)]);
      expect(found).toEqual([null, changed, ...rows.slice(2)]);
      await Promise.all([first, second, third]);
    });

    it('stores a thousand rows and a large payload at once', async () => {
      const topic = `large ${randomUUID()}`;
      const rows = Array.from({ length: 1_000 }, (_, id) => task(topic, id));
      const large = new Uint8Array(1_000_000).fill(7);
      rows[500] = task(topic, 500, { payload: large });
      await write(...rows.map((row) => put('task', null, row)));
      const found = await store.readRange('task', { topic, tier: 5, id: 499 }, 3);
      expect([found[0], found[2]]).toEqual([rows[499], rows[501]]);
      expect(Buffer.compare(found[1]!.payload as Uint8Array, large)).toBe(0);
    });

    it('keeps durable commits over a crash, and refuses calls after a close', async () => {
      const rows = Array.from({ length: 3 }, (_, id) => task(`crash ${randomUUID()}`, id));
      await insertAll(store, 'task', rows);
      const before = store;
      store = await opened.restart();
      expect(await store.read('task', rows)).toEqual(rows);
      await before.close();
      await before.close();
      const late = before.commit([put('task', null, task('closed', 0))], []);
      await expect(late).rejects.toThrow(StoreUnavailableError);
      await expect(before.read('task', rows)).rejects.toThrow(StoreUnavailableError);
    });

    it('fences a former owner, and shows the new owner all durable commits', async (context) => {
      if (opened.takeOver === undefined) context.skip('one process has this database to itself');
      const [old, late] = [task(`heir ${randomUUID()}`, 0), task('heir', 1)];
      await write(put('task', null, old));
      const deposed = store;
      store = await opened.takeOver!();
      await expect(deposed.commit([put('task', null, late)], [])).rejects.toThrow(FencedError);
      expect(await store.read('task', [old, late])).toEqual([old, null]);
      await deposed.close();
    });
  });
}

/** For each table, a row without nulls. */
function fullRows(): { readonly [T in Table]: Rows[T] } {
  const topic = `columns ${randomUUID()}`;
  return {
    task: task(topic, 1, { dueAt: 1_700_000_000_003 }),
    delayed: delayed(topic),
    message: {
      ...message('m1'),
      ...{ settledAt: 1_700_000_000_000, keepUntil: 1_900_000_000_000, heldBy: common.uid, heldDueAt: 7 },
    },
    producer: {
      name: randomUUID(),
      shard: 3,
      version: 2,
      sequence: 2 ** 50,
      keepUntil: 1_900_000_000_000,
      value: '[]',
    },
    content: { topic, uid: common.uid, name: 'result', version: 1, value: '"large"' },
    checkpoint: log(topic, 5),
    topic: { topic, version: 2, settings: '{"paused":true}', era: 4, purging: 1, generation: 2, purgeKey: 'k' },
    schedule: {
      ...{ name: 'nightly', version: 2, incarnation: common.uid, topic, pattern: '0 3 * * *', timeZone: 'Europe/Rome' },
      ...{
        priority: 4,
        ttlMs: 5,
        maxAttempts: 6,
        catchUpMs: 7,
        paused: 0,
        createdAt: 8,
        updatedAt: 9,
        firedUpTo: 10,
        nextAt: 11,
      },
      ...{ lastFiredFor: 12, lastTasks: 'a b', fired: 13, missed: 14, refusal: 'full', metadata: '{}' },
      payload: new Uint8Array([9]),
    },
    prefix: {
      slot: 4,
      prefix: 'crawl/*',
      incarnation: 6,
      purgeKey: 'k',
      recent: '3:1 7:2',
      version: 3,
      settings: '{"maxInFlight":1}',
      generation: 2,
      revision: 1,
    },
    prefixCount: {
      prefix: 'crawl/*',
      shard: 7,
      version: 5,
      done: 2 ** 41,
      generation: 2,
      topics: 1,
      ready: 2,
      delayed: 3,
      leased: 4,
      dead: 6,
      lanes: 32,
      timersFrom: 8,
      timersFromTopic: topic,
    },
    prefixWalk: { slot: 3, shard: 7, version: 2, revision: 1, nextTopic: topic },
    round: { shard: 0, slot: 999, version: 2, selection: '5:crawl/', nextTopic: topic, startedAt: 3, storedAt: 4 },
    scanner: {
      ...{ shard: 0, version: 2, afterTopic: topic, startedAt: 3, lastStartedAt: 4 },
      ...{ lastFinishedAt: 6, repairs: '{"timers":1}', lastRepairAt: 5 },
    },
    history: { span: '1h', slot: 3, version: 2, startsAt: 4, endsAt: 5, value: '[]' },
    apiKey: { id: 'abc', version: 1, value: '{}' },
    seal: { id: 'abc', version: 2, state: 'target', peer: 'sqlite:a.db', startedAt: 3, progress: '{}' },
  };
}

/** A copy of a row with another key, and null in each optional column. */
function withoutOptional(table: Table, row: object): object {
  const isOptional = (column: string) =>
    (TABLES[table].columns as Record<string, readonly [string, string]>)[column]![0].endsWith('?');
  const other = Object.entries(row).map(([column, value]) => [column, isOptional(column) ? null : value]);
  const first = TABLES[table].key[0]!;
  return { ...Object.fromEntries(other), [first]: first === 'shard' || first === 'slot' ? 1 : `other ${randomUUID()}` };
}
