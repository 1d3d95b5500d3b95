/** Tests API keys with a manual clock, and a store whose answers the test can delay, lose or refuse. */
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { type KeyInput, Keyring, type KeyStore, type StoredKeys } from '../../src/api/keys.ts';
import type { KeyRow } from '../../src/core/api-key.ts';
import { KEY_KEPT_MS, KEYS } from '../../src/core/bounds.ts';
import { QueueError } from '../../src/core/errors.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { allPages } from '../support/pages.ts';

const REVOKED_BY_MS = 5_000;
const OUTAGE_MS = 300_000;

type Carrier = <T>(run: () => T) => Promise<T>;
const directly: Carrier = async (run) => run();
const outOfReach: Carrier = () => Promise.reject(new QueueError('store-unavailable'));
const never: Carrier = () => new Promise(() => {});

function newWorld() {
  const env = manualEnvironment();
  const tables: { keys: StoredKeys } = { keys: { version: 0, keys: [] } };
  return {
    env,
    tables,
    /** Returns the keys of one server, and the controls for its store calls. */
    server() {
      const way = { carrier: directly, reads: 0 };
      const call = <T>(run: () => T): Promise<T> => {
        way.reads++;
        return way.carrier(run);
      };
      const store: KeyStore = {
        readKeys: () => call(() => tables.keys),
        readKeysVersion: () => call(() => tables.keys.version),
        changeKeys: ({ expect, put, drop }) =>
          call(() => {
            const { version, keys } = tables.keys;
            if (version !== expect) return false;
            const isNew = !keys.some(({ id }) => id === put.id);
            const changed = isNew ? [...keys, put] : keys.map((key) => (key.id === put.id ? put : key));
            tables.keys = { version: version + 1, keys: changed.filter(({ id }) => !drop.includes(id)) };
            return true;
          }),
      };
      return { way, keys: new Keyring(store, env) };
    },
  };
}

function oneServer() {
  const world = newWorld();
  return { ...world, ...world.server() };
}

const INPUT: KeyInput = { name: 'mailer', roles: ['consume'] };

