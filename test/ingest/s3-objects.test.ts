/** Tests the S3 reader against a real server: notifications, reads and listings. */
import { gzipSync } from 'node:zlib';
import type { S3 } from '@aws-sdk/client-s3';
import type { SQS } from '@aws-sdk/client-sqs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { lines } from '../../src/ingest/formats/lines.ts';
import { rawUri } from '../../src/ingest/messages/raw-uri.ts';
import { s3Notification } from '../../src/ingest/messages/s3-notification.ts';
import { type Input, keyOf, SkippedError } from '../../src/ingest/ports.ts';
import { s3Objects } from '../../src/ingest/readers/s3-objects.ts';
import { type AwsServer, motoFault, notifiedBucket, s3Of, sqsOf, startMoto } from '../support/aws.ts';
import { stepsOf } from './support/steps.ts';

const fault = await motoFault();
const { signal } = new AbortController();

describe.skipIf(fault !== null)(`objects${fault === null ? '' : ` (not: ${fault})`}`, () => {
  let server: AwsServer;
  let s3: S3;
  let sqs: SQS;
  beforeAll(async () => {
    server = await startMoto();
    s3 = s3Of(server);
    sqs = sqsOf(server);
  }, 600_000);
  afterAll(() => server?.stop());

  const put = async (Bucket: string, Key: string, Body: string | Buffer): Promise<void> =>
    void (await s3.putObject({ Bucket, Key, Body }));
  const read = async (input: Input, from: string | null = null, missing: 'dead' | 'skip' = 'dead') =>
    stepsOf(s3Objects({ client: s3, format: lines(), missing }), input, from);
  const textOf = async (input: Input): Promise<string> => (await read(input)).map(({ record }) => record).join('|');

  /** Returns the inputs of all notifications in the queue. */
  async function notified(queueUrl: string): Promise<readonly Input[]> {
    const inputs: Input[] = [];
    for (;;) {
      const { Messages = [] } = await sqs.receiveMessage({ QueueUrl: queueUrl, MaxNumberOfMessages: 10 });
      if (Messages.length === 0) return inputs;
      for (const { Body = '' } of Messages) inputs.push(...s3Notification({ payload: Body }).inputs);
    }
  }

  async function listed(bucket: string, prefix?: string): Promise<readonly Input[]> {
    const pages = s3Objects({ client: s3, format: lines() }).list!(
      { bucket, ...(prefix !== undefined && { prefix }) },
      signal,
    );
    const inputs: Input[] = [];
    for await (const page of pages) inputs.push(...(page as readonly Input[]));
    return inputs;
  }

  it('any key is read as its notification names it, and a listing finds the same inputs', async () => {
    const queueUrl = await notifiedBucket(s3, sqs, 'any-key');
    const keys = ['plain', 'a b+c%20d', 'x/../y//z', 'ünï/ø?q=1#f', "it's (1)*.txt"];
    for (const key of keys) await put('any-key', key, key);
    const inputs = await notified(queueUrl);
    expect(await Promise.all(inputs.map(textOf))).toEqual(keys);
    const byKey = (all: readonly Input[]) => all.map(keyOf).sort();
    expect(byKey(await listed('any-key'))).toEqual(byKey(inputs));
    expect((await listed('any-key', 'x/')).map(({ name }) => name)).toEqual(['s3://any-key/x/../y//z']);
  });

  it('each version of an object is an input of its own', async () => {
    const queueUrl = await notifiedBucket(s3, sqs, 'versions');
    await s3.putBucketVersioning({ Bucket: 'versions', VersioningConfiguration: { Status: 'Enabled' } });
    for (const text of ['one', 'two', 'one']) await put('versions', 'key', text);
    const inputs = await notified(queueUrl);
    expect(new Set(inputs.map(keyOf)).size).toBe(3);
    expect(await Promise.all(inputs.map(textOf))).toEqual(['one', 'two', 'one']);
    expect((await listed('versions')).map(keyOf)).toEqual([keyOf(inputs[2]!)]);
  });

  it.each([
    ['plain', (text: string) => Buffer.from(text)],
    ['gzip', (text: string) => gzipSync(text)],
  ])('resumes from any position: %s', async (name, stored) => {
    await s3.createBucket({ Bucket: name });
    await put(name, 'key', stored('1\n2\n3\n'));
    const [input] = await listed(name);
    const steps = await read(input!);
    expect(steps).toHaveLength(3);
    for (const [i, { next }] of steps.entries()) expect(await read(input!, next)).toEqual(steps.slice(i + 1));
  });

  it('contents that were overwritten are not taken for the new ones', async () => {
    const queueUrl = await notifiedBucket(s3, sqs, 'overwritten');
    await put('overwritten', 'key', '1\n2\n');
    await put('overwritten', 'key', '3\n4\n');
    const [first, second] = await notified(queueUrl);
    await expect(read(first!)).rejects.toMatchObject({ name: 'UnrecoverableError', message: /has been overwritten/ });
    await expect(read(first!, null, 'skip')).rejects.toThrow(SkippedError);
    expect(await textOf(second!)).toBe('3|4');
    // A plain URI has no ETag. The reader pins the content once it has read the first part.
    const address = rawUri({ id: '1', payload: 's3://overwritten/key' }).inputs[0]!;
    const [step] = await read(address);
    await put('overwritten', 'key', '5\n6\n');
    await expect(read(address, step!.next)).rejects.toThrow('has been overwritten');
  });

  it('an address has one identity for each of its contents', async () => {
    await s3.createBucket({ Bucket: 'daily' });
    const reader = s3Objects({ client: s3, format: lines() });
    const identified = (id: string) =>
      reader.identify!(rawUri({ id, payload: 's3://daily/export' }).inputs[0]!, signal);
    await put('daily', 'export', 'monday');
    const monday = await identified('1');
    expect(keyOf(await identified('2'))).toBe(keyOf(monday));
    await put('daily', 'export', 'tuesday');
    const tuesday = await identified('3');
    expect(keyOf(tuesday)).not.toBe(keyOf(monday));
    expect(await textOf(tuesday)).toBe('tuesday');
    await expect(read(monday)).rejects.toThrow('has been overwritten');
  });

  it('an empty object has no records; one that is gone is dead or skipped', async () => {
    await s3.createBucket({ Bucket: 'gone' });
    await put('gone', 'key', '');
    const [input] = await listed('gone');
    expect(await read(input!)).toEqual([]);
    await s3.deleteObject({ Bucket: 'gone', Key: 'key' });
    await expect(read(input!)).rejects.toMatchObject({
      name: 'UnrecoverableError',
      message: 'There is no object s3://gone/key.',
    });
    await expect(read(input!, null, 'skip')).rejects.toThrow(SkippedError);
  });

  it('an archived object fails at once, and is read after its restore', async () => {
    const object = { Bucket: 'archive', Key: 'key' };
    await s3.createBucket({ Bucket: object.Bucket });
    await s3.putObject({ ...object, Body: 'old', StorageClass: 'GLACIER' });
    const [input] = await listed(object.Bucket);
    await expect(read(input!, null, 'skip')).rejects.toMatchObject({
      name: 'UnrecoverableError',
      message: expect.stringContaining('is archived; restore it'),
    });
    await s3.restoreObject({ ...object, RestoreRequest: { Days: 1 } });
    expect(await textOf(input!)).toBe('old');
  });

  it('an address that names no object is an error, also where missing ones are skipped', async () => {
    const input = rawUri({ id: '1', payload: 'https://example.org/a' }).inputs[0]!;
    await expect(read(input, null, 'skip')).rejects.toThrow('for example: s3://uploads/2026/a.ndjson');
  });

  it('a listing goes over all pages', async () => {
    await s3.createBucket({ Bucket: 'pages' });
    for (let i = 0; i < 5; i++) await put('pages', String(i), 'x');
    const paged = {
      getObject: s3.getObject.bind(s3),
      listObjectVersions: (request: object) => s3.listObjectVersions({ Bucket: '', ...request, MaxKeys: 2 }),
    };
    const names: string[][] = [];
    for await (const page of s3Objects({ client: paged, format: lines() }).list!({ bucket: 'pages' }, signal))
      names.push((page as readonly Input[]).map(({ name }) => name.at(-1)!));
    expect(names.flat()).toEqual(['0', '1', '2', '3', '4']);
    expect(names.length).toBeGreaterThan(1);
  });

  it('a wrong client is refused with an example', () => {
    expect(() => s3Objects({ client: {} as S3, format: lines() })).toThrow("new S3({ region: 'eu-west-1' })");
  });
});
