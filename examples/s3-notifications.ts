/**
 * Creates a queue that gets a message for each new object in a bucket, and prints the address of the queue:
 * `npx tsx examples/s3-notifications.ts BUCKET`
 *
 * After five failed deliveries, a message goes to a second queue for dead letters.
 */
import { S3 } from '@aws-sdk/client-s3';
import { SQS } from '@aws-sdk/client-sqs';

const [s3, sqs] = [new S3(), new SQS()];
const bucket = process.argv[2] ?? '';
const name = bucket.replaceAll('.', '-');

async function createQueue(QueueName: string): Promise<{ readonly url: string; readonly arn: string }> {
  const { QueueUrl = '' } = await sqs.createQueue({ QueueName, Attributes: { MessageRetentionPeriod: '1209600' } });
  const { Attributes } = await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ['QueueArn'] });
  return { url: QueueUrl, arn: Attributes?.QueueArn ?? '' };
}

const dead = await createQueue(`${name}-dead`);
const queue = await createQueue(name);
const mayNotify = {
  Effect: 'Allow',
  Principal: { Service: 's3.amazonaws.com' },
  Action: 'sqs:SendMessage',
  Resource: queue.arn,
  Condition: { ArnEquals: { 'aws:SourceArn': `arn:aws:s3:::${bucket}` } },
};
await sqs.setQueueAttributes({
  QueueUrl: queue.url,
  Attributes: {
    Policy: JSON.stringify({ Version: '2012-10-17', Statement: [mayNotify] }),
    RedrivePolicy: JSON.stringify({ deadLetterTargetArn: dead.arn, maxReceiveCount: 5 }),
  },
});

// S3 replaces the whole configuration, so the existing one must be sent again.
const {
  $metadata,
  QueueConfigurations = [],
  ...others
} = await s3.getBucketNotificationConfiguration({ Bucket: bucket });
await s3.putBucketNotificationConfiguration({
  Bucket: bucket,
  NotificationConfiguration: {
    ...others,
    QueueConfigurations: [...QueueConfigurations, { QueueArn: queue.arn, Events: ['s3:ObjectCreated:*'] }],
  },
});
console.log(queue.url);
