/** The HTTP answer for each error code. No answer may reveal internals. */
import { describe, expect, it } from 'vitest';
import { ERROR_CODES, type ErrorCode, QueueError } from '../../src/core/errors.ts';
import type { HttpLogger } from '../../src/http/app.ts';
import { STATUS_OF } from '../../src/http/errors/status-codes.ts';
import { expectProblem, serverForFile } from './support/server.ts';

const CODES = Object.keys(ERROR_CODES) as ErrorCode[];
const logged: object[] = [];
const log: HttpLogger = {
  debug: () => {},
  info: () => {},
  warn: (fields) => logged.push(fields),
  error: (fields) => logged.push(fields),
};

const server = await serverForFile({ log }, (app) => {
  for (const code of CODES) {
    app.get(`/test/${code}`, { config: { access: 'open' } }, async () => {
      throw new QueueError(code, 'what happened', [{ path: '/a', message: 'why' }], new Error('secret cause'));
    });
  }
  app.get('/test/thrown', { config: { access: 'open' } }, async () => {
    throw new Error('secret message');
  });
  app.get('/test/text', { config: { access: 'open' } }, () => Promise.reject('secret text'));
  app.get('/test/status', { config: { access: 'open' } }, () =>
    Promise.reject(Object.assign(new Error('secret status'), { statusCode: 502 })),
  );
});

describe('every code', () => {
  it.each(CODES)('%s', async (code) => {
    const answer = await server.get(`/test/${code}`);
    expectProblem(answer, STATUS_OF[code], code);
    expect(answer.json).toEqual({
      type: `/docs/errors#${code}`,
      title: ERROR_CODES[code],
      status: STATUS_OF[code],
      code,
      detail: 'what happened',
      errors: [{ path: '/a', message: 'why' }],
    });
    // Each transient error has Retry-After. For `rate-limited`, the rate limiter sets it.
    const passes = [408, 429, 503, 507].includes(STATUS_OF[code]) && code !== 'rate-limited';
    expect(answer.headers['retry-after'] !== undefined).toBe(passes);
    expect(answer.headers.connection).toBe(
      code === 'shutting-down' || code === 'request-timeout' ? 'close' : 'keep-alive',
    );
  });
});

describe('an unexpected error', () => {
  it.each(['thrown', 'text', 'status'])('%s: is logged, and answered with 500 without details', async (what) => {
    logged.length = 0;
    const answer = await server.get(`/test/${what}`);
    expectProblem(answer, 500, 'internal');
    expect(answer.text).not.toContain('secret');
    expect(logged).toMatchObject([{ method: 'GET', route: `/test/${what}` }]);
    await server.expectAlive();
  });
});
