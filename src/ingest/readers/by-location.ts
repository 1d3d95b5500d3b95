import { UnrecoverableError } from '../../client/errors.ts';
import { invalid } from '../../core/errors.ts';
import type { Format } from '../formats/format.ts';
import type { Location } from '../location.ts';
import { type Reader, SkippedError } from '../ports.ts';
import { Content, type Open } from './content.ts';

export interface ReaderOptions<R> {
  /** The format of the content: `ndjson()`, `json()`, `csv()` or `lines()`. Files may be compressed with gzip or zstd. */
  readonly format: Format<R>;
  /**
   * The outcome for an input that was deleted or overwritten before it was read. `dead`, the default, marks it as dead
   * with an error. `skip` logs it, and acknowledges its message. With `dead`, a raw URI that is already missing when
   * its message arrives is not marked; the queue retries that message.
   */
  readonly missing?: 'dead' | 'skip';
}

export const READER_OPTIONS = ['format', 'missing'];

/** The content does not exist any more. A retry would not help. */
export class MissingError extends UnrecoverableError {
  override name = 'UnrecoverableError';
}

/** Makes a reader for inputs that are files, objects or web pages. `open` fetches the bytes, and `format` parses them. */
export function readerOf<R>(
  { format, missing = 'dead' }: ReaderOptions<R>,
  open: (location: Location, signal: AbortSignal) => Open,
): Reader<R> {
  if (typeof format !== 'function') throw invalid('/format', format, 'a format', 'ndjson()');
  if (missing !== 'dead' && missing !== 'skip') throw invalid('/missing', missing, 'dead or skip', 'skip');
  return {
    async identify(input, signal) {
      if (input.identity[0] !== 'uri') return input;
      const { uri } = input.source as unknown as Location;
      try {
        // Opens the content only to learn its version. A HEAD request would fail on a presigned URL.
        const { stream, tag } = await open({ uri }, signal)(0, '');
        stream.on('error', () => {}).destroy();
        return tag === '' ? input : { ...input, identity: ['version', uri, tag], source: { uri, tag } };
      } catch (error) {
        // Returning the input without a version could store its records twice. A later message would store them under
        // the version's identity, and a redrive would store them again without it. So this throws.
        throw error instanceof MissingError && missing === 'skip' ? new SkippedError(error.message) : error;
      }
    },
    async *read(input, from, signal) {
      const location = input.source as unknown as Location;
      const content = new Content(open(location, signal), from, location.tag, signal);
      try {
        yield* format(content);
      } catch (error) {
        // Skips a missing input only if none of it is stored. Skipping the rest of an input would hide a partial load.
        const isSkipped = error instanceof MissingError && missing === 'skip' && from === null;
        throw isSkipped ? new SkippedError(error.message) : error;
      }
    },
  };
}
