/**
 * The keyring creates, lists, revokes and checks API keys.
 *
 * A key has 256 random bits, and the store holds its SHA-256. Random keys need no slow password hash, and a slow hash
 * would let any caller keep the server busy.
 *
 * Each server caches all keys, so a check needs no read. A revocation reaches the cache as follows:
 *
 * - The revoking server updates its cache before it answers.
 * - On other servers, a call starts a refresh if the cache is older than REFRESH_MS, and waits for it if the cache is
 *   older than STALE_MS. This needs no background job. It also works if the process was paused for a long time.
 * - If the store is unavailable, a server uses its cache for up to OUTAGE_MS. After that, calls fail with
 *   `store-unavailable`.
 */
import { createHash, timingSafeEqual } from 'node:crypto';
import {
  type ApiKey,
  endOf,
  formatKey,
  isUsable,
  KEY_ID_DIGITS,
  KEY_SECRET_DIGITS,
  type KeyRow,
  keyIdOf,
  minimalPrefixes,
  ROLES,
  type Role,
} from '../core/api-key.ts';
import {
  DEFAULT_LIMITS,
  KEY_DESCRIPTION_BYTES,
  KEY_KEPT_MS,
  KEY_NAME_BYTES,
  KEY_PAGE,
  KEY_PREFIXES,
  KEY_RATE,
  KEYS,
  PREFIX_DEPTH,
} from '../core/bounds.ts';
import { invalid, QueueError } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { checkTopic, hasSums, isWellFormed, utf8Bytes } from '../core/names.ts';
import { integer, optionalInteger } from '../core/numbers.ts';
import { type Environment, within } from './environment.ts';
import type { Args, Output } from './operations/index.ts';
import { checkCount } from './validate.ts';

/** How often a server checks whether the keys have changed. */
const REFRESH_MS = 2_000;
/**
 * Calls wait for a refresh if the cache is older than this. So a revocation takes effect within this time, unless the
 * store is unavailable (see `OUTAGE_MS`).
 */
const STALE_MS = 5_000;
/** How long a call waits for a refresh before it falls back to the stale cache. */
const STORE_TIMEOUT_MS = 2_000;
const OUTAGE_MS = 300_000;
/**
 * The maximum number of attempts to create or revoke a key. An attempt fails if another call changes the keys first.
 */
const ATTEMPTS = 20;
/** The maximum number of revoked or expired keys that are deleted when a key is created. */
const DROPPED_AT_ONCE = 100;

export type KeyInput = Args<'createKey'>[0];
export type NewKey = Output<'createKey'>;
export type KeyList = Output<'listKeys'>;

/** The operations on API keys. Both `Keyring` and the HTTP client implement them. */
export type KeyCalls = {
  readonly [N in 'createKey' | 'listKeys' | 'revokeKey']: (...args: Args<N>) => Promise<Output<N>>;
};

/** All API keys of a store. Each change raises the version by one. */
export interface StoredKeys {
  readonly version: number;
  readonly keys: readonly KeyRow[];
  /**
   * Whether `keys` may lack an unconfirmed change that `version` includes. A refresh then rereads the keys, even at the
   * same version.
   */
  readonly isProvisional?: boolean;
}

/** A compare-and-set of the API keys. It succeeds only if the stored version still equals `expect`. */
export interface KeysChange {
  readonly expect: number;
  /** A new or a revoked key. */
  readonly put: KeyRow;
  /** Ids of keys to delete. */
  readonly drop: readonly string[];
}

/** The store of the keys. Each call fails with `store-unavailable` if the store does not answer. */
export interface KeyStore {
  /** Reads all keys. Without `isLatest`, the answer may lack keys that were just created. */
  readKeys(isLatest?: boolean): Promise<StoredKeys>;
  readKeysVersion(): Promise<number>;
  /** Applies a change. Returns false if the stored version differs from `change.expect`. */
  changeKeys(change: KeysChange): Promise<boolean>;
}

/** The cached keys. */
interface Snapshot extends Omit<StoredKeys, 'keys'> {
  readonly byId: ReadonlyMap<string, KeyRow>;
  /** When the read began, by the monotonic clock. The keys were up to date then. */
  readonly asOf: number;
}

/** A dummy hash for an unknown key, so that its check takes as long as any other. */
const NO_HASH = Buffer.alloc(32);

export class Keyring implements KeyCalls {
  readonly #store: KeyStore;
  readonly #env: Environment;
  #cache: Snapshot | null = null;
  #refreshing: Promise<void> | null = null;

