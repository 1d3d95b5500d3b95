/**
 * Simulates pipelines in several processes on a virtual clock. A seed determines the whole run. The pipeline and the
 * sink are the production code, on SQLite in memory.
 */
import Database from 'better-sqlite3';
import { type BadStep, type Input, keyOf, Pipeline, type Step, UnrecoverableError } from '../../../src/ingest/index.ts';
import { sqlite } from '../../../src/ingest/sqlite/index.ts';
import { SeededRandom } from '../../../src/testing/seeded-random.ts';
import { Timeline } from '../../../src/testing/timeline.ts';
import { Crash, SimulatedDatabase } from './database.ts';
import { Host } from './host.ts';
import { SimulatedQueue } from './queue.ts';

const SECOND_MS = 1_000;
const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/** The length of the phase with faults. */
const TROUBLE_MS = HOUR_MS;
/** The deadline for all work after faults have stopped. */
const REST_MS = 4 * HOUR_MS;
/** The time for which the sink remembers finished inputs. All duplicates arrive within it. */
const KEEP_MS = 15 * MINUTE_MS;
const HOSTS = 3;

/** One version of an object. */
interface Content {
  readonly input: Input;
  readonly records: readonly string[];
  /** A record that the reader or `write` rejects until the final redrive. Null if all records are good. */
  readonly bad: { readonly at: number; readonly by: 'read' | 'parse' | 'write' | 'crash' } | null;
  /** True once the object is overwritten. Its unread records are then lost. */
  isReplaced: boolean;
}

export interface Simulated {
  readonly violations: readonly string[];
  readonly records: number;
  readonly steps: number;
}

