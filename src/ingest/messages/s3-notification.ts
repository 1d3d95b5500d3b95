/**
 * Finds the objects that an S3 notification names.
 *
 * | sender | shape | key |
 * | --- | --- | --- |
 * | AWS | `{ Records: [{ eventName: 'ObjectCreated:Put', s3 }] }` | form-encoded: `red+flower%2B1.jpg` |
 * | MinIO | the same, with `s3:ObjectCreated:Put` | encoded |
 * | Ceph, versitygw | the same, with or without `s3:` | not encoded |
 * | EventBridge | `{ 'detail-type': 'Object Created', detail }` | not encoded |
 * | SNS | `{ Type: 'Notification', Message }`, with one of the others as text in `Message` | |
 */
import { show } from '../../core/errors.ts';
import { s3Input } from '../location.ts';
import type { Contents, Input, Message } from '../ports.ts';
import { at, jsonOf } from './decode-payload.ts';

/** The result for one part of a message. */
type Part = { readonly input: Input } | { readonly discarded: string } | { readonly malformed: string };

/** The maximum number of nested SNS envelopes that are unwrapped around a notification. */
const ENVELOPES = 3;

/**
 * Events that announce no new content, and are discarded. Unknown events count as malformed instead, because discarding
 * one could silently lose an object.
 */
const OTHER_EVENTS = new Set([
  'IntelligentTiering',
  'LifecycleExpiration',
  'LifecycleTransition',
  'ObjectAccessed',
  'ObjectAcl',
  'ObjectLifecycle',
  'ObjectRemoved',
  'ObjectRestore',
  'ObjectTagging',
  'ObjectTransition',
  'ReducedRedundancyLostObject',
  'Replication',
  'TestEvent',
]);
const OTHER_DETAILS = /^Object (?:Deleted|Restore|Storage Class|Access Tier|ACL|Tags)/;

export function s3Notification({ payload }: Pick<Message, 'payload'>): Contents {
  const parts = partsOf(jsonOf(payload), ENVELOPES);
  const inputs = parts.flatMap((part) => ('input' in part ? [part.input] : []));
  const discarded = parts.flatMap((part) => ('discarded' in part ? [part.discarded] : []));
  const malformed = parts.flatMap((part) => ('malformed' in part ? [part.malformed] : []));
  return {
    inputs,
    ...(discarded.length > 0 && { discarded: discarded.join('; ') }),
    ...(malformed.length > 0 && { malformed: malformed.join('; ') }),
  };
}

function partsOf(value: unknown, envelopes: number): readonly Part[] {
  const message = at(value, 'Message');
  if (at(value, 'Type') === 'Notification' && typeof message === 'string' && envelopes > 0) {
    return partsOf(jsonOf(message), envelopes - 1);
  }
  if (at(value, 'detail-type') !== undefined) return [partOfEventBridge(value)];
  if (at(value, 'Event') === 's3:TestEvent') return [{ discarded: 's3:TestEvent' }];
  // Some versions of versitygw send the records without the object around them.
  const records = Array.isArray(value) ? value : at(value, 'Records');
  if (Array.isArray(records) && records.length > 0) return records.map(partOfRecord);
  return [
    { malformed: `not a notification of S3: ${show(value)}; for example: {"Records": [{"eventName": …, "s3": …}]}` },
  ];
}

function partOfRecord(record: unknown): Part {
  const event = at(record, 'eventName');
  const family = typeof event === 'string' ? event.replace(/^s3:/, '').split(':')[0]! : '';
  if (OTHER_EVENTS.has(family)) return { discarded: family };
  if (family !== 'ObjectCreated') {
    return {
      malformed: `eventName: ${show(event)} is not a known event of S3; for example: "ObjectCreated:Put"`,
    };
  }
  const key = at(record, 's3', 'object', 'key');
  const source = at(record, 'eventSource');
  // Detects Ceph and versitygw, which do not encode keys. versitygw poses as `aws:s3`, but prefixes events with `s3:`.
  const isPlain = source === 'ceph:s3' || (source === 'aws:s3' && String(event).startsWith('s3:'));
  const object = {
    versionId: at(record, 's3', 'object', 'versionId'),
    // Older versions of Ceph write `etag`.
    etag: at(record, 's3', 'object', 'eTag') ?? at(record, 's3', 'object', 'etag'),
  };
  return created(at(record, 's3', 'bucket', 'name'), isPlain ? key : decoded(key), object, key);
}

function partOfEventBridge(value: unknown): Part {
  const type = at(value, 'detail-type');
  if (typeof type === 'string' && OTHER_DETAILS.test(type)) return { discarded: type };
  if (type !== 'Object Created') {
    return {
      malformed: `detail-type: ${show(type)} is not a known event of S3; for example: "Object Created"`,
    };
  }
  const key = at(value, 'detail', 'object', 'key');
  const object = {
    versionId: at(value, 'detail', 'object', 'version-id'),
    etag: at(value, 'detail', 'object', 'etag'),
  };
  return created(at(value, 'detail', 'bucket', 'name'), key, object, key);
}

function created(bucket: unknown, key: unknown, version: Parameters<typeof s3Input>[2], shown: unknown): Part {
  if (typeof bucket !== 'string' || bucket === '') {
    return { malformed: `bucket name: ${show(bucket)} is not a name; for example: "uploads"` };
  }
  if (typeof key !== 'string' || key === '') {
    return { malformed: `object key: ${show(shown)} is not an encoded key; for example: "2026/red+flower.jpg"` };
  }
  const input = s3Input(bucket, key, version);
  // Requires a version id or an etag. Without one, a later upload to the same key would be skipped as already done.
  if (input.identity.at(-1) === '') {
    return { malformed: `object ${show(key)} has neither a versionId nor an eTag; for example: "eTag": "d41d8cd9"` };
  }
  return { input };
}

/** Decodes the form-encoded key of an object. Undefined: it is not valid. */
function decoded(key: unknown): string | undefined {
  if (typeof key !== 'string') return undefined;
  try {
    return decodeURIComponent(key.replaceAll('+', ' '));
  } catch {
    return undefined;
  }
}