describe('a key', () => {
  it('is returned once, and stored as a hash', async () => {
    const { tables, keys } = oneServer();
    const made = await keys.createKey({
      ...INPUT,
      roles: ['admin', 'produce'],
      description: 'of the shop',
      prefixes: ['mail/a/', 'mail/', 'b/', './'],
      rate: { perSecond: 5 },
      ttlMs: 1_000,
    });
    expect(made).toEqual({
      id: expect.stringMatching(/^[0-9a-f]{12}$/),
      key: expect.stringMatching(new RegExp(`^ebb_${made.id}_[0-9a-f]{72}$`)),
      name: 'mailer',
      description: 'of the shop',
      roles: ['produce', 'admin'],
      prefixes: ['./', 'b/', 'mail/'],
      rate: { perSecond: 5, burst: 5 },
      createdAt: 1_700_000_000_000,
      expiresAt: 1_700_000_001_000,
      revokedAt: null,
    });
    const { key, ...listed } = made;
    expect(await keys.listKeys()).toEqual({ keys: [listed] });
    expect(await keys.check(key)).toMatchObject(listed);
    expect(JSON.stringify(tables.keys)).not.toContain(key.slice(-72, -8));
  });

  it('is valid until it expires, by the clock of the store', async () => {
    const { env, keys } = oneServer();
    const { key } = await keys.createKey({ ...INPUT, ttlMs: 1_000 });
    await env.advance(999);
    expect(await keys.check(key)).not.toBeNull();
    expect(await keys.hasAny()).toBe(true);
    await env.advance(1);
    expect(await keys.check(key)).toBeNull();
    expect(await keys.hasAny()).toBe(false);
  });

  it('is invalid with a wrong secret, a wrong id or a typo', async () => {
    const { keys } = oneServer();
    const [one, two] = [await keys.createKey(INPUT), await keys.createKey(INPUT)];
    const other = two.key.replace(two.id, one.id);
    for (const text of ['', one.id, other, `${one.key}0`, one.key.slice(1)]) expect(await keys.check(text)).toBeNull();
  });

  it('keeps the time of its first revocation', async () => {
    const { env, keys } = oneServer();
    const { id, key } = await keys.createKey(INPUT);
    const revoked = await keys.revokeKey(id);
    expect(revoked).toMatchObject({ id, revokedAt: env.now() });
    expect(await keys.check(key)).toBeNull();
    await env.advance(10);
    expect(await keys.revokeKey(id)).toEqual(revoked);
    await expect(keys.revokeKey('nobody')).rejects.toMatchObject({ code: 'key-not-found' });
  });

  it.each([
    [{ ...INPUT, name: '' }, '/name'],
    [{ ...INPUT, name: 'ü'.repeat(65) }, '/name'],
    [{ ...INPUT, name: 'a\u001b[31m' }, '/name'],
    [{ ...INPUT, description: '\ud800' }, '/description'],
    [{ ...INPUT, roles: [] }, '/roles'],
    [{ ...INPUT, roles: ['root'] }, '/roles'],
    [{ ...INPUT, roles: ['admin', 'admin'] }, '/roles'],
    [{ ...INPUT, prefixes: [] }, '/prefixes'],
    [{ ...INPUT, prefixes: Array.from({ length: 101 }, (_, n) => `p${n}`) }, '/prefixes'],
    [{ ...INPUT, prefixes: ['a/', 'b*'] }, '/prefixes/1'],
    [{ ...INPUT, prefixes: ['a/', 'shop-'] }, '/prefixes/1'],
    [{ ...INPUT, prefixes: ['a/'.repeat(9)] }, '/prefixes/0'],
    [{ ...INPUT, prefixes: [''] }, '/prefixes/0'],
    [{ ...INPUT, rate: { perSecond: 0 } }, '/rate/perSecond'],
    [{ ...INPUT, rate: { perSecond: 1, burst: 0.5 } }, '/rate/burst'],
    [{ ...INPUT, rate: { perSecond: 1, perMinute: 1 } }, '/rate/perMinute'],
    [{ ...INPUT, ttlMs: 0 }, '/ttlMs'],
    [{ ...INPUT, role: 'admin' }, '/role'],
  ])('is refused where it breaks a rule: %j', async (input, path) => {
    const { keys } = oneServer();
    await expect(keys.createKey(input as KeyInput)).rejects.toMatchObject({
      issues: [{ path, message: expect.stringContaining('for example: ') }],
    });
    expect(await keys.listKeys()).toEqual({ keys: [] });
  });
});

describe('lists', () => {
  it('are listed by creation time, page by page', async () => {
    const { env, keys } = oneServer();
    const ids: string[] = [];
    for (let index = 0; index < 5; index++) {
      ids.push((await keys.createKey(INPUT)).id);
      await env.advance(1);
    }
    const pages = await allPages((from) => keys.listKeys({ limit: 2, ...from }));
    expect(pages.flatMap((page) => page.keys.map(({ id }) => id))).toEqual(ids);
    await expect(keys.listKeys({ after: 'nobody' })).rejects.toMatchObject({ code: 'key-not-found' });
    await expect(keys.listKeys({ limit: 0 })).rejects.toMatchObject({ code: 'invalid-input' });
  });

  it('drop a key a month after its end, when the next key is created', async () => {
    const { env, tables, keys } = oneServer();
    const revoked = await keys.createKey(INPUT);
    await keys.createKey({ ...INPUT, name: 'expires', ttlMs: 1 });
    await keys.createKey({ ...INPUT, name: 'stays' });
    await keys.revokeKey(revoked.id);
    await env.advance(KEY_KEPT_MS);
    await keys.createKey({ ...INPUT, name: 'new' });
    expect(tables.keys.keys.map(({ name }) => name)).toEqual(['expires', 'stays', 'new']);
    await env.advance(1);
    await keys.createKey({ ...INPUT, name: 'newer' });
    expect(tables.keys.keys.map(({ name }) => name)).toEqual(['stays', 'new', 'newer']);
  });

  it('have a maximum size, and ended keys make room', async () => {
    const { tables, keys } = oneServer();
    const rows = Array.from(
      { length: KEYS },
      (): KeyRow => ({
        ...{ id: randomBytes(6).toString('hex'), hash: '', seal: '', name: 'one', description: null },
        ...{ roles: ['admin'], prefixes: null, rate: null, createdAt: 1, expiresAt: null, revokedAt: null },
      }),
    );
    tables.keys = { version: 1, keys: rows };
    await expect(keys.createKey(INPUT)).rejects.toMatchObject({ code: 'too-many-keys' });
    await keys.revokeKey(rows[7]!.id);
    await keys.createKey(INPUT);
    await expect(keys.createKey(INPUT)).rejects.toMatchObject({ code: 'too-many-keys' });
    expect(tables.keys.keys).toHaveLength(KEYS);
  });
});

