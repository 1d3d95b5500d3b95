/** What JSON can hold, and how the rest is refused. */
import { describe, expect, test } from 'vitest';
import { jsonText } from '../../src/core/json.ts';

const throws = (thrown: unknown) => () => {
  throw thrown;
};
const cyclic: Record<string, unknown> = {};
cyclic.self = cyclic;

describe('jsonText', () => {
  test('writes what JSON can hold as JSON.stringify does', () => {
    class Mail {
      to = 'ada';
      send(): void {}
    }
    const value = {
      list: [1, 'two', true, null, []],
      date: new Date(0),
      url: new URL('http://a/'),
      mail: new Mail(),
      absent: undefined,
      heir: Object.create({ cyclic }),
      bare: Object.assign(Object.create(null), { a: 1 }),
    };
    expect(jsonText(value, '/payload')).toBe(JSON.stringify(value));
  });

  test('limits the nesting of the text, including what toJSON returns, and excluding strings', () => {
    const fits = [[{ text: '\\"[[[{{{\\' }], [[]], { toJSON: () => [[]] }];
    expect(jsonText(fits, '/payload', 3)).toBe(JSON.stringify(fits));
    for (const deep of [[[[[]]]], ['\\', { toJSON: () => [[{}]] }]]) {
      expect(() => jsonText(deep, '/payload', 3)).toThrow('/payload: it nests arrays and objects more than 3 levels');
    }
  });

  test.each([
    ['NaN', { price: Number.NaN }, '/payload/price: NaN is not a JSON value; for example: null'],
    ['Infinity', [[1, Infinity]], '/payload/0/1: Infinity is not a JSON value; for example: null'],
    ['a BigInt', { 'a/b~c': 12n }, '/payload/a~1b~0c: 12n is not a JSON value; for example: "12", a string'],
    ['a Map', new Map(), '/payload: a Map is not a JSON value; for example: Object.fromEntries(map)'],
    ['a Set', [new Set()], '/payload/0: a Set is not a JSON value; for example: [...set]'],
    ['a Blob', new Blob(['a']), '/payload: a Blob is not'],
    ['a File', new File(['a'], 'a.txt'), '/payload: a File is not'],
    ['a form', new FormData(), '/payload: a FormData is not'],
    ['headers', new Headers({ a: 'b' }), '/payload: a Headers object is not'],
    ['a query', new URLSearchParams('a=b'), '/payload: a URLSearchParams object is not'],
    ['the keys of a Map', new Map().keys(), '/payload: an iterator is not'],
    ['the values of a Set', new Set().values(), '/payload: an iterator is not'],
    ['matches', { links: 'a'.matchAll(/a/g) }, '/payload/links: an iterator is not'],
    ['a generator', (function* () {})(), '/payload: an iterator is not'],
    ['an async generator', (async function* () {})(), '/payload: an iterator is not'],
    ['a Promise', [Promise.resolve(1)], '/payload/0: a Promise is not a JSON value; for example: await promise'],
    [
      'an ArrayBuffer',
      { a: new ArrayBuffer(1) },
      '/payload/a: an ArrayBuffer is not a JSON value; for example: Buffer',
    ],
    ['a Buffer', { file: Buffer.from('a') }, '/payload/file: binary data is not a JSON value; for example: Buffer'],
    ['a typed array', new Float64Array(1), '/payload: binary data is not a JSON value; for example: Buffer'],
    ['a function', { done() {} }, '/payload/done: a function is not a JSON value; for example: leave it out'],
    ['a symbol', { s: Symbol('s') }, '/payload/s: a symbol is not a JSON value; for example: leave it out'],
    ['an invalid Date', { at: new Date('x') }, '/payload/at: an invalid Date is not a JSON value; for example: null'],
    ['nothing', undefined, '/payload: undefined is not a JSON value; for example: {"n": 1}, or null for nothing'],
    ['a cycle', cyclic, '/payload: it cannot be written as JSON: Converting circular structure to JSON; for example'],
    ['a toJSON that throws', { toJSON: throws(null) }, '/payload: it cannot be written as JSON: null; for example'],
  ])('refuses %s, and names its place', (_name, value, message) => {
    expect(() => jsonText(value, '/payload')).toThrow(`invalid-input: ${message}`);
  });
});
