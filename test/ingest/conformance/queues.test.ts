import { describe } from 'vitest';
import { openQueue } from '../../../src/index.ts';
import { sqs } from '../../../src/ingest/queues/sqs.ts';
import { topic } from '../../../src/ingest/queues/topic.ts';
import { elasticMqFault, sqsOf, startElasticMq } from '../../support/aws.ts';
import { queueConformance } from './queue.ts';

queueConformance('topics of Ebbmark', async () => {
  const queue = await openQueue({ store: 'sqlite::memory:' });
  return {
    open: async (name) => ({
      queue: topic(queue, name),
      other: topic(queue, name),
      send: (payloads) =>
        queue.enqueue(
          name,
          payloads.map((payload) => ({ payload })),
        ),
    }),
    stop: () => queue.stop(),
  };
});

const fault = await elasticMqFault();

describe.skipIf(fault !== null)(`SQS${fault === null ? '' : ` (not: ${fault})`}`, () => {
  queueConformance('queues of ElasticMQ', async () => {
    const server = await startElasticMq();
    const client = sqsOf(server);
    return {
      open: async (QueueName) => {
        const { QueueUrl: queueUrl = '' } = await client.createQueue({ QueueName });
        return {
          queue: sqs({ queueUrl, client }),
          other: sqs({ queueUrl, client }),
          send: async (payloads) => {
            for (let from = 0; from < payloads.length; from += 10) {
              const Entries = payloads.slice(from, from + 10).map((MessageBody, i) => ({ Id: `${i}`, MessageBody }));
              await client.sendMessageBatch({ QueueUrl: queueUrl, Entries });
            }
          },
        };
      },
      stop: () => server.stop(),
    };
  });
});
