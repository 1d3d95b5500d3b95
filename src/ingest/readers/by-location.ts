import { UnrecoverableError } from '../../client/errors.ts';
import { invalid } from '../../core/errors.ts';
import type { Format } from '../formats/record-format.ts';
import type { Location } from '../location.ts';
import { type Reader, SkippedError } from '../ports.ts';
import { Content, type Open } from './content.ts';

export interface ReaderOptions<R> {
  /**
   * The format of the content: `ndjson()`, `json()`, `csv()` or `lines()`. Files may be compressed with gzip or zstd.
   */
  readonly format: Format<R>;
  /**
   * What happens to an input that was deleted or overwritten before it was read:
   * - `dead`, the default, marks the input as dead with an error.
   * - `skip` logs the input, and acknowledges its message. A partly stored input still becomes dead.
   *
   * `dead` has one exception. If a `raw-uri` message names a file that is already missing, the input is not marked as
   * dead, and the queue retries the message.
   */
  readonly missing?: 'dead' | 'skip';
}

export const READER_OPTIONS = ['format', 'missing'];

/** The content does not exist any more. A retry would not help. */
export class MissingError extends UnrecoverableError {
  override name = 'UnrecoverableError';
}

/**
 * Makes a reader for inputs that are files, objects or web pages. `open` fetches the bytes, and `format` parses them.
 */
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
        // Throws instead of returning `input` without a version. If a later message found the version, the same file
        // would be two inputs, and its records could be stored twice.
        throw error instanceof MissingError && missing === 'skip' ? new SkippedError(error.message) : error;
      }
    },
    async *read(input, from, signal) {
      const location = input.source as unknown as Location;
      const content = new Content(open(location, signal), from, location.tag, signal);
      try {
        yield* format(content);
      } catch (error) {
        throw error instanceof MissingError && missing === 'skip' ? new SkippedError(error.message) : error;
      }
    },
  };
}
