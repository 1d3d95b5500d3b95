/**
 * Large content is a payload or result that would block the process if one transaction wrote it. So the driver writes
 * it before its commit, in chunks of one transaction each. Chunks are «loose» until a commit refers to them.
 *
 *     written ──▶ loose ──a row of `content` names it──▶ in use ──that row is deleted──▶ deleted by a trigger
 *                   └──no commit names it, or the process dies──▶ deleted by `sweep`
 */
import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { Database, Statement } from 'better-sqlite3';
import { chunksOf } from '../chunks.ts';
import type { Change, WriteAhead } from '../store.ts';
import { type Content, type ContentRow, LOST_CONTENT } from '../tables.ts';
import type { Writes } from './space.ts';

/** The length of one chunk. Writing one blocks the process for about 3 ms. Shorter content is not chunked. */
const CHUNK_LENGTH = 256 * 1024;

interface Ahead {
  readonly content: Content;
  isWritten: boolean;
}

const isLarge = ({ table, after }: Change): boolean => table === 'content' && (after?.value.length ?? 0) > CHUNK_LENGTH;

/** Whether a value is a reference to chunks in the table `chunk`. JSON text never begins with `@`. */
const isName = (value: Content): value is string => typeof value === 'string' && value.startsWith('@');

export class LargeContent {
  readonly #writes: Writes;
  /** Pre-written content that a commit may still refer to, by the name of its chunks. */
  readonly #ahead = new Map<string, Ahead>();
  readonly #addChunk: (name: string, index: number, chunk: Content) => void;
  readonly #deleteChunks: (name: string) => void;
  readonly #chunks: Statement<[string], Content>;
  readonly #loose: Statement<[], string>;
  readonly #unmarkLoose: Statement;

  constructor(db: Database, writes: Writes) {
    this.#writes = writes;
    this.#chunks = db.prepare<[string], Content>('SELECT value FROM chunk WHERE name = ? ORDER BY number').pluck();
    this.#loose = db.prepare<[], string>('SELECT name FROM loose').pluck();
    this.#unmarkLoose = db.prepare('DELETE FROM loose WHERE name = ?');
    const markLoose = db.prepare('INSERT OR IGNORE INTO loose (name) VALUES (?)');
    const insert = db.prepare('INSERT INTO chunk (name, number, value) VALUES (?, ?, ?)');
    const remove = db.prepare('DELETE FROM chunk WHERE name = ?');
    this.#addChunk = db.transaction((name: string, index: number, chunk: Content) => {
      markLoose.run(name);
      insert.run(name, index, chunk);
    });
    this.#deleteChunks = db.transaction((name: string) => {
      remove.run(name);
      this.#unmarkLoose.run(name);
    });
  }

  /** See `Store.writeAhead`. */
  writeAhead(changes: readonly Change[]): WriteAhead | null {
    if (!changes.some(isLarge)) return null;
    const contents = changes.filter(isLarge).map(({ after }) => (after as ContentRow).value);
    const byName = new Map(contents.map((content) => [`@${randomUUID()}.${content.length}`, content]));
    return {
      written: this.#write(byName),
      release: () => {
        for (const name of byName.keys()) this.#ahead.delete(name);
      },
    };
  }

  async #write(byName: ReadonlyMap<string, Content>): Promise<void> {
    for (const [name, content] of byName) {
      const ahead = { content, isWritten: false };
      this.#ahead.set(name, ahead);
      try {
        let index = 0;
        for (const chunk of chunksOf(content, CHUNK_LENGTH)) {
          await this.#writes.whenIdle(() => this.#addChunk(name, index++, chunk));
        }
        ahead.isWritten = true;
      } catch (error) {
        // Immediately deletes the chunks of the failed write. If the disk is full, that frees room for small tasks.
        this.#ahead.delete(name);
        await this.sweep();
        throw error;
      }
    }
  }

  /**
   * Replaces a row's value with a reference to its chunks, if `writeAhead` wrote any. Call it inside the commit's
   * transaction.
   */
  named(row: ContentRow): ContentRow {
    for (const [name, { content, isWritten }] of this.#ahead) {
      if (!isWritten || !isDeepStrictEqual(content, row.value)) continue;
      this.#ahead.delete(name);
      this.#unmarkLoose.run(name);
      return { ...row, value: name };
    }
    return row;
  }

  /** Replaces a reference to chunks with the joined value, or with `LOST_CONTENT`. */
  whole(row: ContentRow): ContentRow {
    if (!isName(row.value)) return row;
    const chunks = this.#chunks.all(row.value);
    // `row.value` is the name of the chunks, and ends with their total length. Without this check, a lost chunk would
    // silently shorten the value.
    const isWhole = row.value.endsWith(`.${chunks.reduce((sum, chunk) => sum + chunk.length, 0)}`);
    if (!isWhole) return { ...row, value: LOST_CONTENT };
    if (typeof chunks[0] === 'string') return { ...row, value: chunks.join('') };
    const { buffer, byteOffset, length } = Buffer.concat(chunks as Uint8Array[]);
    return { ...row, value: new Uint8Array(buffer, byteOffset, length) };
  }

  /** Deletes pre-written chunks that no commit will refer to. */
  async sweep(): Promise<void> {
    // Lists the unused chunks once. They stay unused during the awaits, because a commit uses only names in `#ahead`.
    const names = this.#loose.all().filter((name) => !this.#ahead.has(name));
    for (const name of names) await this.#writes.whenIdle(() => this.#deleteChunks(name));
  }
}
