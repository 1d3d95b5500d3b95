import { expect, it } from 'vitest';
import { fromWire, toWire } from '../../src/cluster/peer-encoding.ts';
import { JsonText, jsonText } from '../../src/core/json.ts';

it('preserves the arguments of RPCs', () => {
  const bytes = new Uint8Array([0, 1, 255]);
  const call = ['topic', { payload: bytes, metadata: { a: [1, null, 'ü', 2 ** 52] } }];
  expect(fromWire(toWire(call))).toEqual(call);
});

const passed = (value: unknown): unknown => fromWire(toWire(value));

it.each([
  ['a byte order mark', `\uFEFF${'id;name\n'.repeat(50)}`],
  ['half an emoji', `${'x'.repeat(300)}\ud83d`],
  ['numbers', [1e21, 2 ** 53, -(2 ** 53), 0.1, 1e-7]],
  ['odd keys', JSON.parse('{"__proto__": {"a": 1}, "toJSON": 1, "": null}')],
  ['a date and a URL', { at: new Date(0), url: new URL('https://example.org/'), left: undefined }],
  ['a date with its own JSON', Object.assign(new Date(0), { toJSON: () => '1970-01-01T09:00:00+09:00' })],
  ['stored text', new JsonText('{"a":[1]}')],
  ['deep nesting', JSON.parse(`${'{"a":'.repeat(300)}1${'}'.repeat(300)}`)],
])('a payload with %s is stored as the same text', (_what, payload) => {
  expect(jsonText(passed(payload), '')).toBe(jsonText(payload, ''));
});

it('refuses a payload that is nested too deeply as invalid input', () => {
  const payload = JSON.parse(`${'['.repeat(100_000)}${']'.repeat(100_000)}`);
  expect(() => passed(payload)).toThrow(expect.objectContaining({ code: 'invalid-input' }));
});

const cycle: unknown[] = [];
cycle.push(cycle);

const INVALID = {
  NaN: Number.NaN,
  BigInt: 1n,
  Map: new Map(),
  Headers: new Headers(),
  iterator: [1].values(),
  Date: new Date(Number.NaN),
  function: () => 1,
  bytes: new Uint8Array(1),
  floats: new Float32Array(1),
  cycle,
};

it.each(Object.keys(INVALID) as (keyof typeof INVALID)[])(
  'a payload with an invalid value is refused with the same error: %s',
  (name) => {
    const payload = { value: INVALID[name] };
    const errorOf = (value: unknown): unknown => {
      try {
        return jsonText(value, '/payload');
      } catch (error) {
        return error;
      }
    };
    expect(errorOf(payload)).toMatchObject({ code: 'invalid-input' });
    expect(errorOf(passed(payload))).toEqual(errorOf(payload));
  },
);

it('small numbers take no more room than in JSON', () => {
  const payload = new Array(10_000).fill(0.5);
  expect(toWire(payload).length).toBeLessThan(JSON.stringify(payload).length + 10);
});
