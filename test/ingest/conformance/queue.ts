import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { Message, QueuePort } from '../../../src/ingest/ports.ts';

/** An empty queue under test. */
export interface QueueUnderTest {
  readonly queue: QueuePort;
  /** A second connection to the same queue, as another process would have. */
  readonly other: QueuePort;
  send(payloads: readonly string[]): Promise<unknown>;
}

const HOUR_MS = 3_600_000;
/** At least two seconds, because queues may round deadlines to whole seconds. */
const SHORT_MS = 2_000;
const ROUNDED_MS = 1_000;

/** The conformance suite for queue adapters. Each adapter's test file supplies only a factory. */
export function queueConformance(
  name: string,
  start: () => Promise<{ open(name: string): Promise<QueueUnderTest>; stop(): Promise<unknown> }>,
): void {
  describe(name, () => {
    let server: Awaited<ReturnType<typeof start>>;
    let queues = 0;
    beforeAll(async () => {
      server = await start();
    }, 600_000);
    afterAll(() => server?.stop());
    const open = () => server.open(`conformance-${++queues}`);
    const never = new AbortController().signal;

    /** Receives until it has `count` messages. */
    const take = async (queue: QueuePort, count: number, deadlineMs = HOUR_MS): Promise<readonly Message[]> => {
      const all: Message[] = [];
      while (all.length < count) all.push(...(await queue.receive(count - all.length, deadlineMs, never)));
      return all;
    };
    const receipts = (messages: readonly Message[]): readonly string[] => messages.map(({ receipt }) => receipt);
    /** Whether a queue has nothing to deliver. */
    const isEmpty = async (queue: QueuePort): Promise<boolean> =>
      (await queue.receive(10, HOUR_MS, AbortSignal.abort())).length === 0;

    test('every message is delivered once while its worker holds it', async () => {
      const { queue, other, send } = await open();
      const payloads = Array.from({ length: 250 }, (_, n) => `message ${n}`);
      await send(payloads);
      const [one, two] = await Promise.all([take(queue, 100), take(other, 150)]);
      const all = [...one, ...two];
      expect(all.map(({ payload }) => payload).sort()).toEqual(payloads.sort());
      expect(new Set(all.map(({ id }) => id)).size).toBe(250);
      expect(all.every(({ attempt }) => attempt === 1)).toBe(true);
      expect(await isEmpty(queue)).toBe(true);
      expect(await queue.acknowledge(receipts(one))).toEqual([]);
      expect(await other.acknowledge(receipts(two))).toEqual([]);
    });

    test('a message comes again after its deadline, and the old receipt is refused', async () => {
      const { queue, other, send } = await open();
      await send(['a']);
      const began = performance.now();
      const [first] = await take(queue, 1, SHORT_MS);
      const [second] = await take(other, 1);
      expect(performance.now() - began).toBeGreaterThan(SHORT_MS - ROUNDED_MS);
      expect(second).toMatchObject({ id: first!.id, payload: 'a', attempt: 2 });
      expect(await queue.acknowledge([first!.receipt])).toEqual([first!.receipt]);
      expect(await queue.modifyDeadlines([first!.receipt], HOUR_MS)).toEqual([first!.receipt]);
      expect(await other.acknowledge([second!.receipt])).toEqual([]);
    });

    test('a deadline can be extended and shortened', async () => {
      const { queue, other, send } = await open();
      await send(['a', 'b']);
      const both = await take(queue, 2, 5 * SHORT_MS);
      const [a, b] = [both.find(({ payload }) => payload === 'a')!, both.find(({ payload }) => payload === 'b')!];
      expect(await queue.modifyDeadlines([a.receipt], HOUR_MS)).toEqual([]);
      expect(await queue.modifyDeadlines([b.receipt], SHORT_MS)).toEqual([]);
      expect(await take(other, 1)).toMatchObject([{ payload: 'b' }]);
      expect(await queue.acknowledge([a.receipt])).toEqual([]);
    });

    test('a released message is redelivered, but not before its delay', async () => {
      const { queue, other, send } = await open();
      await send(['a']);
      const [first] = await take(queue, 1);
      await queue.release([first!.receipt], 0);
      const [second] = await take(other, 1);
      const began = performance.now();
      await other.release([second!.receipt], SHORT_MS);
      const [third] = await take(queue, 1);
      expect(performance.now() - began).toBeGreaterThan(SHORT_MS - ROUNDED_MS);
      expect([first!.id, second!.id]).toEqual([third!.id, third!.id]);
      await queue.acknowledge([third!.receipt]);
    });

    test('a worker that stops need not wait for messages', async () => {
      const { queue, send } = await open();
      const stop = new AbortController();
      const receiving = queue.receive(10, HOUR_MS, stop.signal);
      stop.abort();
      expect(await receiving).toEqual([]);
      await send(['a']);
      // The aborted call must not have hidden the message.
      expect(await take(queue, 1)).toMatchObject([{ payload: 'a', attempt: 1 }]);
    });

    test('empty batches are accepted', async () => {
      const { queue } = await open();
      expect(await queue.acknowledge([])).toEqual([]);
      expect(await queue.modifyDeadlines([], HOUR_MS)).toEqual([]);
      await queue.release([], 0);
    });
  });
}
