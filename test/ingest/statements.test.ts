/** Tests which SQL the handle of a transaction refuses. */
import { expect, test } from 'vitest';
import { checkStatement } from '../../src/transaction/handle.ts';

test.each([
  'commit',
  '-- done\nCOMMIT',
  '/* app=shop */ END',
  "INSERT INTO t VALUES ('it''s'); COMMIT;",
  String.raw`SELECT 'C:\'; ROLLBACK`,
  'SELECT $1, $2; ABORT',
  "PREPARE TRANSACTION 'a'",
  '/* a /* b */ c */ COMMIT',
  'SELECT 1 AS begin; END',
])('refuses %j', (sql) => {
  expect(() => checkStatement(sql)).toThrow('is not allowed');
});

test.each([
  'SAVEPOINT a; ROLLBACK TO a; ROLLBACK TRANSACTION TO SAVEPOINT a',
  "INSERT INTO t (commit, start) VALUES ('a; commit', CASE WHEN 1 THEN 2 END)",
  String.raw`SELECT E'it\'s; commit', "a; end" -- ; commit`,
  'DO $body$ BEGIN PERFORM $$a$$; BEGIN NULL; END; END $body$',
  'CREATE TRIGGER t AFTER INSERT ON a BEGIN SELECT 1; END',
  'CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END',
  'PREPARE a AS SELECT 1',
])('allows %j', (sql) => {
  expect(() => checkStatement(sql)).not.toThrow();
});

test('refuses half an emoji in the text of a statement', () => {
  expect(() => checkStatement("SELECT '\ud83d'")).toThrow('half a surrogate pair');
});
