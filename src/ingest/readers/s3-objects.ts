import { addAbortSignal, Readable } from 'node:stream';
import { UnrecoverableError } from '../../client/errors.ts';
import { invalid, textOfError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { type Location, s3Input } from '../location.ts';
import type { Listed, Reader } from '../ports.ts';
import { MissingError, READER_OPTIONS, type ReaderOptions, readerOf } from './by-location.ts';

/** The methods of `S3` from @aws-sdk/client-s3 that the reader uses. */
export interface S3Calls {
  getObject(
    request: { Bucket: string; Key: string; VersionId?: string; IfMatch?: string; Range?: string },
    options: { abortSignal: AbortSignal },
  ): Promise<{
    Body?: unknown;
    ETag?: string | undefined;
    ContentRange?: string | undefined;
    ContentEncoding?: string | undefined;
  }>;
  listObjectVersions(
    request: {
      Bucket: string;
      Prefix?: string;
      KeyMarker?: string;
      VersionIdMarker?: string;
    },
    options: { abortSignal: AbortSignal },
  ): Promise<{
    Versions?:
      | {
          Key?: string | undefined;
          VersionId?: string | undefined;
          ETag?: string | undefined;
          IsLatest?: boolean | undefined;
          LastModified?: Date | undefined;
        }[]
      | undefined;
    NextKeyMarker?: string | undefined;
    NextVersionIdMarker?: string | undefined;
    IsTruncated?: boolean | undefined;
  }>;
}

export interface S3ObjectsOptions<R> extends ReaderOptions<R> {
  /** An `S3` from @aws-sdk/client-s3: `new S3({ region: 'eu-west-1' })`. */
  readonly client: S3Calls;
}

/** The objects for `backfill`: the latest versions in a bucket. */
export interface S3Listing {
  readonly bucket: string;
  readonly prefix?: string;
}

/** Reads objects from S3, or from a compatible server. */
export function s3Objects<R>(options: S3ObjectsOptions<R>): Reader<R, S3Listing> {
  checkFields(options, '', 'options of s3Objects', new Set([...READER_OPTIONS, 'client']), '{"format": ndjson()}');
  const { client } = options;
  if (typeof client?.getObject !== 'function') {
    throw invalid(
      '/client',
      String(client),
      'an S3 of @aws-sdk/client-s3',
      "new S3({ region: 'eu-west-1' }), not new S3Client()",
    );
  }
  const reader = readerOf(options, (location, signal) => {
    const { Bucket, Key } = objectOf(location.uri);
    return async (offset, tag) => {
      const etag = tag || location.etag;
      const answer = await client
        .getObject(
          {
            Bucket,
            Key,
            ...(location.versionId && { VersionId: location.versionId }),
            // Refuses an object that has changed since the message, or since the last part was read.
            ...(etag && { IfMatch: `"${etag}"` }),
            ...(offset > 0 && { Range: `bytes=${offset}-` }),
          },
          { abortSignal: signal },
        )
        .catch((error: unknown) => {
          // Status 416 means that no bytes are left after the offset.
          if (statusOf(error) === 416) return { Body: Readable.from([]), ETag: tag, ContentRange: `bytes */${offset}` };
          throw permanentError(error, location) ?? error;
        });
      if (!(answer.Body instanceof Readable))
        throw new TypeError(`${location.uri}: the client returned no Node.js stream.`);
      return {
        stream: addAbortSignal(signal, answer.Body),
        // Without Content-Range, the body starts at 0. Google Cloud Storage ignores ranges when it decompresses.
        start: answer.ContentRange === undefined ? 0 : offset,
        tag: answer.ETag?.replaceAll('"', '') ?? '',
        encoding: 'ContentEncoding' in answer ? answer.ContentEncoding : undefined,
      };
    };
  });
  return {
    ...reader,
    async *read(input, from, signal) {
      try {
        yield* reader.read(input, from, signal);
      } catch (cause) {
        // Makes a checksum error permanent, because a retry would resume after the damaged records and succeed.
        // Only its text identifies this error of the SDK.
        if (!textOfError(cause).startsWith('Checksum mismatch')) throw cause;
        const message = `The checksum of ${input.name} is wrong, so records that are already stored may be wrong too.`;
        throw new UnrecoverableError(message, { cause });
      }
    },
    list: (listing, signal) => listed(client, listing, signal),
  };
}

/** Parses an S3 address. `new URL` would change a key that contains `..`, by resolving it as in a file path. */
function objectOf(uri: string): { readonly Bucket: string; readonly Key: string } {
  const [, Bucket, Key] = /^s3:\/\/([^/]+)\/(.+)$/s.exec(uri) ?? [];
  if (Bucket === undefined || Key === undefined) {
    throw new UnrecoverableError(`${uri} is not the address of an object; for example: s3://uploads/2026/a.ndjson`);
  }
  return { Bucket, Key };
}

/** Returns a descriptive error for a permanent failure, or null if a retry may succeed. */
function permanentError(error: unknown, { uri, versionId }: Location): Error | null {
  const status = statusOf(error);
  const version = versionId === undefined ? '' : ` of version ${versionId}`;
  if (status === 404) return new MissingError(`There is no object ${uri}${version}.`, { cause: error });
  if (status === 412) return new MissingError(`The object ${uri} has been overwritten.`, { cause: error });
  if (Object(error).name === 'InvalidObjectState') {
    return new UnrecoverableError(`The object ${uri} is archived; restore it, and then redrive it.`, { cause: error });
  }
  return null;
}

const statusOf = (error: unknown): number | undefined =>
  (error as { $metadata?: { httpStatusCode?: number } }).$metadata?.httpStatusCode;

async function* listed(
  client: S3Calls,
  { bucket, prefix }: S3Listing,
  abortSignal: AbortSignal,
): AsyncGenerator<readonly Listed[]> {
  let next: { KeyMarker?: string; VersionIdMarker?: string } | null = {};
  while (next !== null) {
    // Lists versions, because an object's identity includes its version id. A backfill must give each object the same
    // identity as its notification does, or the records would be stored twice.
    const page = await client.listObjectVersions(
      { Bucket: bucket, ...(prefix && { Prefix: prefix }), ...next },
      { abortSignal },
    );
    yield (page.Versions ?? []).flatMap(({ Key, VersionId, ETag, IsLatest, LastModified }) => {
      if (IsLatest !== true || Key === undefined) return [];
      const input = s3Input(bucket, Key, { versionId: VersionId, etag: ETag });
      return [LastModified === undefined ? input : { ...input, createdAt: LastModified.getTime() }];
    });
    next = page.IsTruncated
      ? {
          ...(page.NextKeyMarker && { KeyMarker: page.NextKeyMarker }),
          ...(page.NextVersionIdMarker && { VersionIdMarker: page.NextVersionIdMarker }),
        }
      : null;
  }
}
