import { describe, expect, it } from 'vitest';
import { ERROR_CODES } from '../../src/core/errors.ts';
import { metricsOf } from '../../src/http/observability/metrics.ts';
import { serveDashboard } from '../../src/index.ts';
import { memoryQueue } from '../support/memory-queue.ts';
import { parseMetrics } from './support/prometheus.ts';
import { connectRaw, rawPost, serverForFile, serverForTest } from './support/server.ts';

const server = await serverForFile();

describe('the service routes', () => {
  it('/healthz', async () => {
    expect(await server.get('/healthz')).toMatchObject({ status: 200, json: { status: 'ok' } });
  });

  it('/readyz', async () => {
    expect(await server.get('/readyz')).toMatchObject({ status: 200, json: { ready: true, reasons: [] } });
  });

  it('/metrics, by the conventions of Prometheus and without a label per topic', async () => {
    await server.enqueue('metrics', { payload: 1 }, { payload: 2 });
    const { text, headers } = await server.get('/metrics');
    expect(headers['content-type']).toMatch(/^text\/plain; version=0\.0\.4/);
    expect(text).toMatch(/^ebbmark_tasks_ready 2$/m);
    expect(text).toMatch(/^ebbmark_store_bytes [1-9]\d+$/m);
    expect(text).toMatch(/^ebbmark_store_free_bytes \d+$/m);
    expect(text).toMatch(/^# TYPE ebbmark_tasks_enqueued_total counter\nebbmark_tasks_enqueued_total 2$/m);
    expect((await server.get('/metrics')).text).toMatch(/^ebbmark_tasks_enqueued_total 2$/m);
    for (const name of parseMetrics(text).keys()) expect(name).toMatch(/^ebbmark_[a-z_]+$/);
  });

  it('/status, in text for people, with harmless names', async () => {
    const evil = `\u202e\u001b[31m${'😀'.repeat(50)}`.replaceAll('\u001b', '');
    await server.enqueue(evil, { payload: 1 });
    await server.enqueue('x'.repeat(255), { payload: 1 });
    const { text, headers } = await server.get('/status');
    expect(headers['content-type']).toBe('text/plain; charset=utf-8');
    expect(text).toMatch(/^Ebbmark \d+\.\d+\.\d+, up .+, store /);
    expect(text).toContain('\\u{202e}[31m😀');
    expect(text).not.toContain('\u202e');
    expect(text).not.toContain('x'.repeat(128));
    expect(text).toContain(`${'x'.repeat(127)}…`);
  });

  it('/status, in JSON for programs', async () => {
    const { json } = await server.call('GET', '/status', { headers: { accept: 'application/json' } });
    expect(json).toMatchObject({
      version: expect.any(String),
      // The page may be a second old.
      queue: {
        ...server.queue.status(),
        oldestReadyMs: expect.any(Number),
      },
      topics: expect.any(Array),
    });
  });

  it('/metrics, from one snapshot', async () => {
    let looks = 0;
    const status = () => {
      looks++;
      return { ...server.queue.status(), ready: looks, dead: looks };
    };
    const metrics = metricsOf({
      status,
      busiest: async () => [],
      metrics: () => server.queue.metrics(),
      readiness: () => server.queue.readiness(),
    });
    looks = 0;
    expect(await metrics.read()).toMatch(/^ebbmark_tasks_ready 1$[\s\S]*^ebbmark_tasks_dead 1$/m);
    expect(looks).toBe(1);
  });

  it('/ leads to the dashboard', async () => {
    expect(await server.get('/')).toMatchObject({ status: 302, headers: { location: 'ui/' } });
  });

  it('answers below the path of a proxy, and without it', async () => {
    const proxied = await serverForTest({ basePath: '/a/b' });
    await proxied.queue.enqueue('mail/a', { payload: 1 });
    for (const path of ['/a/b/v1/topics/mail%2Fa', '/v1/topics/mail%2Fa'])
      expect((await proxied.get(path)).json).toMatchObject({ topic: 'mail/a' });
    for (const path of ['/a/b', '/a/b/', '/a/b/ui', '/'])
      expect(await proxied.get(path)).toMatchObject({ status: 302, headers: { location: '/a/b/ui/' } });
    expect((await proxied.get('/a/b?x')).status).toBe(302);
    expect((await proxied.get('/a/bc/healthz')).status).toBe(404);
  });

  it('answers HEAD', async () => {
    expect(await server.call('HEAD', '/healthz')).toMatchObject({ status: 200, text: '' });
  });
});

describe('/docs', () => {
  it('serves a page and its assets', async () => {
    const page = await server.get('/docs');
    expect(page).toMatchObject({ status: 200, text: expect.stringContaining('swagger-ui') });
    expect(page.headers['content-security-policy']).not.toContain('upgrade-insecure-requests');
    for (const [, file] of page.text.matchAll(/(?:src|href)="(\/docs\/[^"]+\.(?:js|css))"/g)) {
      expect((await server.get(file!)).status, file).toBe(200);
    }
  });

  it('drops a query, with which the page would not find its document', async () => {
    expect(await server.get('/docs/?from=mail')).toMatchObject({ status: 302, headers: { location: '/docs' } });
  });

  it('explains each error code at the URL in the type of a problem', async () => {
    const { text } = await server.get('/docs/errors');
    for (const [code, title] of Object.entries(ERROR_CODES)) {
      expect(text).toContain(`id="${code}"`);
      expect(text).toContain(title);
    }
  });

  it('describes each operation and its responses in OpenAPI', async () => {
    const { json } = await server.get('/docs/json');
    expect(json.openapi).toBe('3.1.0');
    for (const methods of Object.values(json.paths) as Record<
      string,
      { operationId?: string; summary?: string; responses: Record<string, { description: string }> }
    >[]) {
      for (const operation of Object.values(methods)) {
        expect(operation.operationId).toBeTruthy();
        expect(operation.summary).toBeTruthy();
        for (const { description } of Object.values(operation.responses)) {
          expect(description).toBeTruthy();
          expect(description, operation.operationId).not.toBe('Default Response');
        }
        expect(operation.responses).toHaveProperty('400');
        expect(operation.responses).toHaveProperty('503');
      }
    }
  });
});

