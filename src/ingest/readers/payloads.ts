import { Readable } from 'node:stream';
import type { TaskPayload } from '../../api/queue.ts';
import { UnrecoverableError } from '../../client/errors.ts';
import { checkFields } from '../../core/fields.ts';
import type { Format } from '../formats/record-format.ts';
import { sizeOf } from '../messages/decode-payload.ts';
import type { Inline } from '../messages/inline.ts';
import type { Input, Reader } from '../ports.ts';
import { Content } from './content.ts';

export interface PayloadsOptions<R> {
  /** The format of the payloads. Default: each message is one record. */
  readonly format?: Format<R>;
}

/** Reads data from the messages themselves (`messages: 'inline'`). */
export function payloads<R = TaskPayload>(options: PayloadsOptions<R> = {}): Reader<R> {
  checkFields(options, '', 'options of payloads', new Set(['format']), '{"format": ndjson()}');
  const { format } = options;
  async function* read(input: Input, from: string | null) {
    const payload = payloadOf(input.source as Inline);
    if (format === undefined) {
      if (from === null) yield { record: payload as R, next: '1', bytes: sizeOf(payload) };
      return;
    }
    const bytes = payload instanceof Uint8Array || typeof payload === 'string' ? payload : JSON.stringify(payload);
    const all = Buffer.from(bytes as string);
    if (typeof bytes === 'string' && all.toString() !== bytes) {
      throw new UnrecoverableError('The message has half a surrogate pair, which UTF-8 cannot hold.');
    }
    // The version `tag` is a constant, because a message never changes.
    yield* format(
      new Content(async (start) => ({ stream: Readable.from([all.subarray(start)]), start, tag: '1' }), from),
    );
  }
  return { read };
}

const payloadOf = (source: Inline): TaskPayload =>
  'base64' in source ? Buffer.from(source.base64, 'base64') : (source.value as TaskPayload);
