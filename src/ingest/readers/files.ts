import { open } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { checkFields } from '../../core/fields.ts';
import type { Reader } from '../ports.ts';
import { MissingError, READER_OPTIONS, type ReaderOptions, readerOf } from './by-location.ts';

/** Reads files. An address is a path, or has the form `file:///data/a.csv`. */
export function files<R>(options: ReaderOptions<R>): Reader<R> {
  checkFields(options, '', 'options of files', new Set(READER_OPTIONS), '{"format": ndjson()}');
  return readerOf(options, ({ uri }, signal) => async (offset, tag) => {
    const path = uri.startsWith('file:') ? fileURLToPath(uri) : uri;
    const file = await open(path).catch((error: NodeJS.ErrnoException) => {
      throw error.code === 'ENOENT' ? new MissingError(`There is no file ${path}.`, { cause: error }) : error;
    });
    const { size, mtimeMs } = await file.stat();
    const found = `${size}-${mtimeMs}`;
    if (tag !== '' && tag !== found) {
      await file.close();
      throw new MissingError(`The file ${path} has changed since reading began.`);
    }
    return { stream: file.createReadStream({ start: offset, signal }), start: offset, tag: found };
  });
}