describe('every answer', () => {
  it.each(['/healthz', '/v1/topics', '/status', '/nowhere', '/docs/', '/docs/errors', '/v1/topics?limit=x'])(
    'says what browsers and caches have to keep from: %s',
    async (path) => {
      const { headers } = await server.get(path);
      expect(headers).toMatchObject({ 'x-content-type-options': 'nosniff', 'referrer-policy': 'no-referrer' });
      if (path !== '/docs/') expect(headers['cache-control']).toBe('no-store');
    },
  );

  it('lets no page of another site read it', async () => {
    const { headers } = await server.call('GET', '/v1/topics', { headers: { origin: 'http://example.org' } });
    expect(Object.keys(headers).filter((name) => name.startsWith('access-control-'))).toEqual([]);
    const preflight = await server.call('OPTIONS', '/v1/leases', { headers: { origin: 'http://example.org' } });
    expect(preflight.status).toBe(405);
  });
});

it('logs the change of an operator who hangs up before the answer', async () => {
  const logged = Promise.withResolvers<object>();
  const info = (fields: object, message: string) =>
    void (message === 'changed by an operator' && logged.resolve(fields));
  const ignore = (): void => {};
  const { port } = await serverForTest({ log: { debug: ignore, info, warn: ignore, error: ignore } }, (app) =>
    app.server.on('request', (request, response) => request.on('end', () => setImmediate(() => response.destroy()))),
  );
  (await connectRaw(port)).socket.write(rawPost('/v1/admin/topics/mail/pause', '{}'));
  expect(await logged.promise).toMatchObject({ operation: 'pause', topic: 'mail' });
});

it('serveDashboard serves the API of an embedded queue on loopback, refuses a taken port, and leaves the queue open', async () => {
  const queue = await memoryQueue();
  await queue.enqueue('mail', { payload: 1 });
  const { url, stop } = await serveDashboard(queue, { port: 0 });
  expect(url).toMatch(/^http:\/\/127\.0\.0\.1:\d+\/ui\/$/);
  const answer = await fetch(new URL('../v1/topics/mail', url));
  expect(await answer.json()).toMatchObject({ counts: { ready: 1 } });
  await expect(serveDashboard(queue, { port: Number(new URL(url).port) })).rejects.toThrow('EADDRINUSE');
  await expect(serveDashboard(queue, { host: '0.0.0.0' } as object)).rejects.toThrow('host');
  await stop();
  expect(await queue.lease()).toHaveLength(1);
});