describe('several servers', () => {
  it('apply a revocation at once on its server, and on others within five seconds', async () => {
    const { env, server } = newWorld();
    const [here, there] = [server(), server()];
    const { id, key } = await here.keys.createKey(INPUT);
    expect(await there.keys.check(key)).not.toBeNull();
    await here.keys.revokeKey(id);
    expect(await here.keys.check(key)).toBeNull();
    // Under constant calls, the server refreshes every two seconds, and no call waits for the refresh.
    let good = 0;
    for (let ms = 0; ms < REVOKED_BY_MS; ms += 100) {
      if ((await there.keys.check(key)) !== null) good = ms;
      await env.advance(100);
    }
    expect(good).toBeLessThanOrEqual(2_000);
  });

  it('apply a revocation after five seconds, also on an idle server', async () => {
    const { env, server } = newWorld();
    const [here, there] = [server(), server()];
    const { id, key } = await here.keys.createKey(INPUT);
    await there.keys.check(key);
    await here.keys.revokeKey(id);
    await env.advance(REVOKED_BY_MS);
    expect(await there.keys.check(key)).toBeNull();
  });

  it('read the keys again after a provisional read, although their version is the same', async () => {
    const { env, tables, server } = newWorld();
    const [here, there] = [server(), server()];
    const { id, key } = await here.keys.createKey(INPUT);
    const { keys: before } = tables.keys;
    await here.keys.revokeKey(id);
    const { version, keys: after } = tables.keys;
    tables.keys = { version, keys: before, isProvisional: true };
    expect(await there.keys.check(key)).not.toBeNull();
    tables.keys = { version, keys: after, isProvisional: true };
    await env.advance(REVOKED_BY_MS);
    expect(await there.keys.check(key)).toBeNull();
  });

  it('know of a new key when they are called two seconds later', async () => {
    const { env, server } = newWorld();
    const [here, there] = [server(), server()];
    await there.keys.check('');
    const { key } = await here.keys.createKey(INPUT);
    await env.advance(REVOKED_BY_MS);
    expect(await there.keys.check(key)).not.toBeNull();
  });

  it('make and revoke keys at the same time, and lose no change', async () => {
    const { tables, server } = newWorld();
    const servers = [server(), server(), server()];
    const old = await servers[0]!.keys.createKey(INPUT);
    const made = await Promise.all([
      ...servers.flatMap(({ keys }) => [keys.createKey(INPUT), keys.createKey(INPUT)]),
      ...servers.map(({ keys }) => keys.revokeKey(old.id)),
    ]);
    expect(tables.keys.keys.map(({ id }) => id).sort()).toEqual([...new Set(made.map(({ id }) => id))].sort());
    for (const { keys } of servers) expect(await keys.check(old.key)).toBeNull();
  });

  it('cache keys instead of reading them for each call', async () => {
    const { env, keys, way } = oneServer();
    const { key } = await keys.createKey(INPUT);
    way.reads = 0;
    for (let index = 0; index < 100; index++) await Promise.all([keys.check(key), keys.check('ebb_x'), keys.check('')]);
    expect(way.reads).toBe(0);
    await env.advance(2_000);
    await Promise.all(Array.from({ length: 100 }, () => keys.check(key)));
    expect(way.reads).toBe(1);
  });

  it('ignore a stale answer of the store', async () => {
    const { env, keys, way } = oneServer();
    const { id, key } = await keys.createKey(INPUT);
    await env.advance(REVOKED_BY_MS);
    // Read the store now, but deliver the answer later.
    const told = Promise.withResolvers<void>();
    way.carrier = async (run) => {
      const answer = run();
      await told.promise;
      return answer;
    };
    const early = keys.check('');
    await env.advance(0);
    way.carrier = directly;
    await keys.revokeKey(id);
    told.resolve();
    await early;
    expect(await keys.check(key)).toBeNull();
  });
});

