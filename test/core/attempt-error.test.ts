import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';
import { describeFailure } from '../../src/core/attempt-error.ts';
import { ATTEMPT_ERROR } from '../../src/core/bounds.ts';

const refused = (address: string) => Object.assign(new Error(`connect ${address}`), { code: 'ECONNREFUSED' });

test('an error without a message takes that of its first cause', () => {
  expect(describeFailure(new AggregateError([refused('::1'), refused('127.0.0.1')]))).toMatchObject({
    reason: 'connect ::1',
    error: { name: 'AggregateError', causes: [{ code: 'ECONNREFUSED' }, { message: 'connect 127.0.0.1' }] },
  });
});

test.each([
  [{ status: 404 }, 404],
  [{ status: 'failed', statusCode: 429 }, 429],
  [{ response: { status: 503 } }, 503],
  [{ response: '451 later', responseCode: 451 }, 451],
  [{ $metadata: { httpStatusCode: 500 } }, 500],
  [{ status: 137 }, undefined],
])('an error with %j has the status %s', (fields, status) => {
  expect(describeFailure(Object.assign(new Error('failed'), fields)).error!.status).toBe(status);
});

test('causes end at a cycle and at their bound', () => {
  const cyclic = new Error('a');
  cyclic.cause = new Error('b', { cause: cyclic });
  expect(describeFailure(cyclic).error!.causes).toEqual([{ name: 'Error', message: 'b' }]);
  const wide = new AggregateError(Array.from({ length: 99 }, (_, index) => `cause ${index}`));
  expect(describeFailure(wide).error!.causes).toHaveLength(ATTEMPT_ERROR.causes);
});

test('a long message leaves room for the frames', () => {
  expect(describeFailure(new Error('x'.repeat(9_000))).error!.stack).toMatch(/^ {4}at .*attempt-error\.test\.ts/);
});

test('an error of another realm is an error', () => {
  expect(describeFailure(runInNewContext('new TypeError("no")'))).toMatchObject({
    reason: 'no',
    error: { name: 'TypeError' },
  });
});

test('a plain object with a message keeps its name and code', () => {
  const { error } = describeFailure({ name: 'PostgrestError', code: '23505', message: 'duplicate key' });
  expect(error).toEqual({ name: 'PostgrestError', code: '23505' });
});

test('a plain object with a message keeps its cause', () => {
  const { error } = describeFailure({ message: 'query failed', cause: new RangeError('too deep') });
  expect(error?.causes).toEqual([{ name: 'RangeError', message: 'too deep' }]);
});

test('a thrown Response keeps its class and status', () => {
  expect(describeFailure(new Response('', { status: 503 })).error).toEqual({ name: 'Response', status: 503 });
});

test('frames that the message quotes do not replace the stack', () => {
  const { error } = describeFailure(new Error(`child failed\n${'    at child (child.js:1:1)\n'.repeat(1_000)}`));
  expect(error?.stack).toMatch(/^ {4}at .*attempt-error\.test\.ts/);
});

test('a reason has no lone surrogate, which a restart would change', () => {
  expect(describeFailure(new Error('\ud83d and 😀')).reason).toBe('\ufffd and 😀');
});
