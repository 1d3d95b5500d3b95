import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import type { JsonValue } from '../../../src/api/queue.ts';
import { s3Notification } from '../../../src/ingest/messages/s3-notification.ts';
import type { Contents } from '../../../src/ingest/ports.ts';

interface Made {
  readonly eventName?: unknown;
  readonly eventSource?: string;
  readonly object?: { readonly [name: string]: JsonValue };
}

const record = ({ eventName = 'ObjectCreated:Put', eventSource = 'aws:s3', object }: Made = {}): JsonValue => ({
  eventVersion: '2.1',
  eventSource,
  eventName: eventName as JsonValue,
  s3: { bucket: { name: 'uploads' }, object: { key: 'a.csv', size: 12, eTag: 'd41d8c', ...object } },
});
const inSns = (message: JsonValue): JsonValue => ({
  Type: 'Notification',
  TopicArn: 'arn:aws:sns:eu-west-1:1:uploads',
  Message: JSON.stringify(message),
});
const inEventBridge = (key: string): JsonValue => ({
  version: '0',
  'detail-type': 'Object Created',
  source: 'aws.s3',
  detail: { bucket: { name: 'uploads' }, object: { key, etag: 'd41d8c', 'version-id': 'v1' }, reason: 'PutObject' },
});
const encoded = (key: string): string => encodeURIComponent(key).replaceAll('%20', '+');
const uris = ({ inputs }: Contents): readonly string[] => inputs.map(({ name }) => name);
const read = (value: JsonValue): Contents => s3Notification({ payload: JSON.stringify(value) });

const keys = fc.string({ unit: 'grapheme', minLength: 1 });

it('takes what AWS sends', () => {
  expect(read({ Records: [record({ object: { key: 'red+flower%2B1.jpg', versionId: 'v1' } })] })).toEqual({
    inputs: [
      {
        identity: ['s3', 'uploads', 'red flower+1.jpg', 'v1'],
        name: 's3://uploads/red flower+1.jpg',
        source: { uri: 's3://uploads/red flower+1.jpg', versionId: 'v1', etag: 'd41d8c' },
      },
    ],
  });
});

it.each([
  [
    'MinIO',
    {
      EventName: 's3:ObjectCreated:Put',
      Key: 'uploads/x/a.csv',
      Records: [record({ eventName: 's3:ObjectCreated:Put', eventSource: 'minio:s3', object: { key: 'x%2Fa.csv' } })],
    },
  ],
  [
    'Ceph, whose keys are not encoded',
    { Records: [record({ eventSource: 'ceph:s3', object: { key: 'x/a.csv', versionId: '' } })] },
  ],
  [
    'an older Ceph',
    { Records: [record({ eventSource: 'ceph:s3', object: { key: 'x/a.csv', eTag: null, etag: 'd41d8c' } })] },
  ],
  [
    'versitygw',
    [record({ eventName: 's3:ObjectCreated:Put', object: { key: 'x/a.csv', eTag: '"d41d8c"', versionId: null } })],
  ],
  ['a bucket whose versions are suspended', { Records: [record({ object: { key: 'x/a.csv', versionId: 'null' } })] }],
] as const)('takes what is sent by %s', (_, message) => {
  expect(read(message).inputs).toEqual([
    {
      identity: ['s3', 'uploads', 'x/a.csv', 'd41d8c'],
      name: 's3://uploads/x/a.csv',
      source: { uri: 's3://uploads/x/a.csv', etag: 'd41d8c' },
    },
  ]);
});

it('takes bytes and JSON values, as topics have them', () => {
  const message = { Records: [record()] };
  expect(s3Notification({ payload: message }).inputs).toHaveLength(1);
  expect(s3Notification({ payload: new TextEncoder().encode(JSON.stringify(message)) }).inputs).toHaveLength(1);
});