  constructor(store: KeyStore, env: Environment) {
    this.#store = store;
    this.#env = env;
  }

  /**
   * Authenticates the text of a key. Returns its row, or null if it is invalid.
   * @throws QueueError `store-unavailable`
   */
  async check(text: string): Promise<KeyRow | null> {
    const { byId } = await this.#current();
    const id = keyIdOf(text);
    const row = id === null ? undefined : byId.get(id);
    const isSame = timingSafeEqual(sha256(text), row === undefined ? NO_HASH : Buffer.from(row.hash, 'hex'));
    return isSame && row !== undefined && isUsable(row, this.#env.now()) ? row : null;
  }

  /** Whether a key is still valid. @throws QueueError `store-unavailable` */
  async isValid(key: ApiKey): Promise<boolean> {
    await this.#current();
    return this.isValidInCache(key);
  }

  /** Like `isValid`, without a refresh. */
  isValidInCache({ id }: ApiKey): boolean {
    const row = this.cached(id);
    return row !== null && isUsable(row, this.#env.now());
  }

  /** Finds a key in the cache, without a read. The key may be revoked or expired. Null: the cache does not have it. */
  cached(id: string): KeyRow | null {
    return this.#cache?.byId.get(id) ?? null;
  }

  /** The ids of the keys that are revoked or expired. @throws QueueError `store-unavailable` */
  async ended(): Promise<ReadonlySet<string>> {
    const { byId } = await this.#current();
    const now = this.#env.now();
    return new Set([...byId.values()].filter((row) => !isUsable(row, now)).map(({ id }) => id));
  }

  /** Whether the store has any valid key. @throws QueueError `store-unavailable` */
  async hasAny(): Promise<boolean> {
    const { byId } = await this.#current();
    const now = this.#env.now();
    return [...byId.values()].some((row) => isUsable(row, now));
  }

  async createKey(input: KeyInput): Promise<NewKey> {
    const checked = checkKey(input);
    // Returns random hex digits. The two tokens supply 256 random bits, and the hash only converts them to hex.
    const randomHex = (digits: number) =>
      sha256(this.#env.token() + this.#env.token())
        .toString('hex')
        .slice(0, digits);
    const id = randomHex(KEY_ID_DIGITS);
    const key = formatKey(id, randomHex(KEY_SECRET_DIGITS));
    const hash = sha256(key).toString('hex');
    const made = await this.#change(({ version, keys }) => {
      // Returns the key if an earlier attempt has stored it despite reporting a failure.
      const found = keys.find((row) => row.id === id);
      if (found !== undefined) return found;
      const now = this.#env.now();
      const drop = endedKeys(keys, now);
      if (keys.length - drop.length >= KEYS) {
        throw new QueueError(
          'too-many-keys',
          `The store already has ${KEYS} keys, the most it can hold. Revoke keys that nobody uses.`,
        );
      }
      const { ttlMs, ...rest } = checked;
      const expiresAt = ttlMs === null ? null : now + ttlMs;
      return { expect: version, drop, put: { id, hash, ...rest, createdAt: now, expiresAt, revokedAt: null } };
    });
    return { ...shown(made), key };
  }

  async listKeys({ after, limit }: { readonly after?: string; readonly limit?: number } = {}): Promise<KeyList> {
    const most = optionalInteger(limit, '/limit', 1, KEY_PAGE) ?? DEFAULT_LIMITS.page;
    await this.#refresh();
    const all = [...this.#cache!.byId.values()].sort((a, b) => a.createdAt - b.createdAt || (a.id < b.id ? -1 : 1));
    const from = after === undefined ? 0 : all.findIndex(({ id }) => id === after) + 1;
    if (after !== undefined && from === 0) throw notFound(after);
    const keys = all.slice(from, from + most).map(shown);
    return from + most < all.length ? { keys, after: keys.at(-1)!.id } : { keys };
  }

  async revokeKey(id: string): Promise<ApiKey> {
    return shown(
      await this.#change(({ version, keys }) => {
        const found = keys.find((row) => row.id === id);
        if (found === undefined) throw notFound(id);
        // Writes the key even if it is already revoked. An earlier revocation with an unknown outcome may not have
        // reached the other servers.
        return { expect: version, drop: [], put: { ...found, revokedAt: found.revokedAt ?? this.#env.now() } };
      }),
    );
  }

  /**
   * Changes the keys by compare-and-set, in up to ATTEMPTS attempts. `decide` returns the change, or the stored key if
   * nothing needs to change.
   */
  async #change(decide: (stored: StoredKeys) => KeysChange | KeyRow): Promise<KeyRow> {
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const asOf = this.#env.monotonic();
      const stored = await this.#store.readKeys(true);
      const decision = decide(stored);
      const isDone = !('put' in decision);
      if (!isDone && !(await this.#store.changeKeys(decision))) continue;
      // Updates the cache without rereading the store. If a reread failed, the caller would lose the new key's secret.
      this.#updateCache(snapshotOf(isDone ? stored : afterChange(stored, decision), asOf));
      return isDone ? decision : decision.put;
    }
    throw new QueueError('busy', 'Other calls are changing keys at the same time. Try again.');
  }

  /**
   * Returns the cached keys, after a refresh if needed. They are at most STALE_MS old, unless the store is unavailable.
   */
  async #current(): Promise<Snapshot> {
    const age = this.#age();
    if (age < REFRESH_MS) return this.#cache!;
    const refreshing = this.#refresh();
    if (age < STALE_MS) {
      // Refreshes in the background, and ignores a failure, because the cache is still fresh enough.
      refreshing.catch(() => {});
      return this.#cache!;
    }
    try {
      // The shared refresh may have begun long ago, such as before a process pause. So this starts another one if the
      // cache is still stale.
      const fresh = refreshing.then(() => (this.#age() < STALE_MS ? undefined : this.#refresh()));
      await within(this.#env, STORE_TIMEOUT_MS, fresh, undefined);
    } catch (error) {
      if (!isUnavailable(error) || this.#age() >= OUTAGE_MS) throw error;
    }
    if (this.#age() >= OUTAGE_MS) throw new QueueError('store-unavailable');
    return this.#cache!;
  }

  #age(): number {
    return this.#cache === null ? Number.POSITIVE_INFINITY : this.#env.monotonic() - this.#cache.asOf;
  }

  /** Reads the keys if they have changed. Concurrent calls share one read. */
  #refresh(): Promise<void> {
    this.#refreshing ??= this.#refreshNow().finally(() => {
      this.#refreshing = null;
    });
    return this.#refreshing;
  }

  async #refreshNow(): Promise<void> {
    const asOf = this.#env.monotonic();
    const known = this.#cache;
    if (known === null || known.isProvisional || (await this.#store.readKeysVersion()) !== known.version)
      await this.reload();
    else this.#updateCache({ ...known, asOf });
  }

  /** Reads all keys into the cache. @throws QueueError `store-unavailable` */
  async reload(): Promise<void> {
    const asOf = this.#env.monotonic();
    this.#updateCache(snapshotOf(await this.#store.readKeys(), asOf));
  }

  /** Updates the cache. Reads may finish out of order, so it ignores an older version. */
  #updateCache(found: Snapshot): void {
    const known = this.#cache;
    if (known === null || found.version > known.version) this.#cache = found;
    else if (found.version === known.version) {
      const isBetter = known.isProvisional && (!found.isProvisional || found.asOf >= known.asOf);
      this.#cache = { ...(isBetter ? found : known), asOf: Math.max(known.asOf, found.asOf) };
    }
  }
}

const snapshotOf = ({ keys, ...read }: StoredKeys, asOf: number): Snapshot => ({
  ...read,
  byId: new Map(keys.map((row) => [row.id, row])),
  asOf,
});

const afterChange = ({ keys }: StoredKeys, { expect, put, drop }: KeysChange): StoredKeys => ({
  version: expect + 1,
  keys: [...keys.filter(({ id }) => id !== put.id && !drop.includes(id)), put],
});

const sha256 = (text: string): Buffer => createHash('sha256').update(text).digest();

const shown = ({ hash: _hash, ...key }: KeyRow): ApiKey => structuredClone(key);

const notFound = (id: string): QueueError =>
  new QueueError('key-not-found', `There is no key with the id ${JSON.stringify(id)}`);

/**
 * Selects revoked or expired keys to delete, the oldest first. Such a key normally stays for KEY_KEPT_MS. If the store
 * has reached its limit of KEYS, the key can be deleted at once.
 */
function endedKeys(keys: readonly KeyRow[], now: number): readonly string[] {
  const kept = keys.length >= KEYS ? 0 : KEY_KEPT_MS;
  return keys
    .map((row) => ({ id: row.id, end: endOf(row) ?? Number.POSITIVE_INFINITY }))
    .filter(({ end }) => end + kept <= now)
    .sort((a, b) => a.end - b.end)
    .slice(0, DROPPED_AT_ONCE)
    .map(({ id }) => id);
}

const isUnavailable = (error: unknown): boolean => error instanceof QueueError && error.code === 'store-unavailable';

const KEY_FIELDS: ReadonlySet<string> = new Set<keyof KeyInput>([
  'name',
  'description',
  'roles',
  'prefixes',
  'rate',
  'ttlMs',
]);
const RATE_FIELDS: ReadonlySet<string> = new Set<keyof NonNullable<KeyInput['rate']>>(['perSecond', 'burst']);
const EXAMPLE = '{"name": "mailer", "roles": ["consume"], "prefixes": ["mail/"]}';

type CheckedKey = Pick<ApiKey, 'name' | 'description' | 'roles' | 'prefixes' | 'rate'> & {
  readonly ttlMs: number | null;
};

function checkKey(input: KeyInput): CheckedKey {
  if (typeof input !== 'object' || input === null) throw invalid('', input, 'an object that describes a key', EXAMPLE);
  checkFields(input, '', 'a key', KEY_FIELDS, EXAMPLE);
  const { name, description, roles, prefixes, rate, ttlMs } = input;
  return {
    name: checkText(name, '/name', KEY_NAME_BYTES, '"mailer"'),
    description:
      description === undefined
        ? null
        : checkText(description, '/description', KEY_DESCRIPTION_BYTES, '"sends the mails of the shop"'),
    roles: checkRoles(roles),
    prefixes: prefixes === undefined ? null : checkPrefixes(prefixes),
    rate: rate === undefined ? null : checkRate(rate),
    ttlMs: optionalInteger(ttlMs, '/ttlMs', 1, Number.MAX_SAFE_INTEGER / 2),
  };
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: a name goes to terminals and logs
const CONTROL = /[\u0000-\u001f\u007f-\u009f]/;

function checkText(text: unknown, path: string, most: number, example: string): string {
  const rule = `a text of 1 to ${most} bytes without control characters`;
  const fits = typeof text === 'string' && text !== '' && isWellFormed(text) && !CONTROL.test(text);
  if (!fits || utf8Bytes(text) > most) throw invalid(path, text, rule, example);
  return text;
}

function checkRoles(roles: readonly Role[]): readonly Role[] {
  const rule = `a list of some of ${ROLES.join(', ')}, each once`;
  const fits = Array.isArray(roles) && roles.length > 0 && new Set(roles).size === roles.length;
  if (!fits || !roles.every((role) => ROLES.includes(role))) throw invalid('/roles', roles, rule, '["consume"]');
  return ROLES.filter((role) => roles.includes(role));
}

function checkPrefixes(prefixes: readonly string[]): readonly string[] {
  checkCount(prefixes, '/prefixes', KEY_PREFIXES, '["mail/"]');
  if (prefixes.length === 0) throw invalid('/prefixes', prefixes, 'a list of at least one prefix', '["mail/"]');
  return minimalPrefixes(prefixes.map((prefix, index) => checkPrefix(prefix, `/prefixes/${index}`)));
}

/**
 * Validates one prefix of a key. It must end with a slash, because tenants take turns by the parts of a name between
 * slashes (`FairLine`). A key for `shop-` would get a tenant's turn for each of `shop-1/`, `shop-2/` and so on (Q10).
 */
function checkPrefix(prefix: string, path: string): string {
  if (hasSums(checkTopic(prefix, path))) return prefix;
  throw invalid(path, prefix, `a prefix that ends with a slash, and has at most ${PREFIX_DEPTH} slashes`, '"mail/"');
}

function checkRate(rate: NonNullable<KeyInput['rate']>): NonNullable<ApiKey['rate']> {
  const example = '{"perSecond": 100, "burst": 200}';
  if (typeof rate !== 'object' || rate === null) throw invalid('/rate', rate, 'a rate', example);
  checkFields(rate, '/rate', 'a rate', RATE_FIELDS, example);
  const { perSecond, burst } = KEY_RATE;
  const each = integer(rate.perSecond, '/rate/perSecond', perSecond.min, perSecond.max);
  return { perSecond: each, burst: optionalInteger(rate.burst, '/rate/burst', burst.min, burst.max) ?? each };
}
