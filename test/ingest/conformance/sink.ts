import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import {
  type Input,
  type Keep,
  keyOf,
  type Move,
  type Owner,
  type Readable,
  type SinkPort,
  type Standing,
  WriteError,
} from '../../../src/ingest/ports.ts';

/** A database under test, with a table for numbers. */
export interface SinkUnderTest<T> {
  readonly sink: SinkPort<T>;
  /** A second connection to the same database, as another process would have. */
  readonly other: SinkPort<T>;
  insert(transaction: T, numbers: readonly number[]): unknown;
  numbers(): Promise<readonly number[]>;
  /** The columns `name`, `position`, `error` and `data` of a pipeline's rejects. */
  rejects(pipeline: string): Promise<readonly unknown[]>;
  close(): Promise<void>;
}

const HOUR_MS = 3_600_000;
let names = 0;

/** The conformance suite for sinks. Each database's test file supplies only a factory. */
export function sinkConformance<T>(name: string, open: () => Promise<SinkUnderTest<T>>): void {
  describe(name, () => {
    let under: SinkUnderTest<T>;
    beforeAll(async () => {
      under = await open();
    });
    afterAll(() => under?.close());

    /** Creates a pipeline with a unique name, and helpers that act as its workers. */
    const setUp = async () => {
      const pipeline = `pipeline-${++names}`;
      await under.sink.prepare(pipeline);
      await under.other.prepare(pipeline);
      const owner = (token: string, commitTimeoutMs = HOUR_MS): Owner => ({ pipeline, token, commitTimeoutMs });
      const standing = async (by: Owner, input: Input, revive = false): Promise<Standing> => {
        const { at, standings } = await under.sink.open(by, [keyOf(input)], revive);
        asked = at;
        return standings.get(keyOf(input))!;
      };
      const readable = async (by: Owner, input: Input): Promise<Readable> => {
        const found = await standing(by, input);
        if (found.is !== 'new' && found.is !== 'mine') throw new Error(`the input is ${found.is}`);
        return found;
      };
      /** Commits the moves, and returns the names of the inputs that were accepted. */
      const commit = async (by: Owner, moves: readonly Sent[], sink = under.sink): Promise<readonly string[]> => {
        const passed = await sink.commit(
          by,
          moves.map(({ move }) => move),
          (transaction, keys) => {
            const numbers = moves.flatMap((sent) => (keys.has(sent.move.key) ? sent.numbers : []));
            return numbers.length === 0 ? undefined : under.insert(transaction, numbers);
          },
        );
        return moves.filter(({ move }) => passed.has(move.key)).map(({ move }) => move.input.name);
      };
      return { pipeline, owner, standing, readable, commit };
    };

    test('a new input is stored with its records, once', async () => {
      const { owner, standing, readable, commit } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(3)];
      const from = await readable(owner('one'), input);
      expect(from.is).toBe('new');
      expect(await commit(owner('one'), [send(input, from, '3', 'done', numbers)])).toEqual(['a']);
      expect(await commit(owner('one'), [send(input, from, '3', 'done', numbers)])).toEqual([]);
      expect(await stored(numbers)).toEqual(numbers);
      expect(await standing(owner('two'), input)).toEqual({ is: 'done' });
    });

    test('of two workers that read a new input, the first to commit owns it', async () => {
      const { owner, standing, readable, commit } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(2)];
      const [one, two] = [await readable(owner('one'), input), await readable(owner('two'), input)];
      expect(await commit(owner('two'), [send(input, two, '1', 'reading', numbers)], under.other)).toEqual(['a']);
      expect(await commit(owner('one'), [send(input, one, '1', 'reading', numbers)])).toEqual([]);
      expect(await stored(numbers)).toEqual(numbers);
      expect(await standing(owner('two'), input)).toEqual({ is: 'mine', position: '1' });
      const other = await standing(owner('one'), input);
      expect(other).toEqual({ is: 'taken', staleInMs: expect.any(Number) });
      const { staleInMs } = other as { staleInMs: number };
      expect(staleInMs).toBeGreaterThan(HOUR_MS);
      expect(staleInMs).toBeLessThanOrEqual(2 * HOUR_MS);
    });

    test('the next owner learns how long an input has failed, until its position moves', async () => {
      const { owner, readable, commit } = await setUp();
      const input = inputOf('a');
      const giveBack = async (token: string, to: string, failingMs?: number): Promise<Readable> => {
        const sent = send(input, await readable(owner(token), input), to, 'waiting', []);
        await commit(owner(token), [{ ...sent, move: { ...sent.move, failingMs } }]);
        return readable(owner(`${token}+`), input);
      };
      const about = (ms: number) => ({ is: 'mine', position: '1', failingMs: expect.closeTo(ms, -5) });
      expect(await giveBack('one', '1', HOUR_MS)).toEqual(about(HOUR_MS));
      expect(await giveBack('one+', '1', 2 * HOUR_MS)).toEqual(about(2 * HOUR_MS));
      expect(await giveBack('one++', '2')).toEqual({ is: 'mine', position: '2' });
    });

    test('a position moves only from where it is', async () => {
      const { owner, readable, commit } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(3)];
      const by = owner('one');
      await commit(by, [send(input, await readable(by, input), '1', 'reading', numbers.slice(0, 1))]);
      const second = send(input, { is: 'mine', position: '1' }, '2', 'reading', numbers.slice(1, 2));
      expect(await commit(by, [second])).toEqual(['a']);
      expect(await commit(by, [second])).toEqual([]);
      const gap = send(input, { is: 'mine', position: '7' }, '9', 'reading', unique(1));
      expect(await commit(by, [gap])).toEqual([]);
      const end = send(input, { is: 'mine', position: '2' }, '3', 'done', numbers.slice(2));
      expect(await commit(by, [end])).toEqual(['a']);
      expect(await stored(numbers)).toEqual(numbers);
    });

    test('a stale owner loses its input, and can commit no more of it', async () => {
      const { owner, standing, readable, commit } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(2)];
      const old = owner('old');
      await commit(old, [send(input, await readable(old, input), '1', 'reading', numbers.slice(0, 1))]);
      const taker = owner('taker');
      // With a time-out of zero, every owner is stale.
      expect(await standing(owner('taker', 0), input)).toEqual({ is: 'mine', position: '1' });
      const rest = send(input, { is: 'mine', position: '1' }, '2', 'done', numbers.slice(1));
      expect(await commit(old, [rest])).toEqual([]);
      expect(await commit(taker, [rest])).toEqual(['a']);
      expect(await stored(numbers)).toEqual(numbers);
    });

    test('of two workers that take over at once, one gets the input', async () => {
      const { owner, readable, commit } = await setUp();
      const inputs = Array.from({ length: 20 }, (_, at) => inputOf(`input ${at}`));
      const old = owner('old');
      for (const input of inputs) await commit(old, [send(input, await readable(old, input), '1', 'reading', [])]);
      await until(async () => {
        // The time-out must let the old owner become stale soon, but keep the winner of the race fresh.
        const keys = inputs.map(keyOf);
        const [one, two] = [owner('one', 200), owner('two', 200)];
        const found = await Promise.all([
          under.sink.open(one, keys, false),
          under.other.open(two, [...keys].reverse(), false),
        ]);
        const owners = keys.map((key) => found.filter(({ standings }) => standings.get(key)?.is === 'mine').length);
        expect(Math.max(...owners)).toBeLessThanOrEqual(1);
        return owners.every((count) => count === 1);
      });
    });

    test('an input that its worker let go is taken over at once', async () => {
      const { owner, standing, readable, commit } = await setUp();
      const input = inputOf('a');
      await commit(owner('one'), [send(input, await readable(owner('one'), input), '1', 'waiting', unique(1))]);
      expect(await standing(owner('two'), input)).toEqual({ is: 'mine', position: '1' });
      expect(await standing(owner('three'), input)).toMatchObject({ is: 'taken' });
    });

    test('a dead input keeps its position and its error, and can be revived', async () => {
      const { pipeline, owner, standing, readable, commit } = await setUp();
      const input = inputOf('a\0b');
      const by = owner('one');
      const move = send(input, await readable(by, input), '1', 'dead', unique(1), 'line 2 is no JSON \0');
      expect(await commit(by, [move])).toEqual(['a\0b']);
      expect(await standing(by, input)).toEqual({ is: 'dead' });
      const [listed] = await under.sink.list(pipeline, { state: 'dead', limit: 10 });
      expect(listed).toMatchObject({ id: keyOf(input), state: 'dead', position: '1', records: 1, input });
      expect(listed!.error).toContain('line 2 is no JSON');
      expect(await standing(by, input, true)).toEqual({ is: 'mine', position: '1', wasDead: true });
      expect(await under.sink.list(pipeline, { state: 'dead', limit: 10 })).toEqual([]);
    });

    test('an input that is lost drops out alone', async () => {
      const { owner, readable, commit } = await setUp();
      const inputs = ['a', 'b', 'c'].map(inputOf);
      const [one, two] = [owner('one'), owner('two')];
      const numbers = unique(3);
      const moves: Sent[] = [];
      for (const [at, input] of inputs.entries()) {
        moves.push(send(input, await readable(one, input), '1', 'done', [numbers[at]!]));
      }
      const stolen = unique(1);
      await commit(two, [send(inputs[1]!, await readable(two, inputs[1]!), '1', 'reading', stolen)]);
      expect(await commit(one, moves)).toEqual(['a', 'c']);
      expect(await stored([...numbers, ...stolen])).toEqual([numbers[0], numbers[2], stolen[0]]);
    });

    test.each([
      [
        'throws',
        () => {
          throw new Error('no such column');
        },
      ],
      [
        'rejects',
        async () => {
          throw new Error('no such column');
        },
      ],
    ])('nothing is stored when write %s', async (_how, fail) => {
      const { owner, standing, readable } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(1)];
      const by = owner('one');
      const { move } = send(input, await readable(by, input), '1', 'done', numbers);
      const failing = under.sink.commit(by, [move], (transaction) => {
        const written = under.insert(transaction, numbers);
        return written instanceof Promise ? written.then(fail) : fail();
      });
      await expect(failing).rejects.toThrow(WriteError);
      await expect(failing).rejects.toThrow('no such column');
      expect(await stored(numbers)).toEqual([]);
      expect((await standing(by, input)).is).toBe('new');
    });

    test.each(['returned', 'thrown'])('the transaction refuses all calls after write has %s', async (how) => {
      const { owner, readable } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(1)];
      const { move } = send(input, await readable(owner('one'), input), '1', 'done', []);
      const kept: T[] = [];
      const committing = under.sink.commit(owner('one'), [move], (transaction) => {
        kept.push(transaction);
        if (how === 'thrown') throw new Error('no');
      });
      await committing.catch(() => {});
      await expect(async () => under.insert(kept[0]!, numbers)).rejects.toThrow('the transaction has ended');
      expect(await stored(numbers)).toEqual([]);
    });

    test('a write that hangs is rolled back, and cannot go on later', async () => {
      const { owner, readable, commit } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(2)];
      const sent = send(input, await readable(owner('one'), input), '1', 'done', []);
      const kept: T[] = [];
      // On a busy machine, the time-out may strike before `write` is called.
      await until(async () => {
        const hanging = under.sink.commit(owner('one', 100), [sent.move], async (transaction) => {
          kept.push(transaction);
          await under.insert(transaction, numbers.slice(0, 1));
          await new Promise(() => {});
        });
        return (await hanging.catch((error: unknown) => error)) instanceof WriteError;
      });
      await expect(async () => under.insert(kept.at(-1)!, numbers.slice(1))).rejects.toThrow(
        'the transaction has ended',
      );
      expect(await commit(owner('one'), [sent])).toEqual(['a']);
      expect(await stored(numbers)).toEqual([]);
    });

    test('rejects are stored with their commit, byte for byte and once', async () => {
      const { pipeline, owner, readable, commit } = await setUp();
      const input = inputOf('a');
      const sent = send(input, await readable(owner('one'), input), '2', 'done', []);
      const data = Buffer.from([0, 255, 92, 34]);
      sent.move = { ...sent.move, rejects: [{ error: 'it is bad', data, next: '1' }] };
      const failing = under.sink.commit(owner('one'), [sent.move], () => Promise.reject(new Error('no')));
      await expect(failing).rejects.toThrow(WriteError);
      for (const passed of [['a'], []]) expect(await commit(owner('one'), [sent])).toEqual(passed);
      expect(await under.rejects(pipeline)).toEqual([{ name: 'a', position: '1', error: 'it is bad', data }]);
    });

    test('partly stored inputs are found by their names', async () => {
      const { pipeline, owner, readable, commit } = await setUp();
      const long = randomBytes(3_000).toString('hex');
      const cases = [
        [long, 'dead', 1],
        ['done', 'done', 1],
        ['empty', 'waiting', 0],
        ['unread', 'dead', 0],
        ['other', 'dead', 1],
      ] as const;
      for (const [name, state, records] of cases) {
        await commit(owner('one'), [
          send(inputOf(name), await readable(owner('one'), inputOf(name)), '1', state, unique(records)),
        ]);
      }
      const rejected = inputOf(`${long} with a reject`);
      const sent = send(rejected, await readable(owner('one'), rejected), '3', 'done', unique(2));
      sent.move = { ...sent.move, rejects: [{ error: 'it is bad', data: Buffer.from('x'), next: '1' }] };
      await commit(owner('one'), [sent]);
      expect(await under.sink.partlyStored(pipeline, [long, 'done', 'empty'])).toMatchObject([
        { name: long, records: 1 },
      ]);
      expect(await under.sink.partlyStored(pipeline, ['unread'])).toMatchObject([{ state: 'dead', records: 0 }]);
      expect(await under.sink.partlyStored(pipeline, [rejected.name])).toMatchObject([{ state: 'done', records: 2 }]);
    });

    test('write is not called when nothing passed', async () => {
      const { owner, readable, commit } = await setUp();
      const input = inputOf('a');
      const from = await readable(owner('one'), input);
      await commit(owner('two'), [send(input, await readable(owner('two'), input), '1', 'done', [])]);
      const { move } = send(input, from, '1', 'done', unique(1));
      const passed = await under.sink.commit(owner('one'), [move], () => expect.unreachable());
      expect(passed.size).toBe(0);
    });

    test('workers that commit the same inputs in another order do not block each other', async () => {
      const { owner, readable, commit } = await setUp();
      const inputs = Array.from({ length: 50 }, (_, at) => inputOf(`input ${at}`));
      const numbers = unique(inputs.length);
      const [one, two] = [owner('one'), owner('two')];
      const moves: Sent[] = [];
      for (const [at, input] of inputs.entries()) {
        moves.push(send(input, await readable(one, input), '1', 'done', [numbers[at]!]));
      }
      const passed = await Promise.all([commit(one, moves), commit(two, [...moves].reverse(), under.other)]);
      expect(passed.flat()).toHaveLength(inputs.length);
      expect(await stored(numbers)).toEqual(numbers);
    });

    test('only inputs that are done are forgotten, by age and by count', async () => {
      const { pipeline, owner, standing, readable, commit } = await setUp();
      const by = owner('one');
      const states = ['done', 'done', 'done', 'reading', 'waiting', 'dead'] as const;
      for (const [at, state] of states.entries()) {
        const input = inputOf(`${state} ${at}`);
        await commit(by, [send(input, await readable(by, input), '1', state, [], state === 'dead' ? 'broken' : null)]);
      }
      const left = async () => (await under.sink.list(pipeline, { limit: 10 })).map(({ name }) => name).sort();
      expect(await under.sink.prune(pipeline, keep(HOUR_MS, 10), 100)).toBe(0);
      expect(await under.sink.prune(pipeline, { ...keep(HOUR_MS, 1), leastMs: HOUR_MS }, 100)).toBe(0);
      expect(await under.sink.prune(pipeline, keep(HOUR_MS, 1), 1)).toBe(1);
      expect(await under.sink.prune(pipeline, keep(HOUR_MS, 1), 100)).toBe(1);
      expect(await left()).toHaveLength(4);
      expect(await under.sink.prune(pipeline, keep(0), 100)).toBe(1);
      expect(await left()).toEqual(['dead 5', 'reading 3', 'waiting 4']);
      expect((await standing(by, inputOf('done 0'))).is).toBe('new');
    });

    test('a worker that was away while an input was done and forgotten cannot store it again', async () => {
      const { pipeline, owner, readable, commit } = await setUp();
      const [input, numbers] = [inputOf('a'), unique(1)];
      const [away, quick] = [owner('away'), owner('quick')];
      const from = await readable(away, input);
      await commit(quick, [send(input, await readable(quick, input), '1', 'done', numbers)]);
      expect(await under.sink.prune(pipeline, keep(0), 100)).toBe(1);
      expect(await commit(away, [send(input, from, '1', 'done', numbers)])).toEqual([]);
      expect(await stored(numbers)).toEqual(numbers);
      // A message that arrives after its input was forgotten counts as a new input.
      const late = { ...send(input, from, '1', 'done', numbers) };
      late.move = { ...late.move, since: asked + 3 * HOUR_MS };
      expect(await commit(away, [late])).toEqual(['a']);
    });

    test('an input that is named again is remembered from then on', async () => {
      const { pipeline, owner, standing, readable, commit } = await setUp();
      const [by, input] = [owner('one'), inputOf('a')];
      await commit(by, [send(input, await readable(by, input), '1', 'done', [])]);
      const updatedAt = async () => (await under.sink.list(pipeline, { limit: 1 }))[0]!.updatedAt;
      const endedAt = await updatedAt();
      await vi.waitFor(async () => {
        expect(await standing(owner('two', 0), input)).toEqual({ is: 'done' });
        expect(await updatedAt()).toBeGreaterThan(endedAt);
      });
    });

    test('inputs are listed by state, a page at a time', async () => {
      const { pipeline, owner, readable, commit } = await setUp();
      const by = owner('one');
      const inputs = Array.from({ length: 5 }, (_, at) => inputOf(`input ${at}`));
      for (const input of inputs) await commit(by, [send(input, await readable(by, input), '7', 'reading', unique(2))]);
      const first = await under.sink.list(pipeline, { state: 'reading', limit: 3 });
      const second = await under.sink.list(pipeline, { state: 'reading', limit: 3, after: first.at(-1)!.id });
      expect([...first, ...second].map(({ id }) => id)).toEqual(inputs.map(keyOf).sort());
      expect(first[0]).toMatchObject({ state: 'reading', position: '7', records: 2, error: null });
      expect(Math.abs(Date.now() - first[0]!.updatedAt)).toBeLessThan(HOUR_MS);
      expect(await under.sink.list(pipeline, { state: 'done', limit: 3 })).toEqual([]);
    });

    test('pipelines do not share inputs', async () => {
      const [one, two] = [await setUp(), await setUp()];
      const input = inputOf('a');
      const from = await one.readable(one.owner('worker'), input);
      await one.commit(one.owner('worker'), [send(input, from, '1', 'done', [])]);
      expect((await two.standing(two.owner('worker'), input)).is).toBe('new');
    });

    const stored = async (of: readonly number[]): Promise<readonly number[]> => {
      const all = await under.numbers();
      return all.filter((number) => of.includes(number)).sort((a, b) => a - b);
    };
  });
}

/** A move of an input's position, with the records that it stores. */
interface Sent {
  move: Move;
  readonly numbers: readonly number[];
}

const inputOf = (name: string): Input => ({ identity: ['test', name], name, source: { path: name } });

const send = (
  input: Input,
  from: Readable,
  to: string,
  state: Move['state'],
  numbers: readonly number[],
  error: string | null = null,
): Sent => ({
  move: { key: keyOf(input), input, from, since: asked, to, state, error, records: numbers.length, rejects: [] },
  numbers,
});

/** The database's time at the last lookup of an input. */
let asked = 0;

const keep = (keepMs: number, keepInputs = Number.POSITIVE_INFINITY): Keep => ({ keepMs, keepInputs, leastMs: 0 });

let last = 0;
const unique = (count: number): number[] => Array.from({ length: count }, () => ++last);

async function until(isSo: () => Promise<boolean>): Promise<void> {
  while (!(await isSo()));
}
