/**
 * Converts a SQLite file of the earlier format. The new store gets open tasks, dead letters, settings, schedules, API keys,
 * and message ids that are still taken. It does not get the results of settled tasks.
 *
 * The earlier file is only read, and then renamed. A leased task can be leased again at once, and the interrupted attempt does not
 * count. The old lease id would not be valid in the new store.
 */
import { existsSync, realpathSync, rmSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Database } from 'better-sqlite3';
import { systemEnvironment } from '../api/environment.ts';
import type { KeyRow } from '../core/api-key.ts';
import { DEAD_TIER } from '../core/bounds.ts';
import { messageIdKey, uidKey } from '../core/message.ts';
import type { ScheduleRow } from '../core/schedule.ts';
import type { Engine } from '../engine/engine.ts';
import { offlineEngine } from '../engine/offline.ts';
import { store } from '../engine/state/large-content.ts';
import type { LoadRequest } from '../engine/state/state.ts';
import { placeOf } from '../engine/state/task-id.ts';
import { bury, place, tierIn } from '../engine/state/transitions.ts';
import { partialOf, sync } from '../storage/sqlite/atomic-file.ts';
import { EARLIER_APPLICATION_ID, type FileFormat } from '../storage/sqlite/format.ts';
import { openFile } from '../storage/sqlite/open.ts';
import { installStore } from '../storage/sqlite/replace.ts';
import { SqliteStore } from '../storage/sqlite/store.ts';
import type { Content, TaskRow, TopicRow } from '../storage/tables.ts';

const EARLIER: FileFormat = {
  applicationId: EARLIER_APPLICATION_ID,
  schema: 4,
  tables: ['meta', 'task', 'message', 'topic'],
  refuse: () => null,
  faultOf: () => null,
  upgrade: () => [],
};

export interface Conversion {
  /** Tasks that can be leased now, later, or after a redrive. */
  readonly tasks: number;
  /** The new name of the earlier file. */
  readonly replaced: string;
}

const STEP = 500;

/**
 * @param path of a file that no process has open
 * @throws StoreInUseError, StoreDamagedError, StoreUnavailableError
 */
export async function convertStore(path: string): Promise<Conversion> {
  const target = existsSync(path) ? realpathSync(path) : resolve(path);
  const partial = partialOf(target);
  const earlier = openFile(target, EARLIER, { asIs: true });
  try {
    const environment = systemEnvironment();
    const store = new SqliteStore(partial, { now: environment.now });
    const engine = offlineEngine(store, environment);
    try {
      const tasks = await new Converter(earlier.db, engine).run();
      engine.stop();
      await store.close();
      sync(partial);
      earlier.close();
      return { tasks, replaced: installStore(partial, target, EARLIER)! };
    } finally {
      engine.stop();
      await store.close();
    }
  } finally {
    if (earlier.db.open) earlier.close();
    for (const end of ['', '-wal', '-shm']) rmSync(`${partial}${end}`, { force: true });
  }
}

/** A row of the earlier table `task`, with the columns that the conversion needs. */
interface Entry {
  readonly topic: string;
  readonly tier: number;
  readonly id: number;
  readonly status: string;
  readonly uid: string;
  readonly messageId: string | null;
  readonly supersedes: string | null;
  readonly priority: number;
  readonly attempt: number;
  readonly maxAttempts: number | null;
  readonly enqueuedAt: number;
  readonly expiresAt: number | null;
  readonly updatedAt: number;
  readonly dueAt: number | null;
  /** The topic of a delayed task. */
  readonly target: string | null;
  readonly origin: string | null;
  readonly reason: string | null;
  readonly taskId: string | null;
  readonly metadata: string | null;
  readonly history: string | null;
  readonly progress: string | null;
  readonly payload: Content;
}

class Converter {
  readonly #db: Database;
  readonly #engine: Engine;
  #tasks = 0;

  constructor(db: Database, engine: Engine) {
    this.#db = db;
    this.#engine = engine;
  }

