import { createRequire } from 'node:module';
import Database from 'better-sqlite3';
import { expect, test } from 'vitest';
import { checkDriver } from '../../../src/storage/sqlite/driver.ts';

/** CI runs this file with each version of the driver. */
test('on Node 20, version 13 of the driver is refused before it crashes the process', () => {
  const { version } = createRequire(import.meta.url)('better-sqlite3/package.json');
  const onNode20 = expect(() => checkDriver(Database.prototype, '20.19.0'));
  if (version.startsWith('12.')) onNode20.not.toThrow();
  else onNode20.toThrow('add better-sqlite3@12');
  expect(() => checkDriver(Database.prototype, '22.0.0')).not.toThrow();
});