describe('store failures', () => {
  it.each([
    ['that cannot be reached', outOfReach],
    ['that does not answer', never],
  ])(
    '%s: cached keys work for five minutes, then all calls are refused until the store returns',
    async (_what, trouble) => {
      const { env, keys, way } = oneServer();
      const { key } = await keys.createKey(INPUT);
      const check = async () => {
        const checking = keys.check(key).then(
          (row) => (row === null ? 'refused' : 'good'),
          (error: { code: string }) => error.code,
        );
        await env.advance(2_000);
        return checking;
      };
      way.carrier = trouble;
      const from = env.monotonic();
      const answers = new Set<string>();
      while (env.monotonic() - from < OUTAGE_MS - 4_000) answers.add(await check());
      expect([...answers]).toEqual(['good']);
      await env.advance(4_000);
      expect(await check()).toBe('store-unavailable');
      expect(await check()).toBe('store-unavailable');
      if (trouble === never) return;
      way.carrier = directly;
      expect(await check()).toBe('good');
    },
  );

  it('at the start: no key can be verified', async () => {
    const { keys, way } = oneServer();
    way.carrier = outOfReach;
    await expect(keys.check('')).rejects.toMatchObject({ code: 'store-unavailable' });
    await expect(keys.hasAny()).rejects.toMatchObject({ code: 'store-unavailable' });
  });

  it('right after a key is stored: the caller still gets the key', async () => {
    const { tables, server } = newWorld();
    const { keys, way } = server();
    way.carrier = (run) => (tables.keys.version === 0 ? directly(run) : outOfReach(run));
    const { key } = await keys.createKey(INPUT);
    expect(await keys.check(key)).not.toBeNull();
  });

  it('a create call whose answer was lost makes only one key', async () => {
    const { tables, keys, way } = oneServer();
    let lost = 1;
    way.carrier = async (run) => {
      const answer = run();
      return answer === true && lost-- > 0 ? (false as never) : answer;
    };
    const { id, key } = await keys.createKey(INPUT);
    expect(tables.keys.keys).toMatchObject([{ id }]);
    expect(await keys.check(key)).not.toBeNull();
  });
});

it('a read that began before a revocation does not keep the key valid', async () => {
  const { env, server } = newWorld();
  const [one, other] = [server(), server()];
  const { id, key } = await one.keys.createKey(INPUT);
  await other.keys.check(key);
  await env.advance(2_000);
  let arrive = (): void => {};
  other.way.carrier = (run) => {
    const answer = run();
    return new Promise((resolve) => (arrive = () => resolve(answer)));
  };
  await other.keys.check(key);
  other.way.carrier = directly;
  await one.keys.revokeKey(id);
  await env.advance(6_000);
  const checked = other.keys.check(key);
  arrive();
  expect(await checked).toBeNull();
});
