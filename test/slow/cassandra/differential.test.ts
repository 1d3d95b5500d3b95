/** Sends the same random operations to a real node and to the simulator's database in memory. Both must answer alike. */
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { openKeyspace } from '../../../src/storage/cassandra/cql/connect.ts';
import type { Keyspace } from '../../../src/storage/cassandra/keyspace.ts';
import type { Cells, ConditionalMutation, Mutation } from '../../../src/storage/cassandra/wide-column.ts';
import { ACTIVE, JOURNAL, wideTableOf } from '../../../src/storage/cassandra/wide-tables.ts';
import { Random } from '../../simulation/random.ts';
import { allOf, CASSANDRA_LIMITS, MemoryDatabase } from '../../simulation/wide-column/memory-database.ts';
import { database, sharedKeyspace } from './support/keyspace.ts';

const TASK = wideTableOf('task');
const ROUNDS = 20;
const OPERATIONS = 40;
/** UTF-16 sorts the last two the other way round. */
const TEXTS = ['', 'a', 'b', 'ab', '\uffee', '😀'];
const HALF_AN_EMOJI = 'a\ud83d';

const rowsOrNull = (read: () => Promise<readonly Cells[]>): Promise<number | null> =>
  read().then(
    (rows) => rows.length,
    () => null,
  );

