/**
 * Servers that speak like S3 and SQS, as child processes on loopback.
 *
 * - **moto** has both, and sends S3 notifications. Its queues are slow, and accept stale receipts.
 * - **ElasticMQ** has queues only. It is fast, and as strict with receipts as SQS.
 *
 * If a server cannot be installed, its tests are skipped. In CI they fail instead.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { S3 } from '@aws-sdk/client-s3';
import { SQS } from '@aws-sdk/client-sqs';
import { cachedPath, jarsOf, pythonPackages, works } from './installed.ts';

const MOTO_VERSION = '5.2.7';
const ELASTICMQ_VERSION = '1.7.1';
const START_MS = 120_000;

export interface AwsServer {
  readonly url: string;
  stop(): Promise<void>;
}

/** Why moto can't be used here, or null. In CI that is an error. */
export const motoFault = (): Promise<string | null> =>
  faultOf(`moto-${MOTO_VERSION}`, 'python3 and pip', async () => works('python3', '-m', 'pip', '--version'));

/** Why ElasticMQ can't be used here, or null. In CI that is an error. */
export const elasticMqFault = (): Promise<string | null> =>
  faultOf(`elasticmq-${ELASTICMQ_VERSION}`, 'Java and Maven', async () => works('mvn', '--version'));

export async function startMoto(): Promise<AwsServer> {
  const packages = await pythonPackages(`moto-${MOTO_VERSION}`, `moto[s3]==${MOTO_VERSION}`, 'flask', 'flask-cors');
  const environment = { PYTHONPATH: packages, PYTHONUNBUFFERED: '1' };
  return start(
    'python3',
    ['-m', 'moto.server', '-H', '127.0.0.1', '-p', '0'],
    environment,
    /Running on http:\/\/127\.0\.0\.1:(\d+)/,
  );
}

export async function startElasticMq(): Promise<AwsServer> {
  const jars = await jarsOf('elasticmq', 'org.elasticmq', 'elasticmq-server_2.13', ELASTICMQ_VERSION);
  const settings = {
    'rest-sqs.bind-hostname': '127.0.0.1',
    'rest-sqs.bind-port': '0',
    'rest-stats.enabled': 'false',
  };
  const properties = Object.entries(settings).map(([name, value]) => `-D${name}=${value}`);
  const args = ['-Xmx512m', ...properties, '-cp', join(jars, '*'), 'org.elasticmq.server.Main'];
  return start('java', args, {}, /bind address 127\.0\.0\.1:(\d+)/);
}

const credentials = { accessKeyId: 'test', secretAccessKey: 'test' };

export const s3Of = ({ url }: AwsServer): S3 =>
  new S3({ endpoint: url, region: 'us-east-1', credentials, forcePathStyle: true });

export const sqsOf = ({ url }: AwsServer): SQS => new SQS({ endpoint: url, region: 'us-east-1', credentials });

/** Creates a bucket, and a queue for its notifications. Returns the queue's URL. */
export async function notifiedBucket(s3: S3, sqs: SQS, name: string): Promise<string> {
  await s3.createBucket({ Bucket: name });
  const { QueueUrl = '' } = await sqs.createQueue({ QueueName: name });
  const { Attributes } = await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ['QueueArn'] });
  const QueueArn = Attributes?.QueueArn;
  await s3.putBucketNotificationConfiguration({
    Bucket: name,
    NotificationConfiguration: {
      QueueConfigurations: [{ QueueArn, Events: ['s3:ObjectCreated:*', 's3:ObjectRemoved:*'] }],
    },
  });
  return QueueUrl;
}

async function faultOf(name: string, needs: string, isThere: () => Promise<boolean>): Promise<string | null> {
  if (existsSync(cachedPath(name)) || (await isThere())) return null;
  if (process.env.CI) throw new Error(`${name} is tested against; in CI ${needs} have to be there.`);
  return `${name} needs ${needs}`;
}

/** @param listening matches the line that tells the port */
async function start(
  program: string,
  args: readonly string[],
  environment: Readonly<Record<string, string>>,
  listening: RegExp,
): Promise<AwsServer> {
  const child = spawn(program, args, { env: { ...process.env, ...environment }, stdio: ['ignore', 'pipe', 'pipe'] });
  const ended = once(child, 'exit');
  let said = '';
  const port = await new Promise<string>((resolve, reject) => {
    const timer = setTimeout(() => child.kill('SIGKILL'), START_MS);
    for (const stream of [child.stdout, child.stderr]) {
      // Keep reading the output, because a full pipe would block the server.
      stream.setEncoding('utf8').on('data', (text: string) => {
        said = (said + text).slice(-10_000);
        const found = listening.exec(said);
        if (found === null) return;
        clearTimeout(timer);
        resolve(found[1]!);
      });
    }
    void ended.then(() => reject(new Error(`${program} ended before it listened:\n${said}`)), reject);
  });
  return {
    url: `http://127.0.0.1:${port}`,
    stop: async () => {
      child.kill('SIGKILL');
      await ended;
    },
  };
}