it('finds any key again, in any envelope', async () => {
  await fc.assert(
    fc.property(keys, fc.nat(2), (key, envelopes) => {
      const plain = { Records: [record({ object: { key: encoded(key) } })] };
      for (let message of [plain, inEventBridge(key)]) {
        for (let i = 0; i < envelopes; i++) message = inSns(message) as typeof message;
        expect(uris(read(message))).toEqual([`s3://uploads/${key}`]);
      }
    }),
  );
});

it('takes the keys of Ceph and versitygw as they are', () => {
  for (const sender of [{ eventSource: 'ceph:s3' }, { eventName: 's3:ObjectCreated:Put' }]) {
    const contents = read({ Records: [record({ ...sender, object: { key: 'a b+c%20d' } })] });
    expect(uris(contents)).toEqual(['s3://uploads/a b+c%20d']);
  }
});

it('tells versions of an object apart, and contents where there are no versions', () => {
  const identityOf = (object: Made['object']) => read({ Records: [record({ object: object! })] }).inputs[0]?.identity;
  expect(identityOf({ versionId: 'v1' })).not.toEqual(identityOf({ versionId: 'v2' }));
  expect(identityOf({ eTag: 'a' })).not.toEqual(identityOf({ eTag: 'b' }));
  expect(identityOf({ eTag: 'a', sequencer: '1' })).toEqual(identityOf({ eTag: 'a', sequencer: '2' }));
});

it.each([
  ['a test event', { Service: 'Amazon S3', Event: 's3:TestEvent', Bucket: 'uploads' }],
  ['a deletion', { Records: [record({ eventName: 'ObjectRemoved:Delete' })] }],
  ["MinIO's deletion", { Records: [record({ eventName: 's3:ObjectRemoved:Delete' })] }],
  ['a deletion in EventBridge', { 'detail-type': 'Object Deleted', detail: {} }],
  ['a test event in SNS', inSns({ Service: 'Amazon S3', Event: 's3:TestEvent' })],
])('discards %s', (_, message) => {
  expect(read(message)).toEqual({ inputs: [], discarded: expect.any(String) });
});

it.each([
  ['text', 'hello'],
  ['an unknown event', { Records: [record({ eventName: 'ObjectMade:Put' })] }],
  ['no event', { Records: [record({ eventName: null })] }],
  ['no key', { Records: [record({ object: { key: '' } })] }],
  ['a key that is not encoded', { Records: [record({ object: { key: '100%.csv' } })] }],
  ['no version', { Records: [record({ object: { eTag: null, versionId: 'null' } })] }],
  ['no record', { Records: [] }],
  [
    'a question of SNS',
    { Type: 'SubscriptionConfirmation', Message: 'You have chosen to subscribe', SubscribeURL: '' },
  ],
])('leaves %s to the dead letters, and says what would be right', (_, message) => {
  expect(read(message)).toEqual({ inputs: [], malformed: expect.stringContaining('for example: ') });
});

it('finds the good records beside malformed ones', async () => {
  const bad = fc
    .oneof(fc.jsonValue(), fc.constant(record({ eventName: 'Unknown' })))
    .map((value) => ({ value, uri: null }));
  const good = keys.map((key) => ({ value: record({ object: { key: encoded(key) } }), uri: `s3://uploads/${key}` }));
  await fc.assert(
    fc.property(fc.array(fc.oneof(good, bad), { minLength: 1 }), (parts) => {
      const contents = read({ Records: parts.map(({ value }) => value as JsonValue) });
      expect(uris(contents)).toEqual(parts.flatMap(({ uri }) => uri ?? []));
      expect(contents.malformed !== undefined).toBe(parts.some(({ uri }) => uri === null));
    }),
  );
});

it('throws at nothing, and lets nothing go without a word', async () => {
  const anything = fc.oneof(fc.string(), fc.json(), fc.uint8Array(), fc.jsonValue() as fc.Arbitrary<JsonValue>);
  await fc.assert(
    fc.property(anything, (payload) => {
      const { inputs, discarded, malformed } = s3Notification({ payload });
      expect(inputs.length > 0 || discarded !== undefined || malformed !== undefined).toBe(true);
    }),
  );
});
