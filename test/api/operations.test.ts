/** The rules of the table of operations that the compiler cannot check, and the declarations that users get from it. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { documentedTypes } from '../../scripts/documented-types.ts';
import { HTTP_OPERATIONS, OPERATIONS, QUEUE_OPERATIONS } from '../../src/api/operations/index.ts';
import { isLongPoll, type Operation, takesOptions } from '../../src/api/operations/operation.ts';
import { COMPONENTS, JsonOrBytes, type Schema, Strict, traitsOf } from '../../src/api/schemas/schema.ts';
import { afterWaiting, isPeerMethod } from '../../src/cluster/peer-methods.ts';
import { started } from '../engine/support/server.ts';

const root = resolve(import.meta.dirname, '../..');

test.each(HTTP_OPERATIONS)('the path of %s names its parameters in order, and GET means read', (name) => {
  const { http, params = [], writes } = OPERATIONS[name];
  expect(http!.match(/(?<=:)\w+/g) ?? []).toEqual(params.map((param) => param.name));
  if (name !== 'presence' && name !== 'watchLeases') expect(writes).toBe(!http!.startsWith('GET'));
});

test.each(HTTP_OPERATIONS)(
  '%s has only texts, integers and flags in its URL, and answers an object with a required field',
  (name) => {
    const { query = {}, output } = OPERATIONS[name];
    for (const { type } of Object.values(traitsOf(query).fields ?? {}))
      expect(['string', 'integer', 'boolean']).toContain(type);
    // `presence` answers with a stream.
    if (output === undefined || name === 'presence') return;
    expect(Object.values(traitsOf(output).fields ?? {}).filter((field) => !traitsOf(field).isOptional)).not.toEqual([]);
  },
);

test('a call in the same process refuses a text or a signal of another type', async () => {
  const { queue } = await started();
  await expect(queue.overview({ prefix: [] as never })).rejects.toMatchObject({ issues: [{ path: '/prefix' }] });
  await expect(queue.purge('*', { signal: {} as never })).rejects.toMatchObject({ issues: [{ path: '/signal' }] });
});

test('a bulk operation without fields still takes options, for its signal', () => {
  expect(takesOptions({ ...OPERATIONS.deleteSchedule, bulk: true } as Operation)).toBe(true);
});

test("a long poll keeps its options although a key's prefixes follow them", () => {
  const args = ['topic', 'id', { waitMs: 500 }, ['tenant/']];
  expect(isLongPoll(OPERATIONS.task, args)).toBe(true);
  expect(afterWaiting('task', args as never, 200)).toEqual(args.with(2, { waitMs: 300 }));
});

test('a peer accepts every operation of a queue, and no other method', () => {
  expect(QUEUE_OPERATIONS.filter((name) => !isPeerMethod(name))).toEqual([]);
  expect(['stop', 'backup', 'constructor'].filter(isPeerMethod)).toEqual([]);
});

/** Makes all nested fields and parameters required. Otherwise a type that lacks an optional one is still assignable. */
const FULL = `type Full<T> = TaskPayload extends T ? T
  : T extends AbortSignal ? T
  : T extends (...args: infer A) => Promise<infer R> ? [{ [K in keyof A]-?: Full<Exclude<A[K], undefined>> }, Full<R>]
  : { [K in keyof T]-?: Full<T[K]> };`;

test('the published declarations document methods and fields, and equal the inferred types', () => {
  const text = documentedTypes('../../../src/api/schemas/schema.ts');
  expect(text).toMatch(
    /\* Cancel a task[^/]*@throws QueueError [^/]*`task-settled`[^/]*\*\/\s+cancel\(topic: string, id/,
  );
  expect(text).toMatch(/were leased or have ended\. \*\/\s+readonly scanCursor: number;/);

  mkdirSync(join(root, 'node_modules/.cache'), { recursive: true });
  const directory = mkdtempSync(join(root, 'node_modules/.cache/types-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const names = [...text.matchAll(/^export (?:interface|type) (\w+)/gm)].map(([, name]) => name);
  const equal = (a: string, b: string) => `(a: ${a}, b: ${b}): [${b}, ${a}] => [a, b];`;
  const checks = names.flatMap((name) => [
    equal(`Inferred.${name}`, `${name}`),
    equal(`Full<Inferred.${name}>`, `Full<${name}>`),
  ]);
  const header = "import type * as Inferred from '../../../src/api/types.ts';";
  writeFileSync(join(directory, 'types.ts'), [header, FULL, text, ...checks].join('\n'));
  const config = { extends: '../../../tsconfig.json', files: ['types.ts'], include: [] };
  writeFileSync(join(directory, 'tsconfig.json'), JSON.stringify(config));
  const tsc = join(root, 'node_modules/@typescript/native/bin/tsc');
  execFileSync(process.execPath, [tsc, '-p', directory], { stdio: 'inherit' });
});

test('a schema refuses bytes in a field that the HTTP client would not encode', () => {
  expect(() => Strict({ note: JsonOrBytes('A note.', 'A note as base64.') })).toThrow('cannot carry bytes');
});

/** The paths of the lists and open objects in a schema whose size has no limit. */
function unboundedIn(schema: Schema, path: string): string[] {
  if (schema.$ref) return unboundedIn(COMPONENTS.find(({ $id }) => `${$id}#` === schema.$ref)!, path);
  const types = [schema.type].flat();
  const isOpen = types.includes('object') && schema.additionalProperties !== false;
  const isUnbounded = types.includes('array') ? !schema.maxItems : isOpen && !schema.maxProperties;
  const parts = { ...(schema.properties as object), ...(schema.items !== undefined && { '*': schema.items }) };
  const inParts = Object.entries(parts).flatMap(([name, part]) => unboundedIn(part as Schema, `${path}/${name}`));
  return isUnbounded ? [path, ...inParts] : inParts;
}

test('each list and each open object in a request has a limit (Q10)', () => {
  expect(HTTP_OPERATIONS.flatMap((name) => unboundedIn(OPERATIONS[name].body ?? {}, name))).toEqual([]);
});