  async run(): Promise<number> {
    const { state } = this.#engine;
    await this.#each<Pick<TopicRow, 'topic' | 'settings'>>('topic', ['topic'], ({ topic, settings }) => {
      state.put('topic', null, { topic, version: 1, settings, era: 0, purging: 0, generation: 0 });
    });
    await this.#each<Entry>('task', ['topic', 'tier', 'id'], (entry) => this.#put(entry));
    await this.#each<Message>('message', ['topic', 'key'], (message) => this.#keepId(message));
    await this.#each<ScheduleRow & { readonly shard?: number }>(
      'schedule',
      ['shard', 'name'],
      ({ shard: _, ...row }) => {
        state.put('schedule', state.get('schedule', row), { ...row, version: 1, paused: 0 });
      },
    );
    await this.#each<StoredKey>('api_key', ['id'], (key) => {
      const row = keyOf(key);
      state.put('apiKey', state.get('apiKey', row), { id: row.id, version: 1, value: JSON.stringify(row) });
    });
    return this.#tasks;
  }

  /** Converts the rows of a table in order, STEP rows in each commit. Older files may lack the table. */
  async #each<R extends object>(table: string, key: readonly string[], carry: (row: R) => void): Promise<void> {
    const isThere = this.#db.prepare("SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?").get(table);
    if (isThere === undefined) return;
    const [columns, places] = [key.join(', '), key.map(() => '?').join(', ')];
    const page = (where: string) =>
      this.#db.prepare<unknown[], Record<string, unknown>>(
        `SELECT * FROM ${table} ${where} ORDER BY ${columns} LIMIT ${STEP}`,
      );
    const next = page(`WHERE (${columns}) > (${places})`);
    for (let rows = page('').all(); rows.length > 0; rows = next.all(key.map((column) => rows.at(-1)![column]))) {
      const some = rows.map((row) => inCamelCase(row) as R);
      // Loads all rows that the conversion needs. A command that lacks a row would start again.
      await this.#engine.load(this.#wantsOf(some));
      const counted = this.#tasks;
      await this.#engine.execute(() => {
        // Large content makes the engine decide again.
        this.#tasks = counted;
        some.forEach(carry);
      });
    }
  }

  #wantsOf(rows: readonly Partial<Entry & Message>[]): readonly LoadRequest[] {
    const topics = new Set(rows.flatMap(({ target, topic }) => target ?? topic ?? []));
    const keys = rows.flatMap(({ target, topic, key, uid, messageId }) => {
      if (uid === undefined) return [];
      return { topic: (target ?? topic)!, key: key ?? (messageId == null ? uidKey(uid) : messageIdKey(messageId)) };
    });
    const { state } = this.#engine;
    const isKnown = (topic: string): boolean => state.topics.has(topic);
    return [{ table: 'message', keys }, ...[...topics].filter((topic) => !isKnown(topic)).map((topic) => ({ topic }))];
  }

  #put(entry: Entry): void {
    if (entry.status !== 'ready' && entry.status !== 'leased' && entry.status !== 'pending') return;
    const { state, env } = this.#engine;
    const now = env.now();
    const topic = state.topic(entry.target ?? entry.topic);
    const { uid, messageId, priority, attempt, maxAttempts, enqueuedAt, expiresAt, updatedAt } = entry;
    const isPurged = enqueuedAt <= (topic.settings.purgedAt ?? Number.NEGATIVE_INFINITY);
    const isDead = entry.tier === DEAD_TIER && entry.target === null;
    if (isPurged || (!isDead && expiresAt !== null && expiresAt <= now) || !this.#isAlive(entry)) return;
    // The old place of a delayed task does not exist any more, so the task cannot be found by it.
    const taskId = entry.taskId ?? `${uid}.${entry.tier}.${entry.id}`;
    const isFound = messageId === null && entry.target === null && /^\w{26}\.\d/.test(taskId);
    const { metadata, history, progress, payload, reason } = entry;
    const content = {
      ...{
        uid,
        messageId,
        priority,
        attempt,
        maxAttempts,
        era: topic.era,
        enqueuedAt,
        expiresAt,
        changedAt: updatedAt,
      },
      ...{ keepUntil: null, reason: null, taskId: isFound ? taskId : null },
      ...{ metadata, history, progress, result: null },
      payload: store(this.#engine, { topic: topic.name, uid, name: 'payload' }, payload),
    };
    const isLater = entry.dueAt !== null && entry.dueAt > now;
    const placed = place(state, topic, content, isLater ? { dueAt: entry.dueAt! } : { tier: tierIn(topic, priority) });
    if (messageId !== null || isFound) {
      const key = messageId === null ? uidKey(uid) : messageIdKey(messageId);
      const row = {
        topic: topic.name,
        key,
        uid,
        place: placeOf(placed),
        settledAt: null,
        keepUntil: null,
        generation: 0,
      };
      const before = state.get('message', row);
      state.put('message', before, { ...row, version: (before?.version ?? 0) + 1 });
    }
    if (isDead) bury(state, placed as TaskRow, { reason }, updatedAt);
    this.#tasks++;
  }

  /** The earlier format could have two rows for the same task or message id. Only one of them was valid. */
  #isAlive({ topic, tier, id, status, origin, uid, target, messageId, supersedes }: Entry): boolean {
    if (status === 'pending' && origin !== null) {
      const [fromTier, fromId, ...name] = origin.split('/');
      const from = [name.length === 0 ? topic : name.join('/'), Number(fromTier), Number(fromId)];
      const before = this.#db
        .prepare<unknown[], { readonly uid: string; readonly dest: string | null }>(
          'SELECT uid, dest FROM task WHERE topic = ? AND tier = ? AND id = ?',
        )
        .get(from);
      const isHere = before?.dest === `${tier}/${id}` || before?.dest === `${tier}/${id}/${topic}`;
      if (before?.uid === uid && !isHere) return false;
    }
    if (messageId === null) return true;
    const owner = this.#db
      .prepare<unknown[], Message>('SELECT uid, status FROM message WHERE topic = ? AND key = ?')
      .get([target ?? topic, messageIdKey(messageId)]);
    return owner === undefined || owner.uid === uid || (owner.status !== 'live' && owner.uid === supersedes);
  }

  /** The message id of a settled task stays taken until its old expiry. */
  #keepId({ topic, key, uid, status, settledAt, expiresAt }: Message): void {
    const { state, env } = this.#engine;
    if (status === 'live') return;
    if (expiresAt !== null && expiresAt <= env.now()) return;
    state.topic(topic);
    if (state.get('message', { topic, key }) !== null) return;
    const row = { topic, key, uid, place: NOWHERE, version: 1, settledAt, keepUntil: expiresAt, generation: 0 };
    state.put('message', null, row);
  }
}

