import type { Contents, Message } from '../ports.ts';
import { textOf } from './json.ts';

/**
 * The preprocessor for messages that consist of one address: an `s3://` URL, an http URL, or a file path. The contents
 * at an address may change. So each message counts as a new input, unless the reader can identify the contents'
 * version.
 */
export function rawUri({ id, payload }: Pick<Message, 'id' | 'payload'>): Contents {
  const uri = textOf(payload)?.trim() ?? '';
  if (uri === '') return { inputs: [], malformed: 'the message is not an address; for example: s3://uploads/a.ndjson' };
  return { inputs: [{ identity: ['uri', uri, id], name: uri, source: { uri } }] };
}
