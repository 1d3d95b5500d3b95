/** Inputs with an address: objects, files and web pages. */
import type { Input } from './ports.ts';

/** The `source` of an input that has an address. */
export interface Location {
  /** `s3://bucket/key` (the key is not encoded), an http address, or the path of a file. */
  readonly uri: string;
  /** The version of an S3 object, if its bucket keeps versions. */
  readonly versionId?: string;
  /** The etag of an S3 object, without quotes. */
  readonly etag?: string;
  /** The version that `Reader.identify` has found for a raw URI. */
  readonly tag?: string;
}

/** Builds the input for an S3 object. Its identity includes the version id or, in an unversioned bucket, the etag. */
export function s3Input(bucket: string, key: string, version: { versionId?: unknown; etag?: unknown }): Input {
  // For an unversioned bucket, the version id is "null", "", null or absent.
  const versionId = typeof version.versionId === 'string' && version.versionId !== 'null' ? version.versionId : '';
  const etag = typeof version.etag === 'string' ? version.etag.replaceAll('"', '') : '';
  const uri = `s3://${bucket}/${key}`;
  return {
    identity: ['s3', bucket, key, versionId || etag],
    name: uri,
    source: { uri, ...(versionId && { versionId }), ...(etag && { etag }) },
  };
}