describe.skipIf(database === null)('the database in memory agrees with Cassandra', () => {
  const address = sharedKeyspace();
  const memory = new MemoryDatabase(Date.now);
  let keyspace: Keyspace;
  beforeAll(async () => {
    keyspace = await openKeyspace({ address });
  });
  afterAll(() => keyspace.close());

  async function write(mutations: readonly Mutation[]): Promise<void> {
    memory.write(mutations);
    await keyspace.database.write(mutations);
  }

  /**
   * Few keys and few timestamps, so that writes collide and tie.
   * @param extraTtlS differs between writes. The later expiry wins a tie, in whole seconds, and the two databases read
   * their clocks at different moments. So only the cells of one write may have the same time to live
   */
  function drawMutation(random: Random, topic: string, extraTtlS: number): Mutation {
    const [time, tier, id] = [random.int(1, 8), random.int(0, 1), random.int(0, 5)];
    const log = { topic, segment: random.int(0, 1), tier };
    const kind = random.weighted({ put: 12, row: 2, task: 2, range: 2, parts: 2, partition: 0.3 });
    const part = random.pick(TEXTS);
    if (kind === 'range') return { kind: 'delete', table: TASK, key: log, range: { from: id, to: id + 2 }, time };
    if (kind === 'parts')
      return { kind: 'delete', table: TASK, key: { ...log, id }, range: { from: 'a', to: 'b' }, time };
    if (kind !== 'put') {
      const key = { row: { ...log, id, part }, task: { ...log, id }, partition: { topic, segment: 0 } }[kind];
      return { kind: 'delete', table: TASK, key, time };
    }
    const values = {
      version: random.pick([null, -300, -1, 0, 1, 300]),
      ...(random.chance(0.5) && { payload: random.pick([null, ...TEXTS, HALF_AN_EMOJI]) }),
    };
    const ttl = random.chance(0.4) && { ttlS: random.pick([0, 1_000 + extraTtlS, 5_000 + extraTtlS]) };
    return { kind: 'put', table: TASK, cells: { ...log, id, part, ...values }, time, ...ttl };
  }

  it('on timestamps, ties, deletions, ranges and pages', async () => {
    const random = new Random(1);
    for (let round = 0; round < ROUNDS; round++) {
      const topic = `t${round}`;
      for (let count = 0; count < OPERATIONS; count++) {
        await write(Array.from({ length: random.int(1, 3) }, () => drawMutation(random, topic, 10 * count)));
        const key = { topic, segment: random.int(0, 1), tier: random.int(0, 1) };
        const common = {
          table: TASK,
          pageRows: random.int(1, 9),
          columns: ['tier', 'id', 'part', 'version', 'payload'],
        };
        const from = random.pick([null, [random.int(0, 5)], [random.int(0, 5), random.pick(TEXTS)]]);
        const range = { ...common, key, from, isInclusive: random.chance(0.5), limit: random.int(1, 12) };
        expect(allOf(memory.readRange(range)), JSON.stringify(range)).toEqual(await keyspace.database.readRange(range));
        const rows = { ...common, key: { ...key, id: [random.int(3, 5), random.int(0, 2)] } };
        expect(allOf(memory.read(rows)), JSON.stringify(rows)).toEqual(await keyspace.database.read(rows));
      }
    }
  });

  it('on conditional writes', async () => {
    const random = new Random(2);
    for (let count = 0; count < 200; count++) {
      const server = `s${random.int(0, 9)}`;
      const expected = {
        revision: random.pick([null, 1, 2]),
        ...(random.chance(0.3) && { open: random.pick([null, true]) }),
      };
      const header = { server, slot: -1, revision: random.pick([null, 1, 2]), open: random.pick([null, true, false]) };
      const mutations: ConditionalMutation[] = [
        { kind: 'put', table: JOURNAL, cells: header, expect: expected },
        random.chance(0.8)
          ? { kind: 'put', table: JOURNAL, cells: { server, slot: random.int(0, 3), record: random.pick(TEXTS) } }
          : { kind: 'delete', table: JOURNAL, key: { server }, range: { from: 0, to: 3 } },
      ];
      expect(memory.writeIf(mutations) ? 'applied' : 'refused').toBe((await keyspace.database.writeIf(mutations)).kind);
      const query = { table: JOURNAL, key: { server }, serial: true };
      expect(allOf(memory.read(query))).toEqual(await keyspace.database.read(query));
    }
  });

  it('on the rows that the slices of a scan hold together', async () => {
    for (let shard = 0; shard < 20; shard++) {
      await write(
        [0, 1].map((tier) => ({ kind: 'put', table: ACTIVE, cells: { shard, lane: 5, topic: 't', tier }, time: 1 })),
      );
    }
    const names = (rows: readonly Cells[]) => rows.map((row) => JSON.stringify(row)).sort();
    const [real, modelled] = [[] as Cells[], [] as Cells[]];
    for (let index = 0; index < 3; index++) {
      for (const found of [real, modelled]) {
        for (let after: Cells | null = null; ;) {
          const query = { table: ACTIVE, slice: { index, count: 3 }, after, limit: 4, pageRows: 3 };
          const page: readonly Cells[] =
            found === real ? await keyspace.database.scan(query) : allOf(memory.scan(query));
          found.push(...page);
          if (page.length < 4) break;
          after = { shard: page.at(-1)!.shard!, lane: 5 };
        }
      }
    }
    expect(real).toHaveLength(40);
    expect(names(modelled)).toEqual(names(real));
  });

  it('on expiry: an expired cell still shadows an older write', async () => {
    const key = { topic: 'expiring', segment: 0, tier: 0, id: 0, part: '' };
    await write([{ kind: 'put', table: TASK, cells: { ...key, version: 2 }, time: 2, ttlS: 1 }]);
    await write([{ kind: 'put', table: TASK, cells: { ...key, version: 1 }, time: 1, ttlS: 0 }]);
    const both = async () => [
      allOf(memory.read({ table: TASK, key })),
      await keyspace.database.read({ table: TASK, key }),
    ];
    await vi.waitFor(async () => expect(await both()).toEqual([[], []]), { timeout: 20_000 });
  });

  it('on the expiry of a conditional write, which a later one ends cell by cell', async () => {
    const key = { server: 'expiring', slot: -1 };
    const mutations: ConditionalMutation[] = [
      { kind: 'put', table: JOURNAL, cells: { ...key, revision: 1, open: true }, expect: { revision: null }, ttlS: 5 },
      { kind: 'put', table: JOURNAL, cells: { ...key, revision: 2 }, expect: { revision: 1 } },
    ];
    for (const mutation of mutations) {
      memory.writeIf([mutation]);
      await keyspace.database.writeIf([mutation]);
    }
    const query = { table: JOURNAL, key, columns: ['revision', 'open'] };
    const both = async () => [...allOf(memory.read(query)), ...(await keyspace.database.read(query))];
    const left = { revision: 2, open: null };
    await vi.waitFor(async () => expect(await both()).toEqual([left, left]), { timeout: 20_000 });
  });

  it.each([
    ['a negative time to live', { ttlS: -1 }, ''],
    ['an expiry after 2038', { ttlS: 19 * 365 * 86_400 }, ''],
    ['a key of 64 KiB', {}, 'x'.repeat(65_536)],
  ])('on refusing %s', async (_, ttl, part) => {
    const cells = { topic: 'refused', segment: 0, tier: 0, id: 0, part, version: 1 };
    const mutations: Mutation[] = [{ kind: 'put', table: TASK, cells, time: 1, ...ttl }];
    expect(() => memory.write(mutations)).toThrow();
    await expect(keyspace.database.write(mutations)).rejects.toThrow();
  });

  it('on refusing an empty partition key', async () => {
    const mutations: Mutation[] = [
      { kind: 'put', table: JOURNAL, cells: { server: '', slot: 0, record: 'a' }, time: 1 },
    ];
    expect(() => memory.write(mutations)).toThrow('empty');
    await expect(keyspace.database.write(mutations)).rejects.toThrow('empty');
  });

  it.each([
    ['fails beyond the limit of tombstones', TASK, { topic: 'tombstones', segment: 0, tier: 0 }, 'id', [0, null]],
    ['passes tombstones whose grace period has ended', ACTIVE, { shard: 99, lane: 5, topic: 't' }, 'tier', [0, 0]],
  ])('on a read that %s', async (_, table, key, column, expected) => {
    const keyColumns = [...table.partition, ...table.clustering];
    const nulls = table.columns.filter(([name]) => !keyColumns.includes(name)).map(([name]) => [name, null]);
    const limit = CASSANDRA_LIMITS.tombstones(0);
    const query = { table, key, from: null, isInclusive: true, limit: 1 };
    const both = async () => [
      await rowsOrNull(async () => allOf(memory.readRange(query))),
      await rowsOrNull(() => keyspace.database.readRange(query)),
    ];
    let rows = 0;
    for (const [index, tombstones] of [limit * 0.95, limit * 1.05].entries()) {
      while (rows * nulls.length < tombstones) {
        const cells = () => ({
          ...Object.fromEntries(nulls),
          ...(table === TASK && { part: '' }),
          ...key,
          [column]: rows++,
        });
        await write(Array.from({ length: 100 }, () => ({ kind: 'put', table, cells: cells(), time: 1, ttlS: 0 })));
      }
      await vi.waitFor(async () => expect(await both()).toEqual([expected[index], expected[index]]), {
        timeout: 5_000,
      });
    }
  });

  it('on the size of a batch, which matters only if it spans partitions', async () => {
    const put = (topic: string, id: number): Mutation => {
      const cells = { topic, segment: 0, tier: 0, id, part: '', payload: 'x'.repeat(30_000) };
      return { kind: 'put', table: TASK, cells, time: 1 };
    };
    await write([put('one', 0), put('one', 1)]);
    expect(() => memory.write([put('one', 0), put('two', 0)])).toThrow('in 2 partitions');
    await expect(keyspace.database.write([put('one', 0), put('two', 0)])).rejects.toThrow('Batch too large');
  });
});
