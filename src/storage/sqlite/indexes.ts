/** The active index and the timer index. Both are partial indexes of the checkpoint table, so they are never stale. */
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
import type { KeyOf } from '../tables.ts';
import { LIMIT } from './table-rows.ts';

export class CheckpointIndexes {
  readonly #active: Statement<unknown[], ActiveEntry>;
  readonly #timers: Statement<unknown[], TimerEntry>;
  readonly #lacks: Statement;

  constructor(db: Database) {
    const [active, timers] = ['active', 'timer'].map((name) => `FROM checkpoint INDEXED BY checkpoint_${name} WHERE`);
    this.#active = db.prepare(
      `SELECT topic, listed_at AS listedAt ${active} lane = ? AND topic >= ? ORDER BY topic ${LIMIT}`,
    );
    this.#timers = db.prepare(
      `SELECT timer_at AS timerAt, topic ${timers} timer_at IS NOT NULL AND (timer_at, topic) >= (?, ?) ` +
        `ORDER BY timer_at, topic ${LIMIT}`,
    );
    const lacks = (index: string | undefined, column: string): string =>
      `log.${column} IS NOT NULL AND NOT EXISTS (SELECT 1 ${index} ${column} = log.${column} AND topic = log.topic AND tier = log.tier)`;
    this.#lacks = db.prepare(
      `SELECT 1 FROM checkpoint AS log WHERE topic = ? AND tier = ? AND (${lacks(active, 'lane')} OR ${lacks(timers, 'timer_at')})`,
    );
  }

  active(lanes: readonly number[], from: string, limit: number): ActivePage {
    return mergeActivePages(lanes.map((lane) => activePage(this.#active.all(lane, from, limit), limit)));
  }

  timers({ timerAt, topic }: TimerEntry, limit: number): TimerPage {
    return timerPage(this.#timers.all(timerAt, topic, limit), limit);
  }

  /** Whether an index lacks the entry of a checkpoint. That happens only in a corrupt file. */
  lacks({ topic, tier }: KeyOf<'checkpoint'>): boolean {
    return this.#lacks.get(topic, tier) !== undefined;
  }
}
