import type { Stats } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import { Readable } from 'node:stream';
import { fileURLToPath } from 'node:url';
import { UnrecoverableError } from '../../client/errors.ts';
import { checkFields } from '../../core/fields.ts';
import type { Reader } from '../ports.ts';
import { MissingError, READER_OPTIONS, type ReaderOptions, readerOf } from './by-location.ts';

const READ_BYTES = 65_536;

/**
 * Reads files. An address is a path, or has the form `file:///data/a.csv`. Size and modification time make a file's
 * version.
 */
export function files<R>(options: ReaderOptions<R>): Reader<R> {
  checkFields(options, '', 'options of files', new Set(READER_OPTIONS), '{"format": ndjson()}');
  return readerOf(options, ({ uri }) => async (offset, tag) => {
    const stats = await stat(pathOf(uri)).catch(explain(uri));
    // Checks the type before opening the file, because opening a named pipe could block a thread for ever.
    if (!stats.isFile()) throw new UnrecoverableError(`${uri} is not a regular file.`);
    if (tag !== '' && tag !== versionOf(stats))
      throw new MissingError(`The file ${uri} has changed since reading began.`);
    const stream = Readable.from(chunksOf(uri, offset, versionOf(stats)), { objectMode: false });
    return { stream, start: offset, tag: versionOf(stats) };
  });
}

async function* chunksOf(uri: string, from: number, version: string): AsyncGenerator<Buffer, void> {
  const file = await open(pathOf(uri)).catch(explain(uri));
  try {
    for (let at = from; ;) {
      const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(READ_BYTES), 0, READ_BYTES, at);
      // Fails if the file has changed, because a file that is still being written may end in the middle of a record.
      if (versionOf(await file.stat()) !== version)
        throw new UnrecoverableError(`The file ${uri} has changed while it was read.`);
      if (bytesRead === 0) return;
      at += bytesRead;
      yield buffer.subarray(0, bytesRead);
    }
  } finally {
    await file.close();
  }
}

const versionOf = ({ size, mtimeMs }: Stats): string => `${size}-${mtimeMs}`;

function pathOf(uri: string): string {
  try {
    return uri.startsWith('file:') ? fileURLToPath(uri) : uri;
  } catch (cause) {
    throw new UnrecoverableError(`${uri} is not the address of a file; for example: file:///data/a.csv`, { cause });
  }
}

/** Error codes that mean that no file has this name. */
const NO_FILE: ReadonlySet<unknown> = new Set(['ENOENT', 'ENOTDIR', 'ENAMETOOLONG', 'ERR_INVALID_ARG_VALUE']);

const explain =
  (uri: string) =>
  (cause: NodeJS.ErrnoException): never => {
    throw NO_FILE.has(cause.code) ? new MissingError(`There is no file ${uri}.`, { cause }) : cause;
  };
