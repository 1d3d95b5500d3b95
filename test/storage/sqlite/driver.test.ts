import { createRequire } from 'node:module';
import Database from 'better-sqlite3';
import { expect, test } from 'vitest';
import { checkDriver } from '../../../src/storage/sqlite/driver.ts';

/** CI runs this file with each version of the driver. */
test.each(['20.19.0', '22.13.1'])(
  'on Node %s, version 13 of the driver is refused before it crashes the process',
  (node) => {
    const { version } = createRequire(import.meta.url)('better-sqlite3/package.json');
    const onOldNode = expect(() => checkDriver(Database.prototype, { node, napi: '9' }));
    if (version.startsWith('12.')) onOldNode.not.toThrow();
    else onOldNode.toThrow('add better-sqlite3@12');
    expect(() => checkDriver(Database.prototype, { node: '22.14.0', napi: '10' })).not.toThrow();
  },
);
