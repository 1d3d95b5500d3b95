/** The active index and the timer index on SQLite. Both are partial indexes of the checkpoint table, so they are exact. */
import type { Database, Statement } from 'better-sqlite3';
import {
  type ActiveEntry,
  type ActivePage,
  activePage,
  mergeActivePages,
  type TimerEntry,
  type TimerPage,
  timerPage,
} from '../indexes.ts';
import type { CheckpointRow } from '../tables.ts';
import { LIMIT } from './table-rows.ts';

export class CheckpointIndexes {
  readonly #active: Statement<unknown[], ActiveEntry>;
  readonly #timers: Statement<unknown[], TimerEntry>;
  readonly #hasActive: Statement;
  readonly #hasTimer: Statement;

  constructor(db: Database) {
    const [active, timers] = ['active', 'timer'].map((name) => `FROM checkpoint INDEXED BY checkpoint_${name} WHERE`);
    this.#active = db.prepare(
      `SELECT topic, listed_at AS listedAt ${active} lane = ? AND topic >= ? ORDER BY topic ${LIMIT}`,
    );
    this.#timers = db.prepare(
      `SELECT timer_at AS timerAt, topic ${timers} timer_at IS NOT NULL AND (timer_at, topic) >= (?, ?) ` +
        `ORDER BY timer_at, topic ${LIMIT}`,
    );
    this.#hasActive = db.prepare(`SELECT 1 ${active} lane = ? AND topic = ? AND tier = ?`);
    this.#hasTimer = db.prepare(`SELECT 1 ${timers} timer_at = ? AND topic = ? AND tier = ?`);
  }

  active(lanes: readonly number[], from: string, limit: number): ActivePage {
    return mergeActivePages(lanes.map((lane) => activePage(this.#active.all(lane, from, limit), limit)));
  }

  timers({ timerAt, topic }: TimerEntry, limit: number): TimerPage {
    return timerPage(this.#timers.all(timerAt, topic, limit), limit);
  }

  /** Whether the indexes have the entries of a checkpoint. Only a corrupt file lacks one. */
  has({ topic, tier, lane, timerAt }: CheckpointRow): boolean {
    if (lane !== null && this.#hasActive.get(lane, topic, tier) === undefined) return false;
    return timerAt === null || this.#hasTimer.get(timerAt, topic, tier) !== undefined;
  }
}
