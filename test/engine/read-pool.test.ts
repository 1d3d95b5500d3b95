/** One tenant cannot keep a read pool from the others (Q10). */
import { expect, test } from 'vitest';
import { ReadPool } from '../../src/engine/state/read-pool.ts';

const CAPACITY = 320;

function filledBy(...topics: readonly string[]) {
  const pool = new ReadPool(CAPACITY);
  const held = topics.map((topic) => pool.reserve(topic, CAPACITY / topics.length));
  const mustWait = (topic: string, bytes = 10): boolean => pool.reserve(topic, bytes).turn !== null;
  return { pool, held, mustWait };
}

test.each(['', 'tenants/', 'a/b/c/d/e/f/g/'])('a small reservation passes a dominant tenant below "%s"', (parent) => {
  const { mustWait } = filledBy(`${parent}evil/1`, `${parent}evil/2`);
  expect([mustWait(`${parent}evil/3`), mustWait(`${parent}good/1`)]).toEqual([true, false]);
});

test('a tenant cannot take the spare pool of the others through its own longer prefixes', () => {
  const { mustWait } = filledBy('evil/x/y/1');
  for (const topic of ['evil/x/z/1', 'evil/z/1', 'evil/1']) mustWait(topic);
  expect([mustWait('evil/other/1'), mustWait('good/1')]).toEqual([true, false]);
});

test('the spare memory is bounded', () => {
  const { mustWait } = filledBy('evil/1');
  expect([mustWait('good/1', 641), mustWait('good/1', 640), mustWait('other/1')]).toEqual([true, false, true]);
  expect(filledBy('a/b/c/1').mustWait('a/b/d/1', 41)).toBe(true);
  expect(filledBy('a/1', 'b/1', 'c/1', 'd/1').mustWait('good/1')).toBe(true);
});

test('a prefix is dominant only while it holds the memory', async () => {
  const { pool, held, mustWait } = filledBy('first/1');
  const next = pool.reserve('second/1', 3 * CAPACITY);
  held[0]!.release();
  await next.turn;
  expect([mustWait('second/2'), mustWait('first/2')]).toEqual([true, false]);
});
