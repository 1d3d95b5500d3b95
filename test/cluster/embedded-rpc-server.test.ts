import { expect, test, vi } from 'vitest';
import { respond } from '../../src/cluster/embedded-rpc-server.ts';
import { QueueError } from '../../src/core/errors.ts';

test.each([
  ['a bug is logged, and the peer gets no details', new TypeError('a secret'), 'internal', 1],
  ['a refusal goes to the peer, and is not logged', new QueueError('topic-not-found'), 'topic-not-found', 0],
])('%s', async (_, error, code, warnings) => {
  const warn = vi.fn();
  const answers = { present: [], knows: () => true, answer: () => Promise.reject(error) };
  const call = { method: 'topic', secret: '', readBody: async () => Buffer.of(), signal: new AbortController().signal };
  const body = String((await respond(answers, call, warn)).body);
  expect(JSON.parse(body)).toMatchObject({ code });
  expect(body).not.toContain('a secret');
  expect(warn).toHaveBeenCalledTimes(warnings);
});
