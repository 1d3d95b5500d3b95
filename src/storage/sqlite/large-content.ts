/**
 * Writes very large content ahead of its commit, in pieces. Each piece is a transaction of its own, so other commits go on in
 * between.
 *
 *     piece by piece ──▶ loose ──a commit names it in `content`──▶ in use ──a trigger, with that row──▶ deleted
 *                          └──no commit names it, or the process dies──▶ deleted by `sweep`
 */
import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { Database, Statement } from 'better-sqlite3';
import { LRUCache } from 'lru-cache';
import { piecesOf, REMEMBERED } from '../pieces.ts';
import { type Change, StoreDamagedError } from '../store.ts';
import type { Content, ContentRow } from '../tables.ts';
import type { Writes } from './space.ts';

/** A piece of this length blocks the process for about 3 ms. Shorter content stays in one piece, in its commit. */
const PIECE_LENGTH = 256 * 1024;

interface Ahead {
  readonly content: Content;
  isWritten: boolean;
}

const isLarge = ({ table, after }: Change): boolean => table === 'content' && (after?.value.length ?? 0) > PIECE_LENGTH;

/** JSON text never begins with `@`. */
const isName = (value: Content): value is string => typeof value === 'string' && value.startsWith('@');

export class LargeContent {
  readonly #writes: Writes;
  /** Loose content that a commit may still name. */
  readonly #ahead = new LRUCache<string, Ahead>(REMEMBERED);
  readonly #addPiece: (name: string, index: number, piece: Content) => void;
  readonly #deletePieces: (name: string) => void;
  readonly #pieces: Statement<[string], Content>;
  readonly #loose: Statement<[], string>;
  readonly #fasten: Statement;

  constructor(db: Database, writes: Writes) {
    this.#writes = writes;
    this.#pieces = db.prepare<[string], Content>('SELECT value FROM piece WHERE name = ? ORDER BY number').pluck();
    this.#loose = db.prepare<[], string>('SELECT name FROM loose').pluck();
    this.#fasten = db.prepare('DELETE FROM loose WHERE name = ?');
    const loosen = db.prepare('INSERT OR IGNORE INTO loose (name) VALUES (?)');
    const insert = db.prepare('INSERT INTO piece (name, number, value) VALUES (?, ?, ?)');
    const remove = db.prepare('DELETE FROM piece WHERE name = ?');
    this.#addPiece = db.transaction((name: string, index: number, piece: Content) => {
      loosen.run(name);
      insert.run(name, index, piece);
    });
    this.#deletePieces = db.transaction((name: string) => {
      remove.run(name);
      this.#fasten.run(name);
    });
  }

  /** See `Store.writeAhead`. */
  writeAhead(changes: readonly Change[]): Promise<void> | null {
    if (!changes.some(isLarge)) return null;
    return this.#write(changes.filter(isLarge).map(({ after }) => (after as ContentRow).value));
  }

  async #write(contents: readonly Content[]): Promise<void> {
    for (const content of contents) {
      const [name, ahead] = [`@${randomUUID()}`, { content, isWritten: false }];
      this.#ahead.set(name, ahead);
      try {
        let index = 0;
        for (const piece of piecesOf(content, PIECE_LENGTH)) {
          await this.#writes.whenIdle(() => this.#addPiece(name, index++, piece));
        }
        ahead.isWritten = true;
      } catch (error) {
        // On a full disk, small tasks need this space.
        this.#ahead.delete(name);
        await this.sweep();
        throw error;
      }
    }
  }

  /** The row for the table: if its value was written ahead, it only names the pieces. Call it inside the commit's transaction. */
  named(row: ContentRow): ContentRow {
    for (const [name, { content, isWritten }] of this.#ahead) {
      if (!isWritten || !isDeepStrictEqual(content, row.value)) continue;
      this.#ahead.delete(name);
      this.#fasten.run(name);
      return { ...row, value: name };
    }
    return row;
  }

  /** A row of the table, with its whole value. @throws StoreDamagedError */
  whole(row: ContentRow): ContentRow {
    if (!isName(row.value)) return row;
    const pieces = this.#pieces.all(row.value);
    if (pieces.length === 0) throw new StoreDamagedError(`the ${row.name} of task ${row.uid} is missing`);
    if (typeof pieces[0] === 'string') return { ...row, value: pieces.join('') };
    const { buffer, byteOffset, length } = Buffer.concat(pieces as Uint8Array[]);
    return { ...row, value: new Uint8Array(buffer, byteOffset, length) };
  }

  /** Deletes loose content that no commit will name. */
  async sweep(): Promise<void> {
    // Content that has left memory is never named again, so it may be deleted after a pause.
    const names = this.#loose.all().filter((name) => !this.#ahead.has(name));
    for (const name of names) await this.#writes.whenIdle(() => this.#deletePieces(name));
  }
}
