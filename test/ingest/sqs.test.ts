/**
 * Tests the behaviour that only SQS has: the number of calls for each message, and the limit on visibility time-outs.
 */
import type { SQS } from '@aws-sdk/client-sqs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Message, QueuePort } from '../../src/ingest/ports.ts';
import { type SqsCalls, sqs } from '../../src/ingest/queues/sqs.ts';
import { type AwsServer, elasticMqFault, sqsOf, startElasticMq } from '../support/aws.ts';

const fault = await elasticMqFault();
const never = new AbortController().signal;

it('refuses invalid options, with an example', () => {
  const client = {} as SqsCalls;
  expect(() => sqs({ queueUrl: 'uploads', client })).toThrow('/queueUrl: "uploads" is not an address');
  expect(() => sqs({ queueUrl: 'http://127.0.0.1/uploads', client })).toThrow("new SQS({ region: 'eu-west-1' })");
});

describe.skipIf(fault !== null)(`SQS${fault === null ? '' : ` (not: ${fault})`}`, () => {
  let server: AwsServer;
  let client: SQS;
  beforeAll(async () => {
    server = await startElasticMq();
    client = sqsOf(server);
  }, 600_000);
  afterAll(() => server?.stop());

  /** A queue with messages `0`, `1`, …, and a client that counts calls. */
  async function queueOf(name: string, messages: number) {
    const { QueueUrl: queueUrl = '' } = await client.createQueue({ QueueName: name });
    for (let from = 0; from < messages; from += 10) {
      const Entries = Array.from({ length: Math.min(10, messages - from) }, (_, i) => ({
        Id: String(i),
        MessageBody: String(from + i),
        MessageAttributes: { traceparent: { DataType: 'String', StringValue: `trace ${from + i}` } },
      }));
      await client.sendMessageBatch({ QueueUrl: queueUrl, Entries });
    }
    let calls = 0;
    const counted = new Proxy(client, {
      get: (target, method: keyof SQS) => {
        calls++;
        return (target[method] as (...args: unknown[]) => unknown).bind(target);
      },
    });
    // The adapter's validation of the client sends no request.
    const queue = sqs({ queueUrl, client: counted });
    calls = 0;
    return { queue, calls: () => calls };
  }

  const receiveAll = async (queue: QueuePort, messages: number): Promise<readonly Message[]> => {
    const all: Message[] = [];
    while (all.length < messages) all.push(...(await queue.receive(100, 60_000, never)));
    return all;
  };
  const receipts = (messages: readonly Message[]): readonly string[] => messages.map(({ receipt }) => receipt);

  it('messages bring their text, their attributes and their attempt', async () => {
    const { queue } = await queueOf('attributes', 1);
    const [message] = await queue.receive(1, 60_000, never);
    expect(message).toEqual({
      receipt: expect.any(String),
      id: expect.any(String),
      payload: '0',
      attempt: 1,
      metadata: { traceparent: 'trace 0' },
    });
    await queue.release([message!.receipt], 0);
    expect(await queue.receive(1, 60_000, never)).toMatchObject([{ id: message!.id, attempt: 2 }]);
  });

  it('a message that is sent again keeps the id in its attribute', async () => {
    const { QueueUrl = '' } = await client.createQueue({ QueueName: 'ids' });
    const MessageAttributes = { key: { DataType: 'String', StringValue: 'order-1' } };
    for (let i = 0; i < 2; i++) await client.sendMessage({ QueueUrl, MessageBody: '1', MessageAttributes });
    const { MessageId } = await client.sendMessage({ QueueUrl, MessageBody: '2' });
    const messages = await receiveAll(sqs({ queueUrl: QueueUrl, client, idAttribute: 'key' }), 3);
    expect(messages.map(({ id }) => id).sort()).toEqual([MessageId, 'order-1', 'order-1'].sort());
    expect(messages.filter(({ warning }) => warning)).toMatchObject([
      { id: MessageId, warning: expect.stringContaining('no text attribute "key"') },
    ]);
  });

  it('needs at most one call for four messages', async () => {
    const { queue, calls } = await queueOf('calls', 500);
    const all = await receiveAll(queue, 500);
    expect(new Set(all.map(({ payload }) => payload)).size).toBe(500);
    // Settle each message separately, as a pipeline may.
    const refused = await Promise.all(receipts(all).map((receipt) => queue.acknowledge([receipt])));
    expect(refused.flat()).toEqual([]);
    expect(calls() / 500).toBeLessThanOrEqual(0.25);
  });

  it('names the receipts that were refused, and no others', async () => {
    const { queue } = await queueOf('refused', 12);
    const all = receipts(await receiveAll(queue, 12));
    expect(await queue.acknowledge(all.slice(0, 6))).toEqual([]);
    expect(await queue.modifyDeadlines(['no receipt', ...all.slice(6)], 60_000)).toEqual(['no receipt']);
  });

  it('asks for no more than the 12 hours that SQS allows', async () => {
    const { queue } = await queueOf('hours', 1);
    const [message] = await queue.receive(1, 24 * 3_600_000, never);
    expect(await queue.modifyDeadlines([message!.receipt], 24 * 3_600_000)).toEqual([]);
  });

  it('aborts a long poll, and reports a deleted queue', async () => {
    const { queue } = await queueOf('stop', 0);
    const stop = new AbortController();
    const receiving = queue.receive(10, 600_000, stop.signal);
    stop.abort();
    // Without the abort, the call would wait for 20 s.
    const began = performance.now();
    expect(await receiving).toEqual([]);
    expect(performance.now() - began).toBeLessThan(15_000);
    const gone = sqs({ queueUrl: `${server.url}/000000000000/gone`, client });
    await expect(gone.receive(1, 60_000, never)).rejects.toThrow();
    await expect(gone.acknowledge(['x'])).rejects.toThrow();
  });
});