/** A place at which there is never a task. */
const NOWHERE = placeOf({ dueAt: 0 });

interface Message {
  readonly topic: string;
  readonly key: string;
  readonly uid: string;
  readonly status: string;
  readonly settledAt: number | null;
  readonly expiresAt: number | null;
}

type StoredKey = Omit<KeyRow, 'roles' | 'prefixes' | 'rate'> & {
  readonly roles: string;
  readonly prefixes: string | null;
  readonly ratePerSecond: number | null;
  readonly rateBurst: number | null;
};

const keyOf = ({ roles, prefixes, ratePerSecond: perSecond, rateBurst: burst, ...key }: StoredKey): KeyRow => ({
  ...key,
  roles: JSON.parse(roles) as KeyRow['roles'],
  prefixes: prefixes === null ? null : (JSON.parse(prefixes) as string[]),
  rate: perSecond === null || burst === null ? null : { perSecond, burst },
});

/** The driver returns bytes as a Buffer. The engine expects a plain Uint8Array. */
const inCamelCase = (row: object): object =>
  Object.fromEntries(
    Object.entries(row).map(([column, value]) => [
      column.replace(/_([a-z])/g, (_, letter: string) => letter.toUpperCase()),
      value instanceof Buffer ? new Uint8Array(value) : value,
    ]),
  );