export async function simulate(seed: number): Promise<Simulated> {
  const violations: string[] = [];
  const complain = (what: string): void => {
    if (violations.length < 10) violations.push(`at ${(time.now / SECOND_MS).toFixed(1)} s: ${what}`);
  };
  const seeds = new SeededRandom(seed);
  const stream = () => new SeededRandom(seeds.next() * 2 ** 32);
  const random = stream();
  const upTo = (most: number): number => Math.floor(random.next() * (most + 1));
  /** Draws a duration that is usually short and sometimes very long. */
  const anyMs = (least: number, most: number): number => least * (most / least) ** random.next();
  const chance = (share: number): number => (random.next() < 0.5 ? 0 : random.next() * share);
  const time = new Timeline();

  // The table of records has no unique key, so that duplicates show.
  const database = new Database(':memory:');
  database.exec('CREATE TABLE records (id TEXT)');
  const insert = database.prepare('INSERT INTO records VALUES (?)');
  const sink = new SimulatedDatabase(
    sqlite(database, { now: () => Math.floor(time.now) }),
    time,
    stream(),
    { unknown: chance(0.4), failure: chance(0.2), slow: chance(0.05), silence: chance(0.02) },
    complain,
  );

  // Create the objects and their messages.
  const contents = new Map<string, Content>();
  const lateShare = chance(0.5);
  const queue = new SimulatedQueue(
    time,
    stream(),
    { lostReceive: chance(0.2), lostAcknowledgement: chance(0.5), failure: chance(0.2), leak: chance(0.01) },
    complain,
    // A message may be late, but only while the sink still remembers its input.
    (payload) => (isReading(payload) && random.next() < lateShare ? anyMs(MINUTE_MS, HOUR_MS) : 0),
  );
  const isReading = (name: string): boolean =>
    database
      .prepare(`SELECT 1 FROM ebbmark_inputs WHERE id = ? AND state = 'reading'`)
      .get(keyOf(contents.get(name)!.input)) !== undefined;
  let isMended = false;
  let toCome = 0;
  const put = (object: string, version: number): void => {
    toCome--;
    const name = `${object} v${version}`;
    const records = Array.from({ length: random.next() < 0.1 ? 0 : upTo(60) }, (_, at) => `${name} ${at}`);
    const isBad = records.length > 0 && random.next() < 0.15;
    contents.set(name, {
      input: { identity: [object, String(version)], name, source: name },
      records,
      bad: isBad
        ? { at: upTo(records.length - 1), by: (['read', 'parse', 'write', 'crash'] as const)[upTo(3)]! }
        : null,
      isReplaced: false,
    });
    const old = contents.get(`${object} v${version - 1}`);
    if (old !== undefined) old.isReplaced = true;
    const copies = random.next() < 0.3 ? 2 : 1;
    for (let copy = 0; copy < copies; copy++) queue.send(name, copy * anyMs(10, 5 * MINUTE_MS));
  };
  const objects = 4 + upTo(12);
  let at = 0;
  for (let object = 0; object < objects; object++) {
    const name = `object ${object}`;
    // Messages arrive in bursts.
    if (random.next() < 0.3) at = random.next() * 0.8 * TROUBLE_MS;
    toCome++;
    time.after(at, () => {
      put(name, 1);
      if (random.next() > 0.2) return;
      toCome++;
      time.after(anyMs(SECOND_MS, 20 * MINUTE_MS), () => put(name, 2));
    });
  }

  // Only a pause between an input's look-up and its first commit can make a forgotten input look new. That window lasts
  // seconds, so pauses at random times rarely hit it. This fault aims at it, and no kill ends the process meanwhile.
  let frozenUntil = 0;
  const freezes = new SeededRandom(seed + 2 ** 31);
  const mayFreeze = (host: Host): void => {
    if (host !== pipelines[0]?.host || time.now > TROUBLE_MS || freezes.next() > 0.05) return;
    host.pause(KEEP_MS * (1 + 2 * freezes.next()));
    frozenUntil = host.pausedUntil;
  };

  const readFault = chance(0.1);
  const stall = chance(0.02);
  const badRecords = random.next() < 0.5 ? 'dead' : 'reject';
  const batchRecords = 1 + upTo(20);
  const start = (host: Host): Pipeline<string, Database.Database> => {
    const pipeline = new Pipeline<string, Database.Database>({
      name: 'simulated',
      from: queue.portOf(host),
      messages: ({ payload }) => ({ inputs: [contents.get(payload as string)!.input] }),
      read: {
        async *read(input, from) {
          const { records, bad, isReplaced } = contents.get(input.source as string)!;
          if (from === null) mayFreeze(host);
          for (let at = Number(from ?? 0); at < records.length;) {
            await new Promise<void>((resolve) => void host.run(random.next() * 2_000, resolve));
            if (isReplaced || contents.get(input.source as string)!.isReplaced) {
              throw new UnrecoverableError('the object has changed');
            }
            if (random.next() < readFault) throw new Error('the object cannot be read just now');
            if (time.now < TROUBLE_MS && random.next() < stall) await new Promise(() => {});
            const steps: (Step<string> | BadStep)[] = [];
            for (const end = at + 1 + upTo(9); at < Math.min(end, records.length); at++) {
              if (bad?.by === 'read' && bad.at === at && !isMended) {
                if (steps.length > 0) yield steps;
                throw new UnrecoverableError(`record ${at} is broken`);
              }
              const [record, next] = [records[at]!, String(at + 1)];
              const isBad = bad?.by === 'parse' && bad.at === at && !isMended;
              steps.push(
                isBad ? { error: 'it is broken', data: Buffer.from(JSON.stringify(record)), next } : { record, next },
              );
            }
            yield steps;
          }
        },
      },
      into: sink.portOf(host),
      write(records) {
        for (const record of records) {
          const { bad } = contents.get(record.slice(0, record.lastIndexOf(' ')))!;
          if (bad !== null && record.endsWith(` ${bad.at}`) && !isMended) {
            throw bad.by === 'crash' ? new Crash() : new Error(`${record} is refused`);
          }
          insert.run(record);
        }
      },
      badRecords,
      batch: { records: batchRecords, ms: 500 },
      concurrency: 1 + upTo(3),
      prefetch: 1 + upTo(7),
      retryMs: 10 * MINUTE_MS,
      keepMs: KEEP_MS,
      log: { info() {}, warn() {}, error() {} },
      environment: host.environment,
    });
    return pipeline;
  };

  // Start the processes, and schedule their faults.
  let isOver = false;
  const pipelines: { host: Host; pipeline: Pipeline<string, Database.Database> }[] = [];
  const boot = (index: number): void => {
    const host = new Host(time, stream());
    const pipeline = start(host);
    pipelines[index] = { host, pipeline };
    pipeline.run().catch((error: unknown) => complain(`run failed: ${error}`));
  };
  const trouble = (index: number): void => {
    time.after(anyMs(SECOND_MS, HOUR_MS / 2), () => {
      if (time.now > TROUBLE_MS) return;
      if (index === 0 && time.now < frozenUntil) return trouble(index);
      const { host, pipeline } = pipelines[index]!;
      const what = random.next();
      // The first process may pause until the others have finished its inputs and the sink has forgotten them.
      if (what < 0.4) host.pause(anyMs(MINUTE_MS, index === 0 ? HOUR_MS : 6 * MINUTE_MS));
      else if (what < 0.5) sink.downUntil = time.now + anyMs(SECOND_MS, 5 * MINUTE_MS);
      else {
        const isKilled = what < 0.85;
        if (!isKilled) void pipeline.drain();
        // A process that drains is killed if it takes too long.
        time.after(isKilled ? 0 : 30 * SECOND_MS, () => {
          host.isDead = true;
          time.after(anyMs(SECOND_MS, 2 * MINUTE_MS), () => boot(index));
        });
        time.after(3 * MINUTE_MS, () => trouble(index));
        return;
      }
      trouble(index);
    });
  };
  for (let index = 0; index < HOSTS; index++) {
    boot(index);
    trouble(index);
  }

  // Stop all faults, repair the bad records, and redrive the dead inputs.
  time.after(TROUBLE_MS, () => {
    queue.faults = { lostReceive: 0, lostAcknowledgement: 0, failure: 0, leak: 0 };
    sink.faults = { unknown: 0, failure: 0, slow: 0, silence: 0 };
  });
  const isSettled = (): boolean => time.now > TROUBLE_MS && toCome === 0 && queue.isEmpty;
  const redrive = async (): Promise<void> => {
    isMended = true;
    await start(new Host(time, stream())).redrive();
    isOver = true;
  };
  let isRedriving = false;
  /** Pending promise callbacks and commits must run before the clock moves on to a time-out. */
  const settle = async (): Promise<void> => {
    do await turn();
    while (sink.pendingCommits > 0);
  };
  await settle();
  while (!isOver && time.step()) {
    await settle();
    if (time.now > TROUBLE_MS + REST_MS) {
      complain(`it is not done: ${queue.isEmpty ? 'a redrive hangs' : 'messages are left'}`);
      break;
    }
    if (!isRedriving && isSettled()) {
      isRedriving = true;
      void redrive();
      await settle();
    }
  }

  // Each record must be stored exactly once, or as a reject if it is bad. Records of an overwritten version may be missing.
  const stored = new Map<string, number>();
  for (const id of database.prepare('SELECT id FROM records').pluck().all() as string[]) {
    stored.set(id, (stored.get(id) ?? 0) + 1);
  }
  for (const json of database.prepare('SELECT CAST(data AS TEXT) FROM ebbmark_rejects').pluck().all() as string[]) {
    const id = JSON.parse(json) as string;
    const { bad, records } = contents.get(id.slice(0, id.lastIndexOf(' ')))!;
    if (bad === null || records[bad.at] !== id) complain(`${id} is rejected, though it is good`);
    stored.set(id, (stored.get(id) ?? 0) + 1);
  }
  let records = 0;
  for (const content of contents.values()) {
    for (const id of content.records) {
      const times = stored.get(id) ?? 0;
      records += times;
      if (times > 1) complain(`${id} is stored ${times} times`);
      if (times === 0 && !content.isReplaced) complain(`${id} is missing`);
    }
  }
  database.close();
  return { violations, records, steps: time.steps };
}

/** Lets all pending promise callbacks run. */
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
