import type { Contents, Message } from '../ports.ts';
import { textOf } from './decode-payload.ts';

const SIGNED = /^https?:.*[?&](?:sig|(?:x-amz-|x-goog-)?signature)=/i;
/** The parameters with which S3, CloudFront, Google and Azure sign an address. */
const SIGNING = /^(?:x-amz-|x-goog-|(?:signature|expires|policy|key-pair-id|sig|s[eprtv]|spr|sk(?:[estv]|oid|tid))=)/i;

/**
 * Returns an input's name: its address without the signature, which differs in each message. The name must be stable,
 * because the pipeline finds earlier versions of a file by name.
 */
function nameOf(uri: string): string {
  if (!SIGNED.test(uri)) return uri;
  const [path, ...parameters] = uri.split(/[?&]/);
  const query = parameters.filter((parameter) => !SIGNING.test(parameter)).join('&');
  return query === '' ? path! : `${path}?${query}`;
}

/**
 * The preprocessor for messages that consist of one address: an `s3://` URL, an http URL, or a file path. The contents
 * at an address may change. So each message counts as a new input, unless the reader can identify the contents'
 * version.
 */
export function rawUri({ id, payload }: Pick<Message, 'id' | 'payload'>): Contents {
  const uri = textOf(payload)?.trim() ?? '';
  if (uri === '') return { inputs: [], malformed: 'the message is not an address; for example: s3://uploads/a.ndjson' };
  return { inputs: [{ identity: ['uri', uri, id], name: nameOf(uri), source: { uri } }] };
}
