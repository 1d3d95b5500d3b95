import type { Contents, Message } from '../ports.ts';
import { textOf } from './json.ts';

/**
 * The preprocessor for messages that consist of one address: an `s3://` URL, an http URL, or a file path.
 * The contents behind an address may change, so each message is an input of its own, unless the reader finds a version.
 */
export function rawUri({ id, payload }: Pick<Message, 'id' | 'payload'>): Contents {
  const uri = textOf(payload)?.trim() ?? '';
  if (uri === '') return { inputs: [], malformed: 'the message is not an address; for example: s3://uploads/a.ndjson' };
  return { inputs: [{ identity: ['uri', uri, id], name: uri, source: { uri } }] };
}
