/**
 * Checks whether a file is a complete Ebbmark store, without changing it. The header:
 * https://sqlite.org/fileformat2.html#the_database_header
 */
import { closeSync, existsSync, fstatSync, openSync, readSync } from 'node:fs';
import type { Database } from 'better-sqlite3';
import { StoreDamagedError, StoreUnavailableError } from '../store.ts';
import { APPLICATION_ID, SCHEMA, SQL_TABLES } from './file-format.ts';

const HEADER_BYTES = 100;
const MAGIC = 'SQLite format 3\0';

/**
 * The maximum file size for which a start checks every page, which takes about a second. For larger files, it checks
 * only that the tables are readable.
 */
const FULL_CHECK_BYTES = 256 * 1024 * 1024;

export const damaged = (file: string, what: string): StoreDamagedError =>
  new StoreDamagedError(`${file} is damaged: ${what}. The file was not changed. Restore a backup.`);

const otherFormat = (file: string, why: string): StoreDamagedError =>
  new StoreDamagedError(
    `${file} has a format that this version cannot read: ${why}. The file was not changed. Choose another file.`,
  );

/**
 * Checks the header of a file, without opening it as a database.
 * @param name the name of the file in errors
 * @returns whether the file is empty, and so will become a new store
 * @throws StoreDamagedError if the file is not an Ebbmark store, has another format, or is cut off
 */
export function checkHeader(file: string, name = file): boolean {
  const { header, size } = readHeader(file);
  if (size === 0) return true;
  if (header.toString('latin1', 0, MAGIC.length) !== MAGIC) {
    throw new StoreDamagedError(`${name} is not an Ebbmark store: it is not a SQLite file. The file was not changed.`);
  }
  if (size < HEADER_BYTES) throw damaged(name, `it is cut off after ${size} bytes`);
  const application = header.readUInt32BE(68);
  if (application !== APPLICATION_ID) {
    if (header.toString('latin1', 68, 71) === 'Ebb') throw otherFormat(name, 'a development version wrote it');
    throw new StoreDamagedError(
      `${name} is a SQLite file of another application (application_id ${application}), not an Ebbmark store. ` +
        'The file was not changed.',
    );
  }
  checkSchemaNumber(header.readUInt32BE(60), name);
  checkSize(file, name, header, size);
  return false;
}

/** Checks the schema version of a file. @throws StoreDamagedError if it is not `SCHEMA` */
function checkSchemaNumber(number: number, path: string): void {
  if (number === SCHEMA) return;
  if (number < SCHEMA) throw otherFormat(path, `it has schema ${number}`);
  throw new StoreDamagedError(
    `${path} was written by a newer Ebbmark (schema ${number}; this version knows up to ${SCHEMA}). ` +
      'Use that version or a newer one, or restore the backup from before the upgrade. The file was not changed.',
  );
}

/**
 * Checks that a file is as long as its header says. Skips that check if the file has a WAL or a rollback journal,
 * because an intact file may then be shorter.
 */
function checkSize(file: string, name: string, header: Buffer, size: number): void {
  const stored = header.readUInt16BE(16);
  const pageSize = stored === 1 ? 65_536 : stored;
  if (pageSize < 512 || (pageSize & (pageSize - 1)) !== 0) throw damaged(name, `its page size is ${pageSize}`);
  const pages = header.readUInt32BE(28);
  if (!existsSync(`${file}-wal`) && !existsSync(`${file}-journal`) && size < pages * pageSize) {
    throw damaged(name, `it is cut off after ${size} of ${pages * pageSize} bytes`);
  }
}

function readHeader(file: string): { readonly header: Buffer; readonly size: number } {
  let descriptor: number | undefined;
  try {
    descriptor = openSync(file, 'r');
    const header = Buffer.alloc(HEADER_BYTES);
    readSync(descriptor, header, 0, HEADER_BYTES, 0);
    return { header, size: fstatSync(descriptor).size };
  } catch (error) {
    throw new StoreUnavailableError(`${file} cannot be read: ${(error as Error).message}`, { cause: error });
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

/** Checks that a file has all tables and columns, and that each table is readable. @throws StoreDamagedError */
export function checkTables(db: Database, file: string): void {
  checkSchemaNumber(Number(db.pragma('user_version', { simple: true })), file);
  const columnsOf = db.prepare<[string], string>('SELECT name FROM pragma_table_info(?)').pluck();
  for (const { name, columns } of SQL_TABLES) {
    const found = columnsOf.all(name);
    if (found.length === 0) throw damaged(file, `the table ${name} is missing`);
    const missing = columns.find(([column]) => !found.includes(column));
    if (missing !== undefined) throw otherFormat(file, `it lacks ${name}.${missing[0]}`);
    db.prepare(`SELECT * FROM ${name} LIMIT 1`).get();
  }
}

/** Checks the content of a file, without changing it. @throws StoreDamagedError */
export function checkContents(db: Database, file: string): void {
  checkTables(db, file);
  const size = Number(db.pragma('page_count', { simple: true })) * Number(db.pragma('page_size', { simple: true }));
  if (size > FULL_CHECK_BYTES) return;
  const [first] = db.pragma('quick_check(1)') as { quick_check: string }[];
  if (first?.quick_check !== 'ok') throw damaged(file, first?.quick_check ?? 'quick_check gave no answer');
}
