import type { Contents, Message } from '../ports.ts';
import { textOf } from './json.ts';

/**
 * The query of an address that S3, CloudFront, Google or Azure has signed. It differs for each message, so it is no
 * part of the name, by which the pipeline finds earlier versions.
 */
const SIGNED_QUERY = /^(https?:[^?]*)\?(?:.*&)?(?:sig|(?:x-amz-|x-goog-)?signature)=.*/i;

/**
 * The preprocessor for messages that consist of one address: an `s3://` URL, an http URL, or a file path. The contents
 * at an address may change. So each message counts as a new input, unless the reader can identify the contents'
 * version.
 */
export function rawUri({ id, payload }: Pick<Message, 'id' | 'payload'>): Contents {
  const uri = textOf(payload)?.trim() ?? '';
  if (uri === '') return { inputs: [], malformed: 'the message is not an address; for example: s3://uploads/a.ndjson' };
  return { inputs: [{ identity: ['uri', uri, id], name: uri.replace(SIGNED_QUERY, '$1'), source: { uri } }] };
}
